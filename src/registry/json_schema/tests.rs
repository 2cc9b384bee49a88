//! Tests of parsing, printing and references, and the helpers for the other tests.

mod limits;
mod mutations;
mod verdicts;

use expect_test::expect;

use super::*;
use crate::format::Direction;

const DRAFT_2020: &str = "'$schema':'https://json-schema.org/draft/2020-12/schema'";

/// Parses a new schema that is written with single quotes.
fn parse(text: &str) -> Result<JsonSchema, SchemaError> {
    parse_with(text, &[], Validation::New)
}

fn parse_with(
    text: &str,
    dependencies: &[Dependency<'_>],
    validation: Validation,
) -> Result<JsonSchema, SchemaError> {
    JsonSchema::parse(
        &text.replace('\'', "\""),
        dependencies,
        validation,
        &Budget::default(),
    )
}

fn check(
    old: &JsonSchema,
    new: &JsonSchema,
    direction: Direction,
    is_lenient: bool,
) -> Vec<Incompatibility> {
    new.check(
        old,
        Check {
            direction,
            is_lenient,
        },
        &Budget::default(),
    )
    .unwrap()
}

fn summary(found: &[Incompatibility]) -> String {
    Vec::from_iter(found.iter().map(|it| format!("{} {}", it.kind, it.path))).join(", ")
}

fn backward(old: &str, new: &str) -> String {
    summary(&check(
        &parse(old).unwrap(),
        &parse(new).unwrap(),
        Direction::Backward,
        false,
    ))
}

#[test]
fn equivalent_schemas_have_the_same_text() {
    let schema = parse("{ 'type': 'object',\n 'properties': {'z': {}, '\\u0061': true} }").unwrap();
    let sorted = r#"{"properties":{"a":true,"z":{}},"type":"object"}"#;
    assert_eq!(
        schema.canonical().unwrap(),
        r#"{"type":"object","properties":{"z":{},"a":true}}"#
    );
    assert_eq!(schema.normalized().unwrap(), sorted);
}

#[test]
fn numbers_are_printed_as_java_prints_decimals() {
    let schema = parse("{'enum':[1.50,1e-05,-12e3,0.00000012,-0,-0.0,1e99999999999]}").unwrap();
    assert_eq!(
        schema.canonical().unwrap(),
        r#"{"enum":[1.50,0.00001,-1.2E+4,1.2E-7,0,0.0,1e99999999999]}"#
    );
}

#[test]
fn invalid_schemas_are_rejected_when_new_and_load_when_stored() {
    let errors = [
        "{'type':'record'}",
        "{'properties':{'a/b':'string'}}",
        "{'items':[{'required':true}]}",
        "{'$defs':{'unused':{'minLength':-1}}}",
        "{'$ref':'#/custom','custom':{'multipleOf':0}}",
        "{'exclusiveMinimum':true}",
        "{'$schema':'http://json-schema.org/draft-04/schema#','exclusiveMinimum':1}",
        "{'pattern':'(a'}",
        "{'not':{'$ref':'#/missing'}}",
        "{'$ref':'#/$defs/a','$defs':{'a':{'allOf':[{'$ref':'#'}]}}}",
        "{'items':{'$ref':'https://schemas.invalid/a.json#/b'}}",
    ]
    .map(|text| {
        let stored = parse_with(text, &[], Validation::Stored).unwrap();
        assert_eq!(check(&stored, &stored, Direction::Backward, false), []);
        format!("{}\n", parse(text).unwrap_err())
    });
    expect![[r##"
        invalid JSON Schema at #/type: expected the name of a type: null, boolean, integer, number, string, array or object
        invalid JSON Schema at #/properties/a~1b: expected a schema, which is an object or a boolean
        invalid JSON Schema at #/items/0/required: expected an array of property names
        invalid JSON Schema at #/$defs/unused/minLength: expected a non-negative integer
        invalid JSON Schema at #/custom/multipleOf: expected a number greater than 0
        invalid JSON Schema at #/exclusiveMinimum: expected a number
        invalid JSON Schema at #/exclusiveMinimum: expected true or false
        invalid JSON Schema at #/pattern: invalid pattern "(a": a group, class or escape is not closed
        invalid JSON Schema at #/not: $ref "#/missing" does not point to a schema
        invalid JSON Schema at #: $ref leads to a cycle of references that contains no schema
        invalid JSON Schema at #/items: $ref "https://schemas.invalid/a.json#/b" names another document, and the registry never fetches one; register that document and add it to "references" with the name "https://schemas.invalid/a.json"
    "##]].assert_eq(&errors.concat());
    assert!(parse_with("[]", &[], Validation::Stored).is_err());
}

#[test]
fn data_and_property_names_are_not_keywords() {
    parse("{'default':{'$ref':'x'},'enum':[{'type':1}],'properties':{'$ref':{},'type':{}}}")
        .unwrap();
}

#[test]
fn references_resolve_by_pointer_identifier_and_anchor() {
    for (reference, keyword) in [
        ("#/$defs/a~1b%20~0", "'title':''"),
        ("#count", "'$anchor':'count'"),
        ("#count", "'$id':'#count'"),
        ("urn:count", "'$id':'urn:count'"),
        ("../c/./d.json#", "'$id':'https://schemas.invalid/c/d.json'"),
        ("//schemas.invalid/a/d#x", "'$id':'d','$anchor':'x'"),
    ] {
        let new = format!(
            "{{{DRAFT_2020},'$id':'https://schemas.invalid/a/b','$ref':'{reference}',
             '$defs':{{'a/b ~':{{{keyword},'type':'integer'}}}}}}"
        );
        assert_eq!(backward("{'type':'number'}", &new), "TYPE_NARROWED $");
    }
}

#[test]
fn a_change_in_an_indirect_dependency_is_found() {
    let line = r##"{"items":{"$ref":"#/$defs/p"},"$defs":{"p":{"$ref":"price.json"}}}"##;
    let [old, new] = [r#"{"type":"number"}"#, r#"{"type":"integer"}"#].map(|price| {
        let dependencies = [("price.json", price), ("shop/lines", line)]
            .map(|(name, text)| Dependency { name, text });
        parse_with(
            "{'properties':{'lines':{'$ref':'./shop/lines'}}}",
            &dependencies,
            Validation::New,
        )
        .unwrap()
    });
    assert_eq!(
        summary(&check(&old, &new, Direction::Backward, false)),
        "TYPE_NARROWED $.lines[]"
    );
}

#[test]
fn keywords_beside_a_reference_apply_only_in_later_drafts() {
    let body = "'$ref':'#/$defs/a','maxLength':3,'$defs':{'a':{'type':'string'}}";
    assert_eq!(backward("{'type':'string'}", &format!("{{{body}}}")), "");
    assert_eq!(
        backward("{'type':'string'}", &format!("{{{DRAFT_2020},{body}}}")),
        "MAX_LENGTH_ADDED $"
    );
}
