//! Compares patterns with recorded results of RE2/J.

use super::*;

/// The output of `tests/clients/patterns.sh`: a line of topic names, then one line per pattern with
/// the names that it matches or its error. `MILENA_PATTERNS` selects another such file.
const RECORDED: &str = include_str!("re2j.txt");

/// Formats the result for `pattern` as the recorded table does.
fn verdict(pattern: &str, names: &str) -> String {
    match TopicPattern::new(pattern) {
        Ok(pattern) => names
            .split(' ')
            .filter(|name| pattern.matches(name))
            .collect::<Vec<_>>()
            .join(" "),
        Err(PatternError::ClosedTwice) => "! regexp/syntax: internal error".to_owned(),
        Err(error) => format!("! {error}"),
    }
}

#[test]
fn patterns_behave_as_in_re2j() {
    let table = match std::env::var("MILENA_PATTERNS") {
        Ok(file) => std::fs::read_to_string(file).unwrap(),
        Err(_) => RECORDED.to_owned(),
    };
    let mut lines = table.lines().map(|line| line.split_once('\t').unwrap());
    let (_, names) = lines.next().unwrap();
    let differences: Vec<String> = lines
        .map(|(pattern, expected)| (pattern, expected, verdict(pattern, names)))
        .filter(|(_, expected, found)| expected != found)
        .map(|(pattern, expected, found)| {
            format!("{pattern}\n  RE2/J: {expected}\n  here:  {found}")
        })
        .collect();
    assert!(
        differences.is_empty(),
        "{} differ:\n{}",
        differences.len(),
        differences[..differences.len().min(50)].join("\n")
    );
}

#[test]
fn long_alternations_and_common_repetitions_compile() {
    let names: Vec<String> = (0..1_000)
        .map(|n| format!("orders-of-customer-{n:05}"))
        .collect();
    let list = TopicPattern::new(&format!("(?i){}", names.join("|"))).unwrap();
    assert!(list.matches("orders-of-customer-00999") && !list.matches("orders-of-customer-01000"));
    assert!(TopicPattern::new(r"(\w{1,63}\.){1,10}\w{1,249}").is_ok());
}

#[test]
fn repeat_counts_above_the_maximum_name_length_match_correctly() {
    let longest = "a".repeat(249);
    let matches = |pattern: &str| TopicPattern::new(pattern).unwrap().matches(&longest);
    assert!(matches("a{249}") && matches("a{2,1000}") && matches("(|a){1000}"));
    assert!(
        !matches("a{250}") && !matches("a{1000}") && !matches("a{1000,}") && !matches("a{0,248}")
    );
}

#[test]
fn oversized_patterns_are_rejected() {
    let nested = format!("{}a{}", "(".repeat(1_000), ")".repeat(1_000));
    let repeated = format!("a{}", "*(?i)".repeat(1_000));
    for pattern in ["(a{1000}){1000}", &nested, &repeated] {
        assert_eq!(
            TopicPattern::new(pattern).unwrap_err(),
            PatternError::TooLarge
        );
    }
    let long = "a".repeat(BYTES_MAX + 1);
    assert_eq!(TopicPattern::new(&long).unwrap_err(), PatternError::TooLong);
}

#[test]
fn a_literal_prefix_excludes_no_matching_name() {
    for (pattern, prefix, name) in [
        ("orders-.*", "orders-", "orders-1"),
        ("(^orders[0-9])", "orders", "orders1"),
        ("orders", "orders", "orders"),
        ("orders?", "order", "order"),
        ("ab{0}c", "a", "ac"),
        ("ab.|c", "", "c"),
        ("(ab)?(c)", "", "c"),
        ("(?i)ab", "", "AB"),
        ("(?i:ab)", "", "AB"),
    ] {
        assert_eq!(super::literal_prefix(pattern), prefix);
        assert!(
            TopicPattern::compact(pattern).unwrap().matches(name),
            "{pattern}"
        );
    }
}
