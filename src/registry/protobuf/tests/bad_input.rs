//! Tests of invalid, oversized and mutated schemas. Test threads have a stack of 2 MiB.

use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;

use super::wire::Payload;
use super::*;

#[test]
fn errors_name_the_place_and_the_cause() {
    let errors: String = [
        " ",
        "invalid0",
        "edition = '2022';",
        "/* one\ntwo */ message A { optional bool a; }",
        "message A { message B { optional C c = 1; } }",
        "message A { optional A a = 1; optional A b = 1; }",
        "message A { option map_entry = true; }",
        "package google.protobuf; message FieldOptions { repeated bool a = 2 [packed = true]; }",
        "option (a) = { b };",
        "import 'Cargo.toml';",
        "import 'a';",
    ]
    .map(|text| {
        let imports = [("a", "import public 'b';"), ("b", "import public 'a';")];
        format!("{}\n", parse_with(text, &imports).unwrap_err())
    })
    .concat();
    expect![[r#"
        the schema is empty
        the schema is neither .proto text nor a valid FileDescriptorProto in base64
        line 1, column 10: the edition must be "2023" or "2024"
        line 2, column 35: expected '=', but found ';'
        A.B.c: name 'C' is not defined
        A.b: field number '1' is already used
        A: a map entry needs an integer, bool or string as field 1, and a value as field 2
        google.protobuf.FieldOptions: field 2 must be 'optional bool packed'
        the value of option (a) is malformed
        import "Cargo.toml": the file is not built in; add a reference with this name
        import "a": import "b": import "a": the imports form a cycle
    "#]]
    .assert_eq(&errors);
}

fn nested_text(depth: usize) -> String {
    "message A {".repeat(depth) + &"}".repeat(depth)
}

fn nested_descriptor(depth: usize) -> String {
    STANDARD.encode((0..depth).rfold(Vec::new(), |inner, level| {
        let mut outer = Vec::new();
        Payload::Delimited(b"A").write(1, &mut outer);
        Payload::Delimited(&inner).write(if level == 0 { 4 } else { 3 }, &mut outer);
        outer
    }))
}

#[test]
fn oversized_schemas_are_rejected() {
    for text in [
        nested_text(33),
        nested_descriptor(2_000),
        format!("option (a) = {{ {}", "a <".repeat(10_000)),
        format!("option {}(a) = 1;", "(a).".repeat(1_000)),
        format!("package {}a;", "a . ".repeat(1_000)),
        format!("message {} {{}}", "A".repeat(513)),
        format!("option a = '{}';", "\\q ".repeat(100_000)),
        format!(
            "message A {{ extensions {}1 [{}a=1]; }}",
            "1,".repeat(900),
            "a=1,".repeat(900)
        ),
        "message A {}".repeat(50_000),
        STANDARD.encode(b"\x22\x03\x0a\x01A".repeat(50_000)),
        " ".repeat(1_000_001),
    ] {
        let error = parse_with(&text, &[]).err();
        assert!(
            matches!(error, Some(SchemaError::TooComplex(_))),
            "{text:.50}: {error:?}"
        );
    }
}

#[test]
fn the_deepest_schema_in_the_deepest_import_fits_the_stack() {
    let groups = format!(
        "message A {{{}{}",
        "optional group G = 1 {".repeat(30),
        "}".repeat(31)
    );
    for deepest in [nested_text(31), groups] {
        assert_fixed_points(&deepest);
        let mut files = vec![("0".to_owned(), serialized(&parse(&deepest)))];
        files.extend((0..100).map(|level| ((level + 1).to_string(), format!("import '{level}';"))));
        let imports: Vec<_> = files
            .iter()
            .map(|(name, text)| (&**name, &**text))
            .collect();
        parse_with("import '99';", &imports).unwrap();
        assert!(matches!(
            parse_with("import '100';", &imports),
            Err(SchemaError::TooComplex(_))
        ));
    }
}

#[test]
fn long_tokens_fit_the_stack() {
    for filler in [" ", "é", "a"].map(|letter| letter.repeat(50_000)) {
        let schema = parse(&format!(
            "/*{filler}*/ option a = '{filler}'; option b = {{ c: '{filler}' }};"
        ));
        assert_eq!(schema.canonical().unwrap().matches(&filler).count(), 2);
    }
}

fn assert_fixed_points(text: &str) {
    let Ok(schema) = parse_with(text, &[]) else {
        return;
    };
    let [canonical, normalized, serialized] = forms(&schema);
    assert_eq!(parse(&canonical).canonical().unwrap(), canonical);
    assert_eq!(parse(&canonical).normalized().unwrap(), normalized);
    assert_eq!(parse(&normalized).normalized().unwrap(), normalized);
    assert_eq!(parse(&normalized).canonical().unwrap(), normalized);
    let check = Check {
        direction: crate::format::Direction::Backward,
        is_lenient: false,
    };
    assert_eq!(
        parse(&serialized).check(&schema, check, &Budget::default()),
        Ok(Vec::new())
    );
}

fn mutate<T: Copy>(mut items: Vec<T>, edits: &[(u8, Index, Index)]) -> Vec<T> {
    for (operation, target, source) in edits {
        let target = target.index(items.len());
        let source = source.index(items.len());
        match operation % 5 {
            0 => drop(items.remove(target)),
            1 => items.insert(target, items[source]),
            2 => items.swap(target, source),
            _ => items[target] = items[source],
        }
    }
    items
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 100,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn mutated_schemas_are_rejected_or_print_as_fixed_points(
        seed in prop::sample::select(&[PARCEL, METER][..]),
        edits in prop::collection::vec(any::<(u8, Index, Index)>(), 1..3),
    ) {
        assert_fixed_points(&mutate(text::tokens(seed).collect(), &edits).concat());
        assert_fixed_points(&mutate(seed.split_inclusive(';').collect(), &edits).concat());
        let descriptor = STANDARD.decode(serialized(&parse(seed))).unwrap();
        assert_fixed_points(&STANDARD.encode(mutate(descriptor, &edits)));
    }
}
