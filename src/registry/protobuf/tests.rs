//! Tests of parsing, printing and imports, and the helpers of the other Protobuf tests.

mod bad_input;
mod verdicts;

use expect_test::expect;

use super::*;

const PARCEL: &str = r#"
syntax = "proto3"; /* A comment with /* in it. */ package post;
import "google/type/money.proto"; import public "confluent/meta.proto";
option java_package = "org.post"; option go_package = "post/v1";
enum Size { SMALL = 0; LARGE = 2 [deprecated = true]; UNKNOWN = -1; reserved 5 to max; }
message Parcel {
  message Stop { Size size = 1; }
  map<string, Stop> stops = 4;
  message Seal {}
  oneof payer { string sender = 6; google.type.Money due = 5; }
  optional string note = 2 [json_name = "memo", (confluent.field_meta).tags = ["é", "b"]];
  reserved 9 to 11, 7; reserved "weight";
}
service Depot { rpc Track(Parcel) returns (stream Parcel.Stop) { option deprecated = true; } }
"#;

const METER: &str = r#"
import "google/protobuf/descriptor.proto";
message Bounds { optional float low = 1; repeated sint64 steps = 2; optional Bounds next = 3;
  map<string, fixed32> units = 4; extensions 10 to 20;
  extensions 30 [verification = UNVERIFIED]; }
extend google.protobuf.FieldOptions { optional Bounds bounds = 5001; repeated double at = 5000; }
extend Bounds { optional group Extra = 11 { optional bool on = 1; } optional bytes salt = 10; }
message Meter {
  enum Mode { option allow_alias = true; ON = 2; OFF = 1; IDLE = 1; }
  required double value = 3 [default = 1e300, (at) = -inf, (at) = 0x10, (bounds).next.low = 1e-9];
  optional bytes key = 1 [default = "\001a\xff\"", (bounds) = { steps: [-1] steps: 3
    units < key: "z" value: 0 > units { key: "a" "b" value: 1 } [salt]: "\0" }];
  optional Mode mode = 2 [default = OFF];
  repeated group Sample = 4 { repeated int32 at = 1 [packed = true]; }
  oneof source { group Probe = 5 {} string name = 6 [default = "it's\n"]; }
}
"#;

fn parse_with(text: &str, imports: &[(&str, &str)]) -> Result<ProtobufSchema, SchemaError> {
    let dependencies: Vec<_> = imports
        .iter()
        .map(|&(name, text)| Dependency { name, text })
        .collect();
    ProtobufSchema::parse(text, &dependencies, Validation::New, &Budget::default())
}

fn parse(text: &str) -> ProtobufSchema {
    parse_with(text, &[]).unwrap_or_else(|error| panic!("{error} in\n{text}"))
}

fn serialized(schema: &ProtobufSchema) -> String {
    schema.formatted("serialized").unwrap().unwrap()
}

/// Returns the canonical, normalized and serialized forms.
fn forms(schema: &ProtobufSchema) -> [String; 3] {
    [
        schema.canonical().unwrap(),
        schema.normalized().unwrap(),
        serialized(schema),
    ]
}

#[test]
fn canonical_text_keeps_everything_but_comments() {
    expect![[r#"
        syntax = "proto3";
        package post;

        import "google/type/money.proto";
        import public "confluent/meta.proto";

        option java_package = "org.post";
        option go_package = "post/v1";

        message Parcel {
          reserved 9 to 11;
          reserved 7;
          reserved "weight";

          message Stop {
            Size size = 1;
          }
          map<string, Stop> stops = 4;
          optional string note = 2 [
            (confluent.field_meta).tags = [
              "é",
              "b"
            ],
            json_name = "memo"
          ];

          oneof payer {
            string sender = 6;
            google.type.Money due = 5;
          }

          message Seal {}
        }
        enum Size {
          reserved 5 to max;
          SMALL = 0;
          LARGE = 2 [deprecated = true];
          UNKNOWN = -1;
        }

        service Depot {
          rpc Track (Parcel) returns (stream Parcel.Stop) {
            option deprecated = true;
          };
        }
    "#]]
    .assert_eq(&parse(PARCEL).canonical().unwrap().replace("\n  \n", "\n\n"));
}

#[test]
fn normalized_text_is_sorted_and_qualified() {
    expect![[r#"
        syntax = "proto2";

        import "google/protobuf/descriptor.proto";

        message Bounds {
          optional float low = 1;
          repeated sint64 steps = 2;
          optional .Bounds next = 3;
          map<string, fixed32> units = 4;

          extensions 10 to 20;
          extensions 30 [verification = UNVERIFIED];
        }

        extend .google.protobuf.FieldOptions {
          repeated double at = 5000;
          optional .Bounds bounds = 5001;
        }
        extend .Bounds {
          optional bytes salt = 10;
          optional group Extra = 11 {
            optional bool on = 1;
          }
        }

        message Meter {
          optional bytes key = 1 [
            (bounds) = {
              [salt]: "\000",
              steps: [
                -1,
                3
              ],
              units: [
                {
                  key: "ab",
                  value: 1
                },
                {
                  key: "z",
                  value: 0
                }
              ]
            },
            default = "\001a\377\""
          ];
          optional .Meter.Mode mode = 2 [default = OFF];
          required double value = 3 [
            (at) = -inf,
            (at) = 16,
            (bounds) = {
              next: {
                low: 1e-9
              }
            },
            default = 1e300
          ];
          repeated group Sample = 4 {
            repeated int32 at = 1 [packed = true];
          }

          oneof source {
            group Probe = 5 {}
            string name = 6 [default = "it\'s\n"];
          }

          enum Mode {
            option allow_alias = true;
            ON = 2;
            IDLE = 1;
            OFF = 1;
          }
        }
    "#]]
    .assert_eq(&parse(METER).normalized().unwrap());
}

#[test]
fn white_space_and_comments_do_not_change_the_canonical_text() {
    let spaced = PARCEL.replace(';', " ; // A comment.\r\n\t");
    assert_eq!(parse(&spaced).canonical(), parse(PARCEL).canonical());
}

#[test]
fn every_form_of_a_file_has_the_same_normalized_text() {
    for schema in [PARCEL, METER].map(parse) {
        for form in forms(&schema) {
            assert_eq!(parse(&form).normalized(), schema.normalized());
        }
    }
}

#[test]
fn every_form_keeps_the_indexes_of_nested_messages() {
    for form in forms(&parse(PARCEL))
        .iter()
        .flat_map(|form| forms(&parse(form)))
    {
        let parcel = parse(&form).file().messages().next().unwrap();
        let nested: Vec<_> = parcel
            .child_messages()
            .map(|child| child.name().to_owned())
            .collect();
        assert_eq!(nested, ["Stop", "StopsEntry", "Seal"]);
    }
}

#[test]
fn undeclared_options_stay_in_the_text() {
    let schema = parse(
        "message A { option (owner).team = 'x'; option (confluent.message_meta).doc = 'y'; }",
    );
    assert!(
        schema
            .normalized()
            .unwrap()
            .contains("(owner).team = \"x\"")
    );
    let from_descriptor = parse(&serialized(&schema)).canonical().unwrap();
    assert!(from_descriptor.contains("doc: \"y\"") && !from_descriptor.contains("owner"));
    assert_eq!(schema.formatted("resolved"), Ok(None));
}

#[test]
fn built_in_imports_need_no_references() {
    let others = [
        "google/protobuf/api",
        "google/protobuf/struct",
        "confluent/meta",
        "confluent/type/decimal",
        "confluent/types/decimal",
        "confluent/type/variant",
    ];
    let imports: String = builtin::GOOGLE_TYPES
        .iter()
        .map(|(name, _)| format!("google/type/{name}"))
        .chain(others.map(String::from))
        .map(|path| format!("import '{path}.proto';"))
        .collect();
    parse(&(imports + "message A { optional confluent.type.Decimal a = 1; }"));
}

#[test]
fn types_are_visible_only_through_public_imports() {
    let text = "import 'c'; message A { optional post.Parcel parcel = 1; }";
    let parcel = serialized(&parse(PARCEL));
    let through = |middle| {
        parse_with(
            text,
            &[("a", &parcel), ("b", middle), ("c", "import public 'b';")],
        )
    };
    assert!(through("import public 'a';").is_ok());
    assert!(through("import 'a';").is_err());
}

#[test]
fn stored_schemas_need_only_a_valid_structure() {
    for text in [
        "syntax = 'proto3'; enum E { A = 1; }",
        "enum E { A = 1; B = 1; }",
        "message A { reserved 1; optional bool a = 1; }",
    ] {
        assert!(parse_with(text, &[]).is_err());
        ProtobufSchema::parse(text, &[], Validation::Stored, &Budget::default()).unwrap();
    }
}

#[test]
fn similar_field_names_are_accepted() {
    parse("syntax = 'proto3'; message A { bool user_id = 1; bool userid = 2; }");
}

#[test]
fn an_edition_survives_printing_and_its_descriptor() {
    let text = r#"edition = "2023"; package post; option features.enum_type = CLOSED;
        message Parcel { reserved old, older; reserved 9 to max; .post.Parcel next = 1
          [features.message_encoding = DELIMITED]; int32 grams = 2 [default = 5]; map<string, int32> stops = 3;
          oneof payer { string sender = 4; } extensions 5 to 8; extend Parcel { bool late = 5; } }"#;
    let schema = parse_with(text, &[]).unwrap();
    let printed = schema.canonical().unwrap();
    expect![[r#"
        edition = "2023";
        package post;

        option features.enum_type = CLOSED;

        message Parcel {
          reserved 9 to max;
          reserved old;
          reserved older;

          .post.Parcel next = 1 [features.message_encoding = DELIMITED];
          int32 grams = 2 [default = 5];
          map<string, int32> stops = 3;

          oneof payer {
            string sender = 4;
          }

          extensions 5 to 8;

          extend Parcel {
            bool late = 5;
          }
        }
    "#]]
    .assert_eq(&printed);
    let descriptor = schema.formatted("serialized").unwrap().unwrap();
    for other in [printed, descriptor] {
        assert_eq!(
            parse_with(&other, &[]).unwrap().normalized(),
            schema.normalized()
        );
    }
    for (right, wrong) in [
        ("2023", "2022"),
        ("DELIMITED", "DELIMTED"),
        ("int32 grams", "optional int32 grams"),
    ] {
        parse_with(&text.replace(right, wrong), &[]).unwrap_err();
    }
}

/// The bytes are the options that protoc writes for the file.
#[test]
fn the_features_of_a_descriptor_have_the_numbers_of_protoc() {
    let text = "edition = '2024'; import 'google/protobuf/go_features.proto';
        option features = { utf8_validation: NONE, [pb.go]: { api_level: API_OPAQUE } };
        option features.enforce_naming_style = STYLE_LEGACY;";
    let schema = parse_with(text, &[]).unwrap();
    let descriptor = schema.formatted("serialized").unwrap().unwrap();
    let bytes = STANDARD.decode(&descriptor).unwrap();
    let features = b"\x92\x03\x07\x20\x03\xd2\x3e\x02\x10\x03";
    assert!(bytes.windows(features.len()).any(|it| it == features));
    assert_eq!(
        parse_with(&descriptor, &[]).unwrap().normalized(),
        schema.normalized()
    );
}

#[test]
fn a_carriage_return_ends_a_comment() {
    let schema = parse_with("syntax = 'proto3';\r// A letter.\rmessage Letter {}\r", &[]).unwrap();
    assert_eq!(schema.file().messages().len(), 1);
}
