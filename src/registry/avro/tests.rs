//! Tests of parsing and printing Avro schemas, and the helpers of the other Avro tests. The
//! schemas are written with single quotes.

mod limits;
mod verdicts;

use expect_test::expect;

use super::*;
use crate::format::Direction;

fn parse_with(
    text: &str,
    references: &[&str],
    validation: Validation,
) -> Result<AvroSchema, SchemaError> {
    let texts: Vec<_> = references.iter().map(|it| it.replace('\'', "\"")).collect();
    let dependencies: Vec<_> = texts
        .iter()
        .map(|text| Dependency {
            name: "other",
            text,
        })
        .collect();
    let budget = Budget::new(1_000_000);
    let schema = AvroSchema::parse(
        &text.replace('\'', "\""),
        &dependencies,
        validation,
        &budget,
    )?;
    if validation == Validation::New {
        schema.validate_defaults(&budget)?;
    }
    Ok(schema)
}

fn parse(text: &str) -> AvroSchema {
    parse_with(text, &[], Validation::New).unwrap()
}

fn canonical(text: &str) -> String {
    parse(text).canonical().unwrap().replace('"', "'")
}

fn record(name: &str, fields: &str) -> String {
    format!("{{'type':'record','name':'{name}','fields':[{fields}]}}")
}

/// Returns a record with the one field `f`. More attributes can follow the type.
fn holder(name: &str, schema: &str) -> String {
    record(name, &format!("{{'name':'f','type':{schema}}}"))
}

fn verdict(
    new: &AvroSchema,
    old: &AvroSchema,
    direction: Direction,
) -> Result<Vec<Incompatibility>, SchemaError> {
    new.check(
        old,
        Check {
            direction,
            is_lenient: false,
        },
        &Budget::new(1_000_000),
    )
}

const SAMPLE: &str = "{'z':{'b':1e7,'a':0.50},'aliases':['shop.Sale','old.Order','Sale'],'doc':'',
    'name':'shop.Order','a':-0,'type':'record','fields':[ // a line comment
    {'order':'IGNORE','aliases':['y','x'],'default':1,'type':'float','name':'rate','doc':'a//b'},
    {'name':'next','type':['null','shop.Order'],'default':null}, /* a block comment */
    {'name':'state','type':{'default':'A','symbols':['B','A'],'name':'.State','type':'enum'}},
    {'name':'log','type':{'values':{'items':'State','type':'array'},'type':'map'}},
    {'name':'hash','type':{'size':4,'namespace':'old','name':'Hash','type':'fixed'}}]}";

#[test]
fn attributes_are_printed_in_the_order_of_java() {
    expect![[r#"
        {'type':'record','name':'Order','namespace':'shop','doc':'','fields':[
        {'name':'rate','type':'float','doc':'a//b','default':1,'order':'ignore','aliases':['y','x']},
        {'name':'next','type':['null','Order'],'default':null},
        {'name':'state','type':{'type':'enum','name':'State','namespace':'','symbols':['B','A'],'default':'A'}},
        {'name':'log','type':{'type':'map','values':{'type':'array','items':'State'}}},
        {'name':'hash','type':{'type':'fixed','name':'Hash','namespace':'old','size':4}}],'z':{'b':1.0E7,'a':0.5},'a':0,'aliases':['Sale','old.Order']}"#]].assert_eq(&canonical(SAMPLE).replace("{'name'", "\n{'name'"));
}

#[test]
fn normalization_sorts_attributes_and_converts_defaults() {
    let text = parse(SAMPLE).normalized().unwrap().replace('"', "'");
    expect![[r#"
        {'type':'record','name':'Order','namespace':'shop','fields':[
        {'name':'rate','type':'float','doc':'a//b','default':1.0,'order':'ignore','aliases':['x','y']},
        {'name':'next','type':['null','Order'],'default':null},
        {'name':'state','type':{'type':'enum','name':'State','namespace':'','symbols':['B','A'],'default':'A'}},
        {'name':'log','type':{'type':'map','values':{'type':'array','items':'State'}}},
        {'name':'hash','type':{'type':'fixed','name':'Hash','namespace':'old','size':4}}],'a':0,'z':{'a':0.5,'b':1.0E7},'aliases':['old.Order','Sale']}"#]].assert_eq(&text.replace("{'name'", "\n{'name'"));
}

#[test]
fn equivalent_spellings_have_one_text() {
    assert_eq!(canonical("{ 'type': 'string' }"), "'string'");
    for (first, second) in [
        ("['null',{'type':'long'}]", "['null','long']"),
        (
            "{'type':'array','items':'a.R'}",
            "{'items':'R','type':'array'}",
        ),
        (
            "{'type':'record','name':'S','namespace':'a','fields':[]}",
            &record("S", ""),
        ),
        ("'double','default':'2.50'", "'double','default':25e-1"),
    ] {
        assert_eq!(
            canonical(&holder("a.R", first)),
            canonical(&holder("a.R", second))
        );
    }
}

#[test]
fn references_are_printed_by_name_unless_resolved() {
    let unit = record("b.Unit", "");
    let price = holder("a.Price", "'b.Unit'");
    let text = holder("Order", "['a.Price','b.Unit']");
    let schema = parse_with(&text, &[&unit, &unit, &price], Validation::New).unwrap();
    assert_eq!(schema.canonical().unwrap().replace('"', "'"), text);
    let inlined = holder("Order", &format!("[{},'b.Unit']", holder("a.Price", &unit)));
    assert_eq!(
        schema.formatted("resolved"),
        parse(&inlined).canonical().map(Some)
    );
    assert_eq!(schema.formatted("serialized"), Ok(None));
}

#[test]
fn names_in_the_null_namespace_keep_their_meaning() {
    let text = holder("R", &holder("a.R", "['.R','R']"));
    assert!(canonical(&text).contains("['.R','R']"));
    let text = "{'type':'fixed','name':'F','namespace':'a','size':1,'aliases':['.G']}";
    assert_eq!(canonical(text), text);
}

#[test]
fn only_new_schemas_need_valid_names_and_defaults() {
    for text in [
        record("my-record", ""),
        record("R", "{'name':'1st','type':'int'}"),
        holder("R", "'int','default':2147483648"),
        holder("R", "'double','default':'inf'"),
        holder("R", "['null','int'],'default':'null'"),
        holder("R", &format!("{},'default':{{}}", holder("S", "'int'"))),
        "{'type':'enum','name':'E','symbols':['A'],'default':'B'}".to_owned(),
    ] {
        assert!(parse_with(&text, &[], Validation::New).is_err(), "{text}");
        parse_with(&text, &[], Validation::Stored).unwrap();
        parse_with("'int'", &[&text], Validation::New).unwrap();
    }
    parse(&holder("R", "['int','null'],'default':null"));
    parse(&holder("R", "'float','default':'NaN'"));
}

#[test]
fn errors_name_the_place_and_the_cause() {
    let messages = [
        "'Missing'",
        "['int','int']",
        "[['int']]",
        "{'type':'array'}",
        "{'type':'fixed','name':'F','size':-1}",
        "{'type':'enum','name':'E','symbols':['A','A']}",
        "'int','order':'up'",
        "'int'},{'name':'f','type':'int'",
        "'int','default':null",
        "/*/",
        &record("R", ""),
    ]
    .map(|it| {
        parse_with(&holder("a.R", it), &[], Validation::New)
            .unwrap_err()
            .to_string()
    });
    expect![[r#"
        R.f: unknown type 'a.Missing'; define it, or add a reference to it
        R.f: the union contains 'int' twice
        R.f: a union cannot contain a union
        R.f: 'items' is missing in {"type":"array"}
        R.f: 'size' must be an integer from 0 to 2147483647
        R.f: symbol 'A' occurs twice
        R.f: 'order' must be ascending, descending or ignore
        R: field 'f' occurs twice
        R.f: the default null does not match the type int
        invalid JSON: a comment has no closing */
        R.f: type 'a.R' is already defined differently; refer to it by its name"#]]
    .assert_eq(&messages.join("\n"));
}

#[test]
fn printed_texts_of_mutated_schemas_are_fixed_points() {
    let mut state = 1_u64;
    let mut below = |bound: usize| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        (state >> 33) as usize % bound
    };
    let original: Vec<_> = SAMPLE.split('\'').collect();
    let unusual = [
        "", ".", "a..b", "shop.int", ".Order", "error", "é\\", "/*", ":1e999,", ":1e39,",
    ];
    let old = parse(SAMPLE);
    let mut valid = 0;
    for _ in 0..3_000 {
        let mut tokens = original.clone();
        for _ in 0..=below(3) {
            let source = if below(3) == 0 {
                &unusual[..]
            } else {
                &original
            };
            tokens[below(original.len())] = source[below(source.len())];
        }
        let text = tokens.join("'");
        let validation = [Validation::New, Validation::Stored][below(2)];
        let Ok(schema) = parse_with(&text, &[], validation) else {
            continue;
        };
        valid += 1;
        for print in [AvroSchema::canonical, AvroSchema::normalized] {
            let printed = print(&schema).unwrap();
            let again = parse_with(&printed, &[], validation).unwrap();
            assert_eq!(print(&again).unwrap(), printed, "{text}");
            assert_eq!(
                verdict(&schema, &old, Direction::Backward).unwrap().len(),
                verdict(&old, &again, Direction::Forward).unwrap().len(),
                "{text}"
            );
        }
    }
    assert!(valid > 200, "only {valid} mutations were valid");
}

#[test]
fn a_name_can_precede_its_definition() {
    let later = holder("B", "['null','A']");
    let union = format!("[{},{later}]", holder("A", "'B'"));
    assert_eq!(canonical(&union), format!("[{},'B']", holder("A", &later)));
}

#[test]
fn two_references_can_define_a_type_in_the_same_way() {
    let money = |kind: &str| holder("Money", kind);
    let paid = holder("Paid", &money("'long'"));
    let parse = |kind| {
        let refunded = holder("Refunded", &money(kind));
        parse_with("['Paid','Refunded']", &[&paid, &refunded], Validation::New)
    };
    let resolved = parse("'long','doc':'In cents'")
        .unwrap()
        .formatted("resolved");
    let expected = format!("[{paid},{}]", holder("Refunded", "'Money'"));
    assert_eq!(resolved.unwrap().unwrap().replace('"', "'"), expected);
    for different in ["'int'", "'long','default':0"] {
        parse(different).unwrap_err();
    }
}
