//! Tests of very large and very costly schemas. They run on the 2 MiB stack of a test thread.

use super::*;

fn repeat(count: usize, entry: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(entry)).join(",")
}

/// Returns a schema of definitions that each refer to the next, at every `@` of `link`.
fn chain(length: usize, link: &str, last_type: &str) -> String {
    let links = repeat(length, |index| {
        let next = format!("'$ref':'#/$defs/{}'", index + 1);
        format!("'{index}':{}", link.replace('@', &next))
    });
    format!("{{'$ref':'#/$defs/0','$defs':{{{links},'{length}':{{'type':'{last_type}'}}}}}}")
}

#[test]
fn long_and_branching_chains_are_checked_to_their_end() {
    for (length, link) in [
        (5_000, "{@}"),
        (5_000, "{'items':{@}}"),
        (100, "{'properties':{'a':{@},'b':{@}}}"),
        (100, "{'oneOf':[{@},{'title':'',@}]}"),
        (50, "{'allOf':[{@},{'title':'',@}]}"),
    ] {
        let [number, integer] =
            ["number", "integer"].map(|it| parse(&chain(length, link, it)).unwrap());
        assert_eq!(check(&integer, &number, Direction::Backward, false), []);
        let found = summary(&check(&number, &integer, Direction::Backward, false));
        assert!(
            found.starts_with("TYPE_NARROWED") && found.len() < 400,
            "{found}"
        );
    }
}

#[test]
fn the_deepest_nesting_fits_the_stack() {
    let nested = |leaf| format!("{}{leaf}{}", "{'items':".repeat(120), "}".repeat(120));
    let deep = nested("{'type':'null'}");
    let text = format!("{{'anyOf':[{deep},{{'const':{deep}}}]}}");
    assert_eq!(backward(&text, &text), "");
    assert!(matches!(
        parse(&nested("{'type':1}")),
        Err(SchemaError::Invalid(_))
    ));
}

#[test]
fn large_enums_and_unions_can_be_extended() {
    for (keyword, entry) in [("enum", "@"), ("oneOf", "{'const':@}")] {
        let entries = repeat(5_000, |index| entry.replace('@', &index.to_string()));
        let old = format!("{{'{keyword}':[{entries}]}}");
        assert_eq!(backward(&old, &old.replace('[', "[{'const':-1},")), "");
    }
}

#[test]
fn the_number_of_incompatibilities_is_limited() {
    let new = parse(&format!(
        "{{'required':[{}]}}",
        repeat(5_000, |it| format!("'{it}'"))
    ))
    .unwrap();
    let found = check(
        &parse("{'type':'object'}").unwrap(),
        &new,
        Direction::Backward,
        false,
    );
    assert_eq!(found.len(), crate::format::INCOMPATIBILITIES_MAX);
}

#[test]
fn costly_checks_exhaust_the_budget() {
    let union = |sign| {
        format!(
            "{{'anyOf':[{}]}}",
            repeat(1_000, |it| format!("{{'const':{sign}{it}}}"))
        )
    };
    let patterns = repeat(1_000, |it| format!("'(a{{30}}){{30}}{it}':{{}}"));
    for (old, new) in [
        (union(""), union("-")),
        (
            format!("{{'patternProperties':{{{patterns}}}}}"),
            "{'properties':{'a':false}}".to_owned(),
        ),
    ] {
        let check = Check {
            direction: Direction::Backward,
            is_lenient: false,
        };
        let result =
            parse(&new)
                .unwrap()
                .check(&parse(&old).unwrap(), check, &Budget::new(500_000));
        assert!(matches!(result, Err(SchemaError::TooComplex(_))));
    }
}

#[test]
fn oversized_schemas_are_rejected() {
    let identified = repeat(100, |it| format!("{{'$id':'{it}'}}"));
    for text in [
        format!("{{'title':'{}'}}", "x".repeat(SCHEMA_BYTES_MAX)),
        format!("{{'items':[{}]}}", repeat(60_000, |_| "{'':0}".to_owned())),
        format!(
            "{{'$id':'{}/','items':[{identified}]}}",
            "x".repeat(100_000)
        ),
    ] {
        assert!(matches!(parse(&text), Err(SchemaError::TooComplex(_))));
    }
}
