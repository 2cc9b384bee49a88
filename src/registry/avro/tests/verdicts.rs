//! Tests of the Avro compatibility rules and their explanations.

use super::*;

fn reads(reader: &str, writer: &str) -> bool {
    let backward = verdict(&parse(reader), &parse(writer), Direction::Backward).unwrap();
    let forward = verdict(&parse(writer), &parse(reader), Direction::Forward).unwrap();
    assert_eq!(backward.len(), forward.len());
    backward.is_empty()
}

#[test]
fn widening_is_compatible_in_one_direction() {
    for (wide, narrow) in [
        ("'long'", "'int'"),
        ("'float'", "'long'"),
        ("'double'", "['int','float']"),
        ("['null','string']", "'bytes'"),
        ("['null','int','string']", "['int','null']"),
        (&record("R", ""), &holder("R", "['null','int']")),
        (
            "{'type':'record','name':'a.S','aliases':['R'],'fields':[]}",
            &record("a.R", ""),
        ),
        (
            &record("R", "{'name':'g','type':'int','aliases':['f']}"),
            &holder("R", "'int'"),
        ),
        (
            "{'type':'enum','name':'E','symbols':['A','C'],'default':'A'}",
            "{'type':'enum','name':'E','symbols':['A','B']}",
        ),
    ] {
        assert!(reads(wide, narrow), "{wide} must read {narrow}");
        assert!(!reads(narrow, wide), "{narrow} must not read {wide}");
    }
}

#[test]
fn namespaces_logical_types_and_places_of_definitions_are_ignored() {
    let inner = record("S", "");
    for (first, second) in [
        (
            "{'type':'long','logicalType':'timestamp-millis'}",
            "{'type':'long','logicalType':'timestamp-micros'}",
        ),
        (
            "{'type':'bytes','logicalType':'decimal','precision':9,'scale':2}",
            "{'type':'bytes','logicalType':'decimal','precision':9,'scale':4}",
        ),
        (
            &holder("a.R", "['null','R']"),
            &holder("b.R", "['null','R']"),
        ),
        (
            &format!("[{inner},{}]", holder("R", "'S'")),
            &format!("[{},'S']", holder("R", &inner)),
        ),
    ] {
        assert!(reads(first, second) && reads(second, first), "{first}");
    }
}

#[test]
fn any_branch_with_a_matching_name_can_read_a_record() {
    let reader = format!("[{},{}]", holder("a.R", "'int'"), holder("b.R", "'string'"));
    assert!(reads(&reader, &holder("a.R", "'string'")));
    assert!(reads(&reader, &holder("b.R", "'int'")));
    assert!(!reads(&reader, &holder("a.R", "'null'")));
}

#[test]
fn assumptions_of_a_failed_branch_are_discarded() {
    // `S` appears to be compatible only while `a.R` is assumed to be.
    let inner = holder("S", "['null','R']");
    let failing = record(
        "a.R",
        &format!("{{'name':'f','type':{inner}}},{{'name':'g','type':'int'}}"),
    );
    let reader = format!("[{failing},{},'a.S']", record("b.R", ""));
    let writer = holder("b.R", &inner);
    assert!(reads(&reader, &writer));
    assert!(!reads(&reader, &format!("[{writer},'b.S']")));
}

/// Returns the report on a change with every kind of problem.
fn explain(direction: Direction) -> String {
    let order = |fields| {
        let item = record("Item", fields);
        parse(&holder(
            "Order",
            &format!("['null',{{'type':'array','items':{item}}}]"),
        ))
    };
    let old = order(
        "{'name':'price','type':{'type':'map','values':'int'}},
        {'name':'code','type':['null','int']},
        {'name':'hash','type':{'type':'fixed','name':'Md5','size':16}},
        {'name':'size','type':{'type':'enum','name':'Size','symbols':['S','M']}},
        {'name':'count','type':'int'}",
    );
    let new = order(
        "{'name':'price','type':{'type':'map','values':'string'}},
        {'name':'code','type':['null','string']},
        {'name':'hash','type':{'type':'fixed','name':'a.Sha','size':20}},
        {'name':'size','type':{'type':'enum','name':'Size','symbols':['M','L']}},
        {'name':'note','type':['null','string']},
        {'name':'total','type':'int','aliases':['count','price']}",
    );
    verdict(&new, &old, direction)
        .unwrap()
        .iter()
        .map(|it| format!("{} {}\n  {}\n  {}", it.path, it.kind, it.reason, it.remedy))
        .collect::<Vec<_>>()
        .join("\n")
}

#[test]
fn remedies_apply_to_the_new_schema() {
    expect![[r#"
        Order.f[].price{} TYPE_MISMATCH
          the new type string cannot read old values of type int
          change the type back to int
        Order.f[].code MISSING_UNION_BRANCH
          the new type [null, string] cannot read old values of type int
          add int to the union
        Order.f[].hash NAME_MISMATCH
          the type was renamed from Md5 to a.Sha
          add ".Md5" to the "aliases" of a.Sha, or restore the old name
        Order.f[].hash FIXED_SIZE_MISMATCH
          the fixed size changed from 16 to 20 bytes
          change the size back to 16
        Order.f[].size MISSING_ENUM_SYMBOLS
          old data can contain S, which the new enum lacks
          add S to the symbols, or give the enum a "default" symbol
        Order.f[].note READER_FIELD_MISSING_DEFAULT_VALUE
          old data lacks the field 'note', which has no default
          give the field a default, such as "default": null, or list its former name in its "aliases"
        Order.f[].total NAME_MISMATCH
          the field matches the old field 'count', and by an alias also 'price'
          remove 'price' from the "aliases" of the field"#]].assert_eq(&explain(Direction::Backward));
    expect![[r#"
        Order.f[].price{} TYPE_MISMATCH
          the old type int cannot read new values of type string
          change the type back to int
        Order.f[].code MISSING_UNION_BRANCH
          the old type [null, int] cannot read new values of type string
          remove string from the union, or change the type back to [null, int]
        Order.f[].hash NAME_MISMATCH
          the type was renamed to a.Sha, and the old schema has no such alias
          change the name back to Md5
        Order.f[].hash FIXED_SIZE_MISMATCH
          the fixed size changed from 16 to 20 bytes
          change the size back to 16
        Order.f[].size MISSING_ENUM_SYMBOLS
          the old enum lacks L and has no default symbol
          remove L from the symbols
        Order.f[].count READER_FIELD_MISSING_DEFAULT_VALUE
          the field 'count' was removed, but has no default in the old schema
          restore the field 'count' with the type int"#]]
    .assert_eq(&explain(Direction::Forward));
}
