use super::*;
use crate::record_view::record;
use milena_wire::record::ConsumerRecord;

/// Half an hour after the timestamp of the test records.
const NOW: Timestamp = Timestamp(1_769_862_600_000);

fn run(conditions: &str, record: &ConsumerRecord) -> Result<(bool, Vec<String>), InvalidFilter> {
    let filter = Filter::new(
        FilterText {
            conditions,
            ..FilterText::default()
        },
        NOW,
    )?;
    Ok((
        filter.matches(&RecordView::new(record, [None, None])),
        filter.notes(),
    ))
}

fn matches(conditions: &str, json: &str) -> Result<bool, InvalidFilter> {
    Ok(run(conditions, &record(None, Some(json)))?.0)
}

fn check(record: &ConsumerRecord, holding: &[&str], failing: &[&str]) {
    for (filters, expected) in [(holding, true), (failing, false)] {
        for filter in filters {
            assert_eq!(run(filter, record).unwrap().0, expected, "{filter}");
        }
    }
}

#[test]
fn the_key_headers_position_and_time_are_fields() {
    let mut record = record(Some("customer-4"), Some(r#"{"status":"failed"}"#));
    record.headers = vec![
        ("a.b".to_owned(), Some("web".into())),
        (
            "kafka_dlt-original-partition".to_owned(),
            Some(vec![0, 0, 0, 2].into()),
        ),
    ];
    let holding = [
        "key = customer-4",
        "%key",
        "key != null",
        "headers.A.b = web",
        r#"headers["a.b"]"#,
        "headers.kafka_dlt-original-partition = 2",
        "partition = 0 and offset < 1 and topic = t",
        "time >= 2026-01-31T12:00 and time < 2026-01-31T12:01",
        "timestamp = 1769860800000",
        "time > 1h",
        "value.status = failed",
    ];
    let failing = [
        "key = customer",
        "key = Customer-4",
        "headers.a",
        "time > 10m",
        ".key = customer-4",
        "value = null",
    ];
    check(&record, &holding, &failing);
}

#[test]
fn a_member_of_the_value_takes_precedence_and_is_reported() {
    let record = record(Some("outer"), Some(r#"{"key":"inner","timestamp":5}"#));
    check(
        &record,
        &["key = inner", "%key = outer", "timestamp = 5"],
        &["key = outer", "offset"],
    );
    assert!(run("key = outer", &record).unwrap().1[0].contains("Write %key"));
}

#[test]
fn a_name_keeps_meaning_the_member_once_a_value_has_it() {
    let text = FilterText {
        conditions: "topic != x",
        ..FilterText::default()
    };
    let filter = Filter::new(text, NOW).unwrap();
    let results = ["{}", r#"{"topic":"x"}"#, "{}"]
        .map(|json| filter.matches(&RecordView::new(&record(None, Some(json)), [None, None])));
    assert_eq!(results, [true, false, false]);
    assert!(filter.notes()[0].contains("until a value had"));
    assert!(matches("%cpu > 1", r#"{"%cpu":2}"#).unwrap());
    assert!(matches("t = do or do not", r#"{"t":"do or do not"}"#).unwrap());
}

#[test]
fn conditions_are_combined_and_unquoted_text_stays_one_operand() {
    let json =
        r#"{"a":1,"b":2,"not":3,"title":"war and peace","name":"O'Brien (Jr.)","q":"x) or y=1"}"#;
    let holding = [
        "a=1 and b=2",
        "a=1&&b=2",
        "a = 1 OR a = 2 and b = 3",
        "not (a = 2 or b = 3)",
        "not(a=2)",
        "a = 1 and not missing",
        "missing or a",
        "not missing = 1",
        "not = 3",
        "title = war and peace",
        "title = 'war and peace' and a = 1",
        "(name = O'Brien (Jr.) and a = 1)",
        r#"q = "x) or y=1" and b"#,
    ];
    let failing = [
        "a=1 and b=3",
        "(a = 1 or a = 2) and b = 3",
        "not a = 1",
        "not not a = 2",
    ];
    check(&record(None, Some(json)), &holding, &failing);
}

#[test]
fn a_result_that_would_mislead_has_a_note() {
    let record = record(None, Some(r#"{"status":"new","total":1}"#));
    for (filter, expected) in [
        (
            "total = 2 and statsu = new",
            "No record has the field “statsu”. The first value has the fields status, total.",
        ),
        ("key = a", "No record has the field “key”."),
        (
            "status = new or paid",
            "“new or paid” was compared as one text.",
        ),
        (
            "status != new or paid",
            "“new or paid” was compared as one text.",
        ),
        ("total > 1,5", "“1,5” is not a number"),
        ("%kee = 1", "No record has the field “%kee”."),
        ("time > 1769860800", "“1769860800” is not a time."),
    ] {
        let (_, notes) = run(filter, &record).unwrap();
        assert!(
            matches!(&notes[..], [note] if note.starts_with(expected)),
            "{notes:?}"
        );
    }
    assert_eq!(
        run("status = paid and total = 1", &record).unwrap().1,
        [""; 0]
    );
}

#[test]
fn conditions_select_json_fields_and_compare_numbers_exactly() {
    let json = r#" {"id": 9007199254740993, "total":12.50, "debt":-0.5, "zip":"01067", "a.b=":null, "none":[],
            "customer":{"name":"M\u00fcller"}, "day":"2026-03-01", "at":"2026-01-02T09:30:00.000Z", "opens":"09:30:00.000", "tags":["new","gift"],
            "items":[{"sku":"a","n":1},{"sku":"b","n":1e999}]}"#;
    for filter in [
        "id=9007199254740993",
        "id > 9007199254740992",
        "total == 12.5",
        "total=1.25e1",
        "total<100",
        "debt<0",
        "debt>-1",
        "zip=01067",
        "zip>999",
        r#"["a.b="]=null"#,
        "$.customer.name='Müller'",
        ".customer.name~MÜL",
        "customer",
        "none",
        "day>=2026-03",
        "at>=2026-01-02T09:30:00Z",
        "at=2026-01-02T10:30+01:00",
        "at<2026-01-02T05:00:00-05:00",
        "at>2026-01-02 09:29",
        "day=2026-03-01T00:00:00Z",
        "opens<=09:30",
        "tags=gift",
        "tags!=old",
        "items.sku=b",
        "items[1].n>1e998",
        r#"items[*].sku = "a""#,
    ] {
        assert!(matches(filter, json).unwrap(), "{filter}");
    }
    for filter in [
        "id=9007199254740992",
        "total!=12.5",
        "total<9",
        "zip=1067",
        "name",
        "customer.name=müller",
        "customer>1",
        "customer.name>1",
        "missing!=1",
        "tags!=gift",
        "items[0].sku=b",
        "items[2]",
        "id.x",
    ] {
        assert!(!matches(filter, json).unwrap(), "{filter}");
    }
}

#[test]
fn invalid_conditions_are_errors_and_invalid_values_do_not_match() {
    for filter in [
        "=1",
        "a..b",
        "a[",
        "a[x]",
        "a!b",
        "a=>1",
        "a=~b",
        "a>",
        "a=1 and (b=2",
        "a=1) or b=2",
        "a=1 and and b=2",
        "a=1 and b=2 or",
        "()",
        "a like 1 and b=2",
        "%time > yesterday",
        &format!("{}a{}", "(".repeat(17), ")".repeat(17)),
        &("not ".repeat(100_000) + "a"),
        &["a=1"; 101].join(" or "),
        "a:1",
        &"a.".repeat(20),
    ] {
        assert!(matches(filter, "{}").is_err(), "{filter}");
    }
    let deep = "[".repeat(100_000) + &"]".repeat(100_000);
    for json in ["", "a", r#"{"a":1"#, &deep] {
        assert!(!matches("a=1", json).unwrap());
    }
}
