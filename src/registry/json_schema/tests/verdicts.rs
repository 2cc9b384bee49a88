//! Tests of compatibility verdicts and their explanations.

use super::*;

/// Each line has a schema, a stricter one, and the incompatibility of the change to the latter.
const TIGHTENINGS: &str = "
true | {'type':'null'} | TYPE_CHANGED $
{'type':'null'} | false | TYPE_CHANGED $
{'type':['null','string']} | {'type':'string'} | TYPE_CHANGED $
{'type':['null','number']} | {'type':['integer','null']} | TYPE_NARROWED $
{'maxLength':80} | {'maxLength':9} | MAX_LENGTH_DECREASED $
{'minimum':-2.5} | {'minimum':1e1} | MINIMUM_INCREASED $
{'type':'string'} | {'type':'string','pattern':'^x'} | PATTERN_ADDED $
{'multipleOf':0.01} | {'multipleOf':0.07} | MULTIPLE_OF_EXPANDED $
{'multipleOf':8} | {'multipleOf':1e300} | MULTIPLE_OF_EXPANDED $
{'enum':[1.0,{'a':1,'b':2},3]} | {'enum':[{'b':2,'a':1},1]} | ENUM_ARRAY_NARROWED $
{'type':'string','enum':['x','y']} | {'type':'string','const':'x'} | ENUM_ARRAY_NARROWED $
{'uniqueItems':false} | {'uniqueItems':true} | UNIQUE_ITEMS_ADDED $
{'type':'array'} | {'items':{'type':'null'}} | SCHEMA_ADDED $
{'items':[{}]} | {'items':[{},{'const':1}]} | ITEM_ADDED_TO_OPEN_CONTENT_MODEL $[1]
{@,'prefixItems':[{}],'items':false} | {'items':false} | ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL $[0]
{'type':'object'} | {@,'unevaluatedProperties':false} | UNEVALUATED_PROPERTIES_REMOVED $
{'additionalProperties':{'minimum':1}} | {'additionalProperties':{'minimum':2}} | MINIMUM_INCREASED $.*
{'type':'object'} | {'required':['a.b']} | REQUIRED_ATTRIBUTE_ADDED $[\"a.b\"]
{'dependencies':{'a':['b']}} | {@,'dependentRequired':{'a':['c','b']}} | DEPENDENCY_ARRAY_EXTENDED $.a
{'type':'object'} | {'dependencies':{'a':false}} | DEPENDENCY_SCHEMA_ADDED $.a
{'not':{'const':1}} | {'not':{'enum':[1,2]}} | NOT_TYPE_EXTENDED $
{'anyOf':[{'const':1},{'const':2}]} | {'oneOf':[{'const':2},{'const':1}]} | COMBINED_TYPE_CHANGED $
{'anyOf':[{'maximum':9},{'maximum':2}]} | {'anyOf':[{'maximum':1},{'maximum':8}]} | MAXIMUM_DECREASED $
{'minimum':1} | {'allOf':[{'minimum':1},{'maximum':2}]} | MAXIMUM_ADDED $
";

#[test]
fn a_reader_may_relax_constraints_but_not_tighten_them() {
    for line in TIGHTENINGS.replace('@', DRAFT_2020).trim().lines() {
        let columns = Vec::from_iter(line.split(" | "));
        let [loose, strict] = [columns[0], columns[1]].map(|text| parse(text).unwrap());
        let verdict = |old, new, direction| summary(&check(old, new, direction, false));
        assert_eq!(verdict(&loose, &strict, Direction::Backward), columns[2]);
        assert_eq!(verdict(&strict, &loose, Direction::Forward), columns[2]);
        assert_eq!(verdict(&strict, &loose, Direction::Backward), "", "{line}");
    }
}

#[test]
fn adding_and_removing_a_property_depends_on_the_content_model() {
    // The verdicts for adding and removing, first under the strict and then the lenient policy.
    for (model, expected) in [
        ("'type':'object'", [false, true, true, true]),
        ("'additionalProperties':false", [true, false, true, true]),
        (
            "'additionalProperties':{'type':'number'}",
            [false, true, false, true],
        ),
        (
            "'patternProperties':{'^n\\\\d':{'type':'integer'}}",
            [true; 4],
        ),
        ("'patternProperties':{'1':{'type':'string'}}", [false; 4]),
        (
            "'patternProperties':{'(?!x)':{}}",
            [false, false, true, true],
        ),
    ] {
        let without = parse(&format!("{{{model}}}")).unwrap();
        let with = parse(&format!(
            "{{{model},'properties':{{'n1':{{'type':'integer'}}}}}}"
        ))
        .unwrap();
        let verdicts = [false, true].map(|is_lenient| {
            [Direction::Backward, Direction::Forward]
                .map(|direction| check(&without, &with, direction, is_lenient).is_empty())
        });
        assert_eq!(verdicts.concat(), expected, "{model}");
    }
}

#[test]
fn a_new_required_property_needs_a_default_under_every_policy() {
    for rest in ["true", "false", "{'type':'string'}"] {
        for (property, is_lenient) in [
            ("{}", false),
            ("{'type':'string'}", true),
            ("{'default':''}", false),
        ] {
            let model = format!("'additionalProperties':{rest}");
            let old = parse(&format!("{{{model}}}")).unwrap();
            let new = format!("{{{model},'properties':{{'a':{property}}},'required':['a']}}");
            let found = check(&old, &parse(&new).unwrap(), Direction::Backward, is_lenient);
            assert_eq!(found.is_empty(), property.contains("default"), "{new}");
        }
    }
}

#[test]
fn explanations_name_the_property_and_a_change_to_the_new_schema() {
    let [loose, strict] = [
        "'size':{'maximum':9},'unit':{'type':'string','enum':['g','kg']}",
        "'size':{'maximum':5},'unit':{'type':'string','enum':['g']},'note':{'type':'string'}",
    ]
    .map(|properties| {
        let text = "{'properties':{'parts':{'items':{'anyOf':[{'type':'null'},{'$ref':'#/p'}]}}},
                     'p':{'properties':{'owner':{'$ref':'#'},@}}}";
        parse(&text.replace('@', properties)).unwrap()
    });
    let found = [
        check(&loose, &strict, Direction::Backward, false),
        check(&strict, &loose, Direction::Forward, false),
    ]
    .concat();
    let text = String::from_iter(
        found
            .iter()
            .map(|it| format!("{}: {}\n  {}\n", it.path, it.reason, it.remedy)),
    );
    expect![[r#"
        $.parts[].note: only the new schema declares this property, and the object in the old schema is open: it allows undeclared properties, so its data may use this name for any value, including one that the new schema rejects
          remove the property, declare it as {}, or set the subject's compatibilityPolicy to LENIENT (milena schemas config --policy); otherwise a property can be added only after a version with "additionalProperties": false
        $.parts[].size: "maximum" is 5 in the new schema, but 9 in the old schema, whose data may violate it
          set "maximum" to 9 or more
        $.parts[].unit: the old schema allows "kg", but the new schema does not
          list "kg" in "enum"
        $.parts[].note: only the old schema declares this property, and the object in the new schema is open: it allows undeclared properties, so its data may use this name for any value, including one that the old schema rejects
          keep the property, set "additionalProperties": false, or set the subject's compatibilityPolicy to LENIENT (milena schemas config --policy)
        $.parts[].size: "maximum" is 5 in the old schema, but 9 in the new schema, whose data may violate it
          set "maximum" to 5 or less
        $.parts[].unit: the new schema allows "kg", but the old schema does not
          remove "kg" from the allowed values
    "#]].assert_eq(&text);
}

#[test]
fn a_union_can_become_nullable() {
    let union = "{'oneOf':[{'const':1},{'const':2}]}";
    assert_eq!(
        backward(union, &format!("{{'anyOf':[{union},{{'type':'null'}}]}}")),
        ""
    );
}
