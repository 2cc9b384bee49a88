//! One test for each kind of bug that users have reported against other registries. The client suite
//! `registry` covers the deletion of `_schemas`.

use super::*;

fn typed(kind: &str, text: &str) -> Value {
    json!({ "schemaType": kind, "schema": text })
}

#[test]
fn equivalent_spellings_get_one_id_and_one_text() {
    for (kind, first, second) in [
        ("AVRO", r#"{"type": "string"}"#, r#""string""#),
        (
            "AVRO",
            r#"{"fields":[{"type":{"type":"fixed","name":"F","namespace":"n","size":1},"name":"f"}],"name":"n.R","type":"record"}"#,
            r#"{"type":"record","name":"R","namespace":"n","fields":[{"name":"f","type":{"type":"fixed","name":"F","size":1}}]}"#,
        ),
        (
            "JSON",
            "{\r\n  \"type\": \"string\"\r\n}",
            r#"{"type":"string"}"#,
        ),
        (
            "PROTOBUF",
            "syntax='proto3';message A{int32 a=1;}",
            "syntax = \"proto3\";\n\nmessage A {\n  int32 a = 1;\n}\n",
        ),
    ] {
        let mut it = Fixture::default();
        for (subject, text) in [("a", first), ("a", second), ("b", second), ("b", first)] {
            assert_eq!(
                it.register(subject, &typed(kind, text)),
                json!([1, 1]),
                "{text}"
            );
        }
        assert_eq!(it.call("GET /schemas/ids/1")["schema"], second);
    }
}

#[test]
fn every_response_with_a_schema_has_its_type_and_references() {
    let mut it = Fixture::default();
    it.register("b", &typed("JSON", "{}"));
    let references = json!([{"name": "b.json", "subject": "b", "version": 1}]);
    let body = with(
        typed("JSON", r#"{"$ref":"b.json"}"#),
        "references",
        references.clone(),
    );
    let registered = it.send("POST /subjects/a/versions", &body);
    for response in [
        it.send("POST /subjects/a", &body),
        it.call("GET /schemas/ids/2"),
        it.call(&format!(
            "GET /schemas/guids/{}",
            registered["guid"].as_str().unwrap()
        )),
        it.call("GET /subjects/a/versions/latest"),
        it.call("GET /schemas")[0].take(),
        registered,
    ] {
        assert_eq!(
            (&response["schemaType"], &response["references"]),
            (&json!("JSON"), &references)
        );
    }
}

#[test]
fn built_in_protobuf_imports_need_no_references() {
    let text = "syntax = 'proto3'; import 'google/protobuf/timestamp.proto'; import 'google/type/date.proto';
        import 'confluent/type/decimal.proto';
        message A { google.protobuf.Timestamp a = 1; google.type.Date b = 2; confluent.type.Decimal c = 3; }";
    assert_eq!(
        Fixture::default().register("a", &typed("PROTOBUF", text)),
        json!([1, 1])
    );
}

#[test]
fn a_deleted_schema_can_be_registered_again() {
    for deletion in ["DELETE /subjects/a", "DELETE /subjects/a/versions/1"] {
        let mut it = Fixture::default();
        it.register("a", &schema(1));
        it.call(deletion);
        assert_eq!(it.register("a", &schema(1)), json!([1, 2]));
        assert_eq!(it.call("GET /subjects/a/versions"), json!([2]));
    }
}

#[test]
fn a_new_required_json_property_is_not_backward_compatible() {
    let mut it = Fixture::default();
    let closed = |rest| {
        typed(
            "JSON",
            &format!(r#"{{"type":"object","additionalProperties":false{rest}}}"#),
        )
    };
    it.register("a", &closed(""));
    assert_eq!(
        it.register("a", &closed(r#","properties":{"b":{}},"required":["b"]"#)),
        error(409)
    );
    assert_eq!(
        it.register("a", &closed(r#","properties":{"b":{}}"#)),
        json!([2, 2])
    );
}

#[test]
fn an_unknown_route_has_an_error_code() {
    let error = Fixture::default()
        .respond("GET /associations/resources/-/orders", "")
        .unwrap_err();
    assert_eq!(error.status(), 404);
    assert_eq!(
        serde_json::from_str::<Value>(&error.body()).unwrap()["error_code"],
        404
    );
}

#[test]
fn responses_have_no_fields_beyond_those_of_confluent() {
    let mut it = Fixture::default();
    it.register("a", &schema(1));
    for (line, expected) in [
        ("GET /schemas/ids/1", "guid schema"),
        (
            "GET /subjects/a/versions/1",
            "guid id schema subject version",
        ),
        ("POST /compatibility/subjects/a/versions/1", "is_compatible"),
        ("GET /config", "compatibilityLevel"),
    ] {
        let response = it.send(line, &schema(1));
        assert!(
            response.as_object().unwrap().keys().eq(expected.split(' ')),
            "{response}"
        );
    }
}
