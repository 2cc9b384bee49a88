//! Seeded tests of the properties that hold for every schema, including damaged ones.

use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;

use super::*;

const LEAVES: &str = "'type':'object' 'type':['string','null'] 'type':'integer' 'maximum':1.50e-7
    'multipleOf':0.5 'enum':[1,'é',[{}]] 'const':-0.0 'required':['a'] '$ref':'#' '$id':'../é#a'
    '$ref':'#/properties/a' '$ref':'é#%é' 'additionalProperties':false 'pattern':'[a-z]{2}'";
const PARENTS: &str = "'allOf':[<,>] 'anyOf':[<,>] 'oneOf':[<,>] 'not':< 'if':<,'then':>
    'properties':{'b':<,'a':>} 'patternProperties':{'a+':<} 'additionalProperties':< 'items':<
    'items':[<],'additionalItems':> 'prefixItems':[<,>] 'dependencies':{'a':<,'b':['a']}";

fn schema() -> impl Strategy<Value = String> {
    let word =
        |words: &'static str| select(Vec::from_iter(words.split_whitespace().chain([DRAFT_2020])));
    word(LEAVES)
        .prop_map(|leaf| format!("{{{leaf}}}"))
        .prop_recursive(4, 32, 2, move |inner| {
            (
                word(PARENTS),
                prop::option::of(word(LEAVES)),
                inner.clone(),
                inner,
            )
                .prop_map(|(parent, leaf, first, second)| {
                    let parent = parent.replace('<', &first).replace('>', &second);
                    format!("{{{parent},{}}}", leaf.unwrap_or("'title':''"))
                })
        })
}

fn assert_invariants(schema: &JsonSchema, other: &JsonSchema) {
    for print in [JsonSchema::canonical, JsonSchema::normalized] {
        let text = print(schema).unwrap();
        assert_eq!(
            print(&parse_with(&text, &[], Validation::Stored).unwrap()).unwrap(),
            text
        );
    }
    assert_eq!(check(schema, schema, Direction::Backward, false), []);
    let strict = check(schema, other, Direction::Backward, false);
    assert_eq!(
        strict.is_empty(),
        check(other, schema, Direction::Forward, false).is_empty()
    );
    assert!(check(schema, other, Direction::Backward, true).is_empty() || !strict.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn text_is_a_fixed_point_and_a_schema_is_compatible_with_itself(
        texts in [schema(), schema()],
        edits: [(Index, Index); 8],
    ) {
        let stored = |text: &str| parse_with(text, &[], Validation::Stored);
        let original = stored(&texts[0]).unwrap();
        assert_invariants(&original, &stored(&texts[1]).unwrap());
        for (target, source) in edits {
            let mut chars = Vec::from_iter(texts[0].chars());
            *target.get_mut(&mut chars) = *source.get(&chars);
            let text = String::from_iter(chars);
            if let Ok(mutant) = parse(&text).or_else(|_| stored(&text)) {
                assert_invariants(&mutant, &original);
            }
        }
    }
}
