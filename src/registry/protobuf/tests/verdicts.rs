//! Tests of compatibility verdicts and their explanations.

use super::*;
use crate::format::{Direction, INCOMPATIBILITIES_MAX};

fn check(old: &ProtobufSchema, new: &ProtobufSchema, direction: Direction) -> Vec<Incompatibility> {
    new.check(
        old,
        Check {
            direction,
            is_lenient: false,
        },
        &Budget::default(),
    )
    .unwrap()
}

fn explain(old: &ProtobufSchema, new: &ProtobufSchema) -> String {
    let mut text = String::new();
    for direction in [Direction::Backward, Direction::Forward] {
        for found in check(old, new, direction) {
            text += &format!(
                "{direction:?} {} {}\n  {}\n  {}\n",
                found.kind, found.path, found.reason, found.remedy
            );
        }
    }
    text
}

fn message(body: &str) -> ProtobufSchema {
    parse(&format!(
        "syntax = 'proto3'; message M {{ {body} }} message N {{}} enum E {{ Z = 0; }}"
    ))
}

#[test]
fn compatible_changes_pass_in_both_directions() {
    for (old, new) in [
        ("bool a = 1;", "E renamed = 1; optional N b = 2;"),
        (
            "sint32 a = 1; fixed64 b = 2;",
            "sint64 a = 1; sfixed64 b = 2;",
        ),
        ("optional string a = 1;", "repeated bytes a = 1;"),
        ("map<int32, M> a = 1;", "map<int64, .M> b = 1;"),
        ("bool a = 1;", "oneof o { bool a = 1; }"),
        (
            "oneof o { M a = 1; N b = 2; }",
            "oneof p { M a = 1; N b = 2; }",
        ),
        ("oneof o { M a = 1; N b = 2; }", "enum F { Y = 0; }"),
        ("message A {} message B {}", "message B {} message A {}"),
    ] {
        assert_eq!(explain(&message(old), &message(new)), "", "{old} to {new}");
    }
}

#[test]
fn incompatible_changes_have_one_kind_in_both_directions() {
    for (writer, reader, kind) in [
        (
            "float a = 1;",
            "fixed32 a = 1;",
            "FIELD_SCALAR_KIND_CHANGED",
        ),
        ("bytes a = 1;", "N a = 1;", "FIELD_KIND_CHANGED"),
        (
            "map<bool, N> a = 1;",
            "repeated N a = 1;",
            "FIELD_KIND_CHANGED",
        ),
        (
            "map<bool, N> a = 1;",
            "map<bool, M> a = 1;",
            "FIELD_NAMED_TYPE_CHANGED",
        ),
        (
            "optional E a = 1;",
            "repeated E a = 1;",
            "FIELD_NUMERIC_LABEL_CHANGED",
        ),
        (
            "N a = 1; oneof o { N b = 2; }",
            "oneof o { N a = 1; N b = 2; }",
            "FIELD_MOVED_TO_EXISTING_ONEOF",
        ),
    ] {
        let [writer, reader] = [writer, reader].map(message);
        for found in [
            check(&writer, &reader, Direction::Backward),
            check(&reader, &writer, Direction::Forward),
        ] {
            let found: Vec<_> = found
                .iter()
                .map(|found| (found.kind, &*found.path))
                .collect();
            assert_eq!(found, [(kind, "M.a")]);
        }
    }
}

#[test]
fn remedies_apply_to_the_new_schema() {
    let old = parse(
        "package a; message Gone {} message M { required bool id = 1;
         optional M x = 2; optional M y = 3; oneof o { M p = 4; M q = 5; M r = 6; } }",
    );
    let new = parse(
        "message Added {} message M { required bool key = 9;
         oneof n { M x = 2; M y = 3; } optional M q = 5; oneof o { M p = 4; M s = 7; } }",
    );
    expect![[r#"
        Backward PACKAGE_CHANGED package
          the package changed from 'a' to '', which renames every message
          declare 'package a;'
        Backward MESSAGE_REMOVED Gone
          the message was removed, but old records can have this type
          keep the message Gone, and mark it with 'option deprecated = true;'
        Backward REQUIRED_FIELD_REMOVED M.id
          the required field 1 was removed
          keep 'required bool id = 1;'
        Backward REQUIRED_FIELD_ADDED M.key
          field 9 is required, but the old schema lacks it
          make the field optional
        Backward ONEOF_FIELD_REMOVED M.r
          the field was removed from oneof o, so old records can appear unset
          keep 'a.M r = 6;' in the oneof
        Backward MULTIPLE_FIELDS_MOVED_TO_ONEOF M.y
          the field now shares oneof n with x, but old records can set both
          move the field out of oneof n
        Forward PACKAGE_CHANGED package
          the package changed from 'a' to '', which renames every message
          declare 'package a;'
        Forward MESSAGE_REMOVED Added
          the message was added, so the old schema cannot read records of this type
          remove the message Added, or import it from a separate schema
        Forward REQUIRED_FIELD_ADDED M.id
          the required field 1 was removed
          keep 'required bool id = 1;'
        Forward REQUIRED_FIELD_REMOVED M.key
          field 9 is required, but the old schema lacks it
          make the field optional
        Forward ONEOF_FIELD_REMOVED M.s
          the field was added to oneof o, which the old schema reads as unset
          declare the field outside the oneof
        Forward FIELD_MOVED_TO_EXISTING_ONEOF M.q
          the field can now be set with p, but the old schema reads only one
          keep the field and p together in oneof o
    "#]]
    .assert_eq(&explain(&old, &new));
}

#[test]
fn recursive_imported_messages_are_compared() {
    let [old, new] = ["int32", "double"].map(|price| {
        let item =
            format!("message Item {{ optional {price} price = 1; repeated Item parts = 2; }}");
        let order = "import 'item'; message Order { repeated Item items = 1; }";
        parse_with(order, &[("item", &item)]).unwrap()
    });
    expect![[r#"
        Backward FIELD_SCALAR_KIND_CHANGED Order.items[].price
          the type of field 1 changed from int32 to double
          in the referenced schema item, keep 'optional int32 price = 1;', or give the field an unused number and reserve 1
        Forward FIELD_SCALAR_KIND_CHANGED Order.items[].price
          the type of field 1 changed from int32 to double
          in the referenced schema item, keep 'optional int32 price = 1;', or give the field an unused number and reserve 1
    "#]].assert_eq(&explain(&old, &new));
}

#[test]
fn a_check_is_bounded() {
    let [old, new] = ["bool", "bytes"].map(|kind| {
        message(
            &(1..200)
                .map(|number| format!("{kind} f{number} = {number};"))
                .collect::<String>(),
        )
    });
    let direction = Direction::Backward;
    assert_eq!(check(&old, &new, direction).len(), INCOMPATIBILITIES_MAX);
    let result = new.check(
        &old,
        Check {
            direction,
            is_lenient: false,
        },
        &Budget::new(1_000),
    );
    assert!(matches!(result, Err(SchemaError::TooComplex(_))));
}
