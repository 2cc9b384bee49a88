//! Tests that extreme Avro schemas end within a small budget and a test thread's stack of 2 MiB.

use super::*;
use crate::format::INCOMPATIBILITIES_MAX;

fn repeat(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

#[track_caller]
fn assert_exceeds<T>(result: Result<T, SchemaError>, limit: &str) {
    let error = result.err();
    assert!(
        matches!(error, Some(SchemaError::TooComplex(text)) if text.contains(limit)),
        "{error:?}"
    );
}

/// Returns a chain in which each level has two records that both contain those of the next level.
fn chain(levels: usize, leaf: &str) -> AvroSchema {
    let definitions = repeat(levels + 1, |level| {
        let next = match level.checked_sub(1) {
            Some(next) => format!("['a.R{next}','b.R{next}']"),
            None => leaf.to_owned(),
        };
        ["a", "b"]
            .map(|it| holder(&format!("{it}.R{level}"), &next))
            .join(",")
    });
    parse_with(
        &format!("'a.R{levels}'"),
        &[&format!("[{definitions}]")],
        Validation::New,
    )
    .unwrap()
}

#[test]
fn a_long_chain_of_names_does_not_overflow_the_stack() {
    let schema = chain(2_000, "'int'");
    schema.normalized().unwrap();
    assert_exceeds(schema.formatted("resolved"), "128 levels");
    assert_exceeds(verdict(&schema, &schema, Direction::Backward), "256 levels");
}

#[test]
fn exponentially_many_paths_are_checked_within_the_budget() {
    let old = chain(100, "'int'");
    let new = chain(100, "'long'");
    assert_eq!(verdict(&new, &old, Direction::Backward), Ok(vec![]));
    assert_eq!(verdict(&new, &old, Direction::Forward).unwrap().len(), 2);
}

#[test]
fn the_deepest_json_is_accepted() {
    let nest = |levels| "{'type':'map','values':".repeat(levels) + "'int'" + &"}".repeat(levels);
    assert_eq!(canonical(&nest(128)), nest(128));
    let found = verdict(&parse(&nest(128)), &parse("'int'"), Direction::Backward).unwrap();
    assert!(found[0].reason.len() < 300);
    assert_exceeds(parse_with(&nest(129), &[], Validation::New), "128 levels");
}

#[test]
fn an_ambiguous_default_exhausts_the_budget() {
    let value = "{'f':".repeat(120) + "0" + &"}".repeat(120);
    let text = holder(
        "A",
        &format!("['A',{}],'default':{value}", holder("B", "['A','B']")),
    );
    assert_exceeds(parse_with(&text, &[], Validation::New), "too long");
}

#[test]
fn wide_unions_exhaust_the_budget() {
    let schema = parse(&format!(
        "[{}]",
        repeat(2_000, |it| record(&format!("R{it}"), ""))
    ));
    assert_exceeds(verdict(&schema, &schema, Direction::Backward), "too long");
}

#[test]
fn wide_records_are_checked_and_their_report_is_limited() {
    let wide = |schema| {
        parse(&record(
            "R",
            &repeat(5_000, |it| format!("{{'name':'f{it}','type':'{schema}'}}")),
        ))
    };
    let old = wide("int");
    let new = wide("long");
    assert_eq!(verdict(&new, &old, Direction::Backward), Ok(vec![]));
    assert_eq!(
        verdict(&new, &old, Direction::Forward).unwrap().len(),
        INCOMPATIBILITIES_MAX
    );
}

#[test]
fn names_and_texts_have_size_limits() {
    let long = "n".repeat(1_025);
    let aliases = repeat(1_001, |it| format!("'a{it}'"));
    for (text, limit) in [
        (record(&long, ""), "1,024 bytes"),
        (record(&format!("{long}.R"), ""), "1,024 bytes"),
        (
            holder("R", &format!("'int','aliases':[{aliases}]")),
            "aliases",
        ),
        (long.repeat(1_000), "1 MB"),
    ] {
        assert_exceeds(parse_with(&text, &[], Validation::Stored), limit);
    }
    assert_exceeds(
        parse_with("'int'", &[long.as_str(); 4_000], Validation::New),
        "4 MB",
    );
    // A name that is also a keyword is printed with its namespace each time.
    let fields = repeat(2_000, |it| format!("{{'name':'f{it}','type':'map'}}"));
    assert_exceeds(
        parse(&record(&format!("{}.map", &long[1..]), &fields)).canonical(),
        "1 MB",
    );
}
