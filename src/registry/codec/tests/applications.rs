//! Tests the records that applications write, and the input that their deserializers would reject.

use super::*;

fn logical(kind: &str, name: &str) -> Codec {
    codec(
        Avro,
        &format!(r#"{{"type":"{kind}","logicalType":"{name}"}}"#),
    )
}

fn round_trip(codec: &Codec, json: &str) -> String {
    codec.decode(None, &encode(codec, json).unwrap()).unwrap()
}

#[test]
fn times_are_text_in_both_directions() {
    #[rustfmt::skip]
    let cases = [
        ("long", "local-timestamp-millis", "1767323040000", "2026-01-02T03:04:00.000", "2026-01-02 03:04"),
        ("long", "local-timestamp-micros", "-1", "1969-12-31T23:59:59.999999", "1969-12-31T23:59:59.999999"),
        ("long", "timestamp-nanos", "1", "1970-01-01T00:00:00.000000001Z", "1970-01-01T01:00:00.000000001+01:00"),
        ("int", "time-millis", "34200000", "09:30:00.000", "09:30"),
        ("long", "time-micros", "1", "00:00:00.000001", "00:00:00.000001"),
    ];
    for (kind, name, number, shown, typed) in cases {
        let codec = logical(kind, name);
        for input in [
            number.to_owned(),
            format!("\"{shown}\""),
            format!("\"{typed}\""),
        ] {
            assert_eq!(round_trip(&codec, &input), format!("\"{shown}\""));
        }
    }
}

#[test]
fn a_value_outside_its_logical_type_is_rejected() {
    for (kind, name, json) in [
        ("int", "date", r#""01-02-26""#),
        ("int", "date", r#""2026-1-2""#),
        ("long", "timestamp-millis", r#""26-01-02""#),
        ("long", "timestamp-millis", "1767323040000000"),
        (
            "long",
            "local-timestamp-millis",
            r#""2026-01-02T03:04:00Z""#,
        ),
        ("int", "time-millis", "86400000"),
        ("int", "time-millis", r#""23:59:60""#),
        ("string", "uuid", r#""test-1""#),
        (
            "string",
            "uuid",
            r#""+0000000-0000-0000-0000-000000000000""#,
        ),
    ] {
        encode(&logical(kind, name), json).expect_err(json);
    }
    let uuid = r#""123e4567-e89b-12d3-a456-426614174000""#;
    let fixed = codec(
        Avro,
        r#"{"type":"fixed","name":"U","size":16,"logicalType":"uuid"}"#,
    );
    for codec in [logical("string", "uuid"), fixed] {
        assert_eq!(round_trip(&codec, uuid), uuid);
    }
}

#[test]
fn a_json_schema_without_a_draft_is_checked_with_both_defaults() {
    let tuple = codec(
        Json,
        r#"{"prefixItems":[{"type":"integer"}],"items":false}"#,
    );
    assert_eq!(round_trip(&tuple, "[1]"), "[1]");
    encode(&tuple, r#"["a"]"#).unwrap_err();
    let siblings = r##"{"$ref":"#/$defs/a","maximum":1,"$defs":{"a":{}}}"##;
    encode(&codec(Json, siblings), "2").unwrap_err();
    assert_eq!(codec(Json, siblings).decode(None, b"2").unwrap(), "2");
    let ecma = codec(Json, r#"{"pattern":"^[^[\\]]+$"}"#);
    encode(&ecma, r#""a""#).unwrap();
    encode(&ecma, r#""a[""#).unwrap_err();
}

#[test]
fn a_format_restricts_only_new_records() {
    let either = codec(
        Json,
        r#"{"oneOf":[{"format":"date"},{"format":"date-time"},{"format":"uuid"}]}"#,
    );
    for json in [r#""2026-01-31""#, r#""2026-01-31T09:30:00+01:00""#] {
        assert_eq!(round_trip(&either, json), json);
    }
    for json in [r#""01-02-26""#, r#""2026-01-31 09:30:00Z""#, r#""test-1""#] {
        encode(&either, json).expect_err(json);
        assert_eq!(either.decode(None, json.as_bytes()).unwrap(), json);
    }
}

const LETTER: &str = r#"syntax = "proto3"; import "confluent/type/decimal.proto";
    message Letter { string to = 1; int32 pages = 2; repeated Stamp stamps = 3; }
    message Stamp { int64 cents = 1; confluent.type.Decimal grams = 2; }"#;

#[test]
fn a_record_without_indexes_is_the_first_message() {
    let codec = codec(Protobuf, LETTER);
    let decoded = codec.decode(None, b"\x0a\x06Milena\x10\x03").unwrap();
    assert_eq!(decoded, r#"{"to":"Milena","pages":3,"stamps":[]}"#);
    codec.decode(None, b"\x20\x01").unwrap_err();
}

#[test]
fn a_protobuf_error_names_the_field() {
    for (json, expected) in [
        (r#"{"stamps":[{},{"cents":"1,50"}]}"#, "stamps[1].cents: "),
        (r#"{"stamps":[{"cents":1.5}]}"#, "stamps[0].cents: "),
        (r#"{"stamps":[{"grams":"a"}]}"#, "stamps[0].grams: "),
        (r#"{"to":1}"#, "to: "),
    ] {
        let error = encode(&codec(Protobuf, LETTER), json)
            .unwrap_err()
            .to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn confluents_decimal_is_a_number_with_its_scale() {
    let codec = codec(Protobuf, LETTER);
    let letter =
        |grams: &str| format!(r#"{{"to":"","pages":0,"stamps":[{{"cents":0,"grams":{grams}}}]}}"#);
    for number in [
        "12.50",
        "-0.001",
        "0",
        "12e3",
        "123456789012345678901234567890.5",
    ] {
        assert_eq!(round_trip(&codec, &letter(number)), letter(number));
    }
    assert_eq!(
        round_trip(&codec, &letter(r#"{"value":"BOI=","scale":2}"#)),
        letter("12.50")
    );
}

#[test]
fn a_message_after_a_map_field_is_never_silently_taken_for_another() {
    let codec = codec(
        Protobuf,
        r#"syntax = "proto3"; message Order { map<string, string> labels = 1;
        message Paid { int64 paid = 1; } message Refunded { int64 refunded = 1; string reason = 2; } }"#,
    );
    let ambiguous =
        r#"{"refunded":500,"reason":"","@ambiguousType":["Order.Refunded","Order.Paid"]}"#;
    for (bytes, expected) in [
        (&b"\x04\x00\x02\x08\xf4\x03"[..], ambiguous),
        (b"\x04\x00\x02\x12\x01a", r#"{"refunded":0,"reason":"a"}"#),
        (b"\x04\x00\x00\x08\x01", r#"{"paid":1}"#),
        (b"\x04\x00\x04\x08\x01", r#"{"refunded":1,"reason":""}"#),
    ] {
        assert_eq!(codec.decode(None, bytes).unwrap(), expected);
    }
    let mut bytes = Vec::new();
    codec
        .encode(b"{}", Some("Order.Refunded"), &mut bytes)
        .unwrap();
    assert_eq!(bytes, [4, 0, 2]);
    assert!(codec.ambiguity(Some("Order.Refunded")).is_some());
    assert_eq!(codec.ambiguity(None), None);
}

#[test]
fn the_features_of_an_edition_determine_its_records() {
    let codec = codec(
        Protobuf,
        r#"edition = "2023"; option features.message_encoding = DELIMITED;
        message A { int32 explicit = 1; int32 implicit = 2 [features.field_presence = IMPLICIT];
          int32 id = 3 [features = { field_presence: LEGACY_REQUIRED }]; B b = 4; map<int32, B> all = 5; }
        message B {}"#,
    );
    assert_eq!(
        round_trip(&codec, r#"{"id":1}"#),
        r#"{"implicit":0,"id":1,"all":{}}"#
    );
    let bytes = encode(&codec, r#"{"explicit":0,"id":1,"b":{},"all":{"1":{}}}"#).unwrap();
    assert_eq!(bytes[..8], [0, 8, 0, 24, 1, 35, 36, 42]);
    encode(&codec, "{}").unwrap_err();
}
