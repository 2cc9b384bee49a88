//! Tests the conversions. The client suite `registry` compares them with real serializers.

mod applications;

use proptest::prelude::*;
use prost_reflect::prost::encoding::bytes::encode as encode_field;

use super::*;
use crate::parser_checks::{self, definition};
use crate::schema::SchemaType::{self, Avro, Json, Protobuf};

const SEEDS: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../tests/fixtures/parsers/schemas"
);

fn codec(kind: SchemaType, text: &str) -> Codec {
    Codec::new(&definition(kind, text), &[]).unwrap()
}

/// Returns the schema and the record of a seed input.
fn example(kind: SchemaType, name: &str) -> (Codec, String) {
    let text = std::fs::read_to_string(format!("{SEEDS}/{name}")).unwrap();
    let (schema, record) = text.trim().split_once('\n').unwrap();
    (codec(kind, schema), record.to_owned())
}

fn encode(codec: &Codec, json: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    codec
        .encode(json.as_bytes(), None, &mut bytes)
        .map(|()| bytes)
}

#[test]
fn a_record_survives_the_round_trip_and_a_wrong_one_gets_the_path_and_the_reason() {
    #[rustfmt::skip]
    let cases: [(_, _, &[_]); 4] = [
        (Avro, "avro", &[
            (r#""id""#, r#""Id""#, "Id: the schema has no such field, but id, note"),
            (r#""state":"PAID","#, "", "state: the field is missing"),
            ("PAID", "paid", r#"state: "paid" is not one of NEW, PAID"#),
            ("12.50", "12.505", "total: expected a decimal of at most 9 digits, 2"),
            ("999Z", "9991Z", "at: expected an integer, or text such as"),
            ("1.5", "1e999", "weights[0]: expected double"),
            (":null", r#":{"id":1.5}"#, "next.id: expected long, but found 1.5"),
        ]),
        (Protobuf, "protobuf", &[("zero", "one", "message shop.Order: unrecognized field name 'one'")]),
        (Protobuf, "proto2", &[(r#""a":0,"#, "", "a: the required field is missing")]),
        (Json, "json", &[
            (r#""id":1.0"#, r#""id":9007199254740993"#, r#"id: 9007199254740993 violates "maximum""#),
            (r#""id":1.0,"#, "", "id: the required property is missing"),
            (r#""b""#, r#""B""#, r#"tags[1]: "B" violates "pattern""#),
            (r#""b""#, r#""a""#, r#"tags: ["a","a"] violates "uniqueItems""#),
            ("12.50", "12.505", "total: "),
            (r#""state":1.0,"#, "", "x-a: the schema does not allow it"),
        ]),
    ];
    for (kind, name, faults) in cases {
        let (codec, record) = example(kind, name);
        let bytes = encode(&codec, &record).unwrap();
        assert_eq!(codec.decode(None, &bytes).unwrap(), record);
        codec.decode(None, &bytes[..bytes.len() - 1]).unwrap_err();
        codec
            .decode(None, &[&bytes[..], &[0]].concat())
            .unwrap_err();
        for (right, wrong, expected) in faults {
            let error = encode(&codec, &record.replace(right, wrong))
                .unwrap_err()
                .to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}

#[test]
fn avro_values_have_the_bytes_of_the_serializers() {
    let decimal = r#"{"type":"bytes","logicalType":"decimal","precision":4,"scale":1}"#;
    let fixed = r#"{"type":"fixed","name":"F","size":2,"logicalType":"decimal","precision":4}"#;
    let defaults =
        r#"{"type":"record","name":"R","fields":[{"name":"a","type":"int","default":-2}]}"#;
    for (schema, json, bytes) in [
        (r#""string""#, "12", &b"\x0412"[..]),
        (r#"["null","int"]"#, r#"{"int":64}"#, &[2, 0x80, 1]),
        (r#"["string","int"]"#, "1", &[2, 2]),
        (r#"["double","long"]"#, "1", &[2, 2]),
        (
            r#"["float","double"]"#,
            "2",
            &[2, 0, 0, 0, 0, 0, 0, 0, 0x40],
        ),
        (r#""bytes""#, r#""abc""#, b"abc"),
        (r#"["bytes"]"#, r#""abc""#, b"\0\x06abc"),
        (defaults, "{}", &[3]),
        (decimal, "-0.00", &[0]),
        (decimal, "12.8", &[0, 0x80]),
        (decimal, r#""-1.28e1""#, &[0x80]),
        (fixed, "-1", &[0xff, 0xff]),
        (fixed, "1e3", &[3, 0xe8]),
    ] {
        assert_eq!(encode(&codec(Avro, schema), json).unwrap(), bytes, "{json}");
    }
    let blocks = codec(Avro, r#"{"type":"array","items":"int"}"#).decode(None, &[1, 2, 2, 2, 4, 0]);
    assert_eq!(blocks.unwrap(), "[1,2]");
}

#[test]
fn protobuf_messages_are_selected_by_indexes_and_merged() {
    let codec = codec(
        Protobuf,
        "syntax = 'proto3'; message A {} message B { message C { C c = 1; oneof o { int32 x = 2; int32 y = 3; } } }",
    );
    let mut bytes = Vec::new();
    codec
        .encode(br#"{"x":1}"#, Some("B.C"), &mut bytes)
        .unwrap();
    assert_eq!(bytes, [4, 2, 0, 0x10, 1]);
    let payload = [0x0a, 2, 0x18, 1, 0x0a, 2, 0x20, 9, 0x18, 1, 0x10, 2];
    assert_eq!(
        codec.decode(Some(&bytes[..3]), &payload).unwrap(),
        r#"{"c":{"y":1,"@unknownFields":[4]},"x":2}"#
    );
    codec.decode(None, &[2, 4]).unwrap_err();
}

#[test]
fn endless_and_deep_records_reach_a_limit() {
    let field = |number, bytes: &[u8]| {
        let mut out = Vec::new();
        encode_field(number, &bytes.to_vec(), &mut out);
        out
    };
    let (order, _) = example(Protobuf, "protobuf");
    let any = (0..500).fold(Vec::new(), |inner, _| {
        [field(1, b"/google.protobuf.Any"), field(2, &inner)].concat()
    });
    let endless = codec(
        Avro,
        r#"{"type":"record","name":"R","fields":[{"name":"r","type":["R"],"default":{}}]}"#,
    );
    let doubling = codec(Json, r##"{"items":{"allOf":[{"$ref":"#"},{"$ref":"#"}]}}"##);
    for error in [
        codec(Avro, r#"{"type":"array","items":"null"}"#)
            .decode(None, b"\xfe\xff\xff\xff\xff\x01")
            .err(),
        codec(Avro, r#"{"type":"array","items":"null"}"#)
            .decode_typed(None, b"\xfe\xff\xff\xff\xff\x01", &mut Tape::default())
            .err(),
        endless.decode(None, &[0; 500]).err(),
        endless
            .decode_typed(None, &[0; 500], &mut Tape::default())
            .err(),
        encode(&endless, "{}").err(),
        order.decode(Some(&[0]), &field(10, &any)).err(),
        order
            .decode(
                Some(&[0]),
                &(0..500).fold(Vec::new(), |it, _| field(11, &it)),
            )
            .err(),
        order.decode(Some(&[0]), &[8, 1].repeat(400_000)).err(),
        encode(&codec(Json, r##"{"anyOf":[{"$ref":"#"},{}]}"##), "1").err(),
        encode(&doubling, &("[".repeat(30) + &"]".repeat(30))).err(),
    ] {
        assert!(matches!(error, Some(PayloadError::Limit(_))), "{error:?}");
    }
}

#[test]
fn mutations_of_the_fuzzers_seeds_keep_its_properties() {
    for file in std::fs::read_dir(SEEDS).unwrap() {
        let seed = std::fs::read(file.unwrap().path()).unwrap();
        parser_checks::schemas(&seed);
        proptest!(ProptestConfig::with_cases(40), |(to in 0..seed.len(), from in 0..seed.len(), noise in 0..60_usize)| {
            let mut input = [&seed[..], &vec![0; noise], &[seed[from]]].concat();
            input[to] = seed[from];
            parser_checks::schemas(&input);
        });
    }
}

#[test]
fn a_dynamic_reference_resolves_to_the_outermost_schema_with_its_anchor() {
    for (draft, anchor, reference) in [
        (
            "2019-09",
            r#""$recursiveAnchor":true"#,
            r##""$recursiveRef":"#""##,
        ),
        (
            "2020-12",
            r#""$dynamicAnchor":"a""#,
            r##""$dynamicRef":"#a""##,
        ),
    ] {
        let list = format!(r#"{{"$id":"list",{anchor},"items":{{{reference}}}}}"#);
        let dialect = format!(r#""$schema":"https://json-schema.org/draft/{draft}/schema""#);
        let codec = codec(
            Json,
            &format!(r#"{{{dialect},{anchor},"maxItems":1,"allOf":[{list}]}}"#),
        );
        encode(&codec, "[[1]]").unwrap();
        encode(&codec, "[[1,2]]").unwrap_err();
    }
}

#[test]
fn protobuf_numbers_and_well_known_types_keep_their_values() {
    let imports = ["struct", "wrappers", "timestamp"]
        .map(|it| format!("import 'google/protobuf/{it}.proto';"))
        .concat();
    let fields =
        "Struct s = 1; DoubleValue d = 2; FloatValue f = 3; Int64Value i = 4; Timestamp t = 5;";
    let codec = codec(
        Protobuf,
        &format!("syntax = 'proto3'; package google.protobuf; {imports} message M {{ {fields} }}"),
    );
    for json in [
        r#"{"d":95.19673727056211,"f":0.1,"i":-9007199254740993}"#,
        r#"{"s":{},"d":0.0}"#,
        &format!(
            r#"{{"s":{{"a":[null,true,1.5,"{}"]}}}}"#,
            "x".repeat(200_000)
        ),
    ] {
        assert!(
            codec.decode(None, &encode(&codec, json).unwrap()).unwrap() == json,
            "{json:.80}"
        );
    }
    let late = codec.decode(None, b"\0\x2a\x08\x08\x80\x80\x80\x80\x80\x80\x01");
    assert_eq!(
        late.unwrap(),
        r#"{"t":{"seconds":4398046511104,"nanos":0}}"#
    );
}

#[test]
fn protobuf_floats_are_rounded_once() {
    let codec = codec(
        Protobuf,
        "syntax = 'proto3'; import 'google/protobuf/any.proto'; import 'google/protobuf/wrappers.proto';
        message M { repeated float f = 1; map<string, google.protobuf.FloatValue> m = 2;
            double d = 3; google.protobuf.Any a = 4; }
        message N { float f = 1; }",
    );
    let record = r#"{"f":[X],"m":{"k":X},"d":X,"a":{"@type":"type.googleapis.com/N","f":X}}"#;
    for number in ["3.4028235e38", "-3.4028235e38", "7.038531e-26"] {
        let json = record.replace('X', number);
        let bytes = encode(&codec, &json).unwrap();
        assert_eq!(codec.decode(None, &bytes).unwrap(), json);
    }
    encode(&codec, r#"{"f":[3.5e38]}"#).unwrap_err();
    let nested =
        r#"{"a":{"@type":"x/google.protobuf.Any","value":{"@type":"x/N","f":3.4028235e38}}}"#;
    encode(&codec, nested).unwrap();
}

#[test]
fn protobuf_integers_just_out_of_range_are_rejected() {
    let schema = "syntax = 'proto2'; message M { optional int64 i = 1; optional uint64 u = 2;
        optional int32 s = 3; extensions 9; } extend M { optional int64 x = 9; }";
    let codec = codec(Protobuf, schema);
    for (json, is_valid) in [
        (r#"{"i":-9223372036854775808}"#, true),
        (r#"{"i":-9223372036854775809}"#, false),
        (r#"{"i":9223372036854775808.0}"#, false),
        (r#"{"u":18446744073709551615}"#, true),
        (r#"{"u":18446744073709551616}"#, false),
        (r#"{"i":-9223372036854775809.0}"#, false),
        (r#"{"u":1e19}"#, true),
        (r#"{"u":1.5}"#, false),
        (r#"{"s":1e-400}"#, false),
        (r#"{"[x]":1e18}"#, true),
        (r#"{"[x]":9223372036854775808.0}"#, false),
        (r#"{"i":9007199254740993.5}"#, false),
        (r#"{"i":-9.223372036854775809e18}"#, false),
        (r#"{"i":1e99999999999999999999}"#, false),
    ] {
        assert_eq!(encode(&codec, json).is_ok(), is_valid, "{json}");
    }
    let encoded = |number| encode(&codec, &format!(r#"{{"i":{number}}}"#)).unwrap();
    for (number, plain) in [
        ("9.007199254740993e15", "9007199254740993"),
        ("-1200E-2", "-12"),
        ("0.050e+3", "50"),
        ("-0.0", "0"),
    ] {
        assert_eq!(encoded(number), encoded(plain), "{number}");
    }
}

#[test]
fn an_unchecked_pattern_rejects_no_record() {
    for schema in [
        r#"{"not":P}"#,
        r#"{"oneOf":[P,{}]}"#,
        r#"{"if":P,"then":false}"#,
    ] {
        let with = |pattern| {
            codec(
                Json,
                &schema.replace('P', &format!(r#"{{"pattern":"{pattern}"}}"#)),
            )
        };
        encode(&with("^(?=x)"), r#""b""#).unwrap();
        encode(&with("^b"), r#""b""#).unwrap_err();
    }
}

#[test]
fn large_patterns_stay_compiled_and_count_as_memory() {
    let patterns =
        Vec::from_iter((250..270).map(|it| format!(r#"{{"pattern":"^[^<>]{{1,{it}}}$"}}"#)));
    let codec = codec(Json, &format!(r#"{{"allOf":[{}]}}"#, patterns.join(",")));
    let before = codec.bytes();
    encode(&codec, r#""a""#).unwrap();
    assert_eq!(codec.bytes() - before, 20 * ((512 + 24) << 10));
}
