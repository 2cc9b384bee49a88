//! Tests the requests that real clients send, and the schemas that other registries accept.

use super::*;

const LETTER: &str = r#"syntax = "proto3"; package post;
    message Letter { Stamp stamp = 2; map<string, int32> pages = 1; } message Stamp {}"#;

fn protobuf(text: &str) -> Value {
    json!({ "schemaType": "PROTOBUF", "schema": text })
}

/// Registers `text`, and returns a request with its descriptor.
fn descriptor(it: &mut Fixture, subject: &str, text: &str) -> Value {
    let id = it.register(subject, &protobuf(text))[0].clone();
    let found = it.call(&format!("GET /schemas/ids/{id}?format=serialized"));
    protobuf(found["schema"].as_str().unwrap())
}

#[test]
fn a_descriptor_finds_its_file_and_is_answered_with_a_descriptor() {
    let mut it = Fixture::default();
    let body = descriptor(&mut it, "file", LETTER);
    let found = it.send("POST /subjects/file", &body);
    assert_eq!(
        (&found["id"], &found["schema"]),
        (&json!(1), &body["schema"])
    );
    for _ in 0..2 {
        let registered = it.send("POST /subjects/new/versions", &body);
        assert_eq!(registered["schema"], body["schema"]);
    }
    let stored = it.call("GET /subjects/new/versions/1")["schema"].to_string();
    assert!(stored.contains("message Letter"), "{stored}");
    let other = descriptor(&mut it, "other", &LETTER.replace("stamp = 2", "stamp = 3"));
    assert_eq!(it.send("POST /subjects/file", &other), error(40403));
    let ambiguous = descriptor(
        &mut it,
        "nested",
        "message A { map<int32, bool> a = 1; message B {} }",
    );
    assert_eq!(it.send("POST /subjects/nested", &ambiguous), error(40403));
    assert_eq!(
        it.send("POST /subjects/nested?normalize=true", &ambiguous)["version"],
        1
    );
}

#[test]
fn an_empty_member_of_a_contract_equals_an_absent_one() {
    let mut it = Fixture::default();
    let body = |metadata, rule| {
        let rules = json!({ "migrationRules": [rule], "domainRules": [] });
        with(with(schema(1), "metadata", metadata), "ruleSet", rules)
    };
    let stored = body(
        json!({"properties": {"owner": "shop"}, "tags": {"a": ["x", "y"]}}),
        json!({"name": "up"}),
    );
    assert_eq!(it.register("s", &stored), json!([1, 1]));
    let guid = it.call("GET /schemas/ids/1")["guid"].clone();
    let metadata =
        json!({"properties": {"owner": "shop"}, "tags": {"a": ["y", "x"]}, "sensitive": []});
    let respelled = body(
        metadata.clone(),
        json!({"name": "up", "doc": "", "tags": [], "params": {}, "disabled": false}),
    );
    assert_eq!(it.send("POST /subjects/s", &respelled)["guid"], guid);
    assert_eq!(it.register("s", &respelled), json!([1, 1]));
    for other in [
        body(metadata, json!({"name": "up", "disabled": true})),
        body(json!({}), json!({"name": "up"})),
    ] {
        assert_eq!(it.send("POST /subjects/s", &other), error(40403));
    }
}

#[test]
fn each_stored_spelling_of_a_contract_keeps_its_id() {
    let mut it = Fixture::default();
    let bodies = [json!({}), json!({"sensitive": []})].map(|it| with(schema(1), "metadata", it));
    it.send("PUT /mode", &json!({"mode": "IMPORT"}));
    for (id, body) in (1..).zip(&bodies) {
        it.register("s", &with(body.clone(), "id", json!(id)));
    }
    assert_eq!(
        bodies.map(|body| it.register("s", &body)),
        [json!([1, 1]), json!([2, 2])]
    );
}

#[test]
fn a_mistyped_default_is_rejected_only_on_request() {
    let mut it = Fixture::default();
    let loose = record(
        "R",
        json!([{"name": "name", "type": "string", "default": null}]),
    );
    assert_eq!(it.register("a", &loose), json!([1, 1]));
    it.send("PUT /config/b", &json!({"validateNewSchemas": true}));
    assert_eq!(it.register("b", &loose), error(42201));
    assert_eq!(
        it.send("POST /compatibility/subjects/b/versions", &loose),
        error(42201)
    );
}

#[test]
fn a_setting_without_an_effect_is_rejected() {
    let mut it = Fixture::default();
    let body = |name: &str, value: Value| json!({ "compatibility": "FULL", name: value });
    assert_eq!(
        it.send("PUT /config", &body("aliasForDeks", json!("a"))),
        error(42203)
    );
    assert_eq!(it.call("GET /config")["compatibilityLevel"], "BACKWARD");
    it.send("PUT /config", &body("defaultMetadata", json!({})));
    assert_eq!(
        it.call("GET /config"),
        json!({"compatibilityLevel": "FULL"})
    );
}

#[test]
fn an_unqualified_subject_is_found_in_another_context() {
    let mut it = Fixture::default();
    it.register(":.a:s", &schema(1));
    it.register(":.b:s", &schema(2));
    assert_eq!(it.call("GET /subjects/s/versions/1")["subject"], ":.a:s");
    assert_eq!(it.send("POST /subjects/s", &schema(2))["subject"], ":.b:s");
    assert_eq!(
        it.call("GET /contexts/.c/subjects/s/versions/1"),
        error(40401)
    );
    it.permitted = Some("s");
    assert_eq!(it.call("GET /subjects/s/versions/1"), error(40401));
    it.register("s", &schema(3));
    it.permitted = None;
    assert_eq!(it.send("POST /subjects/s", &schema(2)), error(40403));
}

#[test]
fn an_import_keeps_a_schema_that_cannot_be_parsed() {
    let mut it = Fixture::default();
    it.send("PUT /mode", &json!({"mode": "IMPORT"}));
    assert!(it.registry.is_importing());
    let body = with(protobuf("message A { Unknown a = 1; }"), "id", json!(7));
    assert_eq!(it.register("s", &body), json!([7, 1]));
    assert_eq!(it.call("GET /schemas/ids/7")["schema"], body["schema"]);
    it.send("PUT /mode", &json!({"mode": "READWRITE"}));
    assert!(!it.registry.is_importing());
}

/// Linking the import for each version would exceed the work of one request.
#[test]
fn the_versions_of_a_transitive_check_share_their_imports() {
    let mut it = Fixture::default();
    it.send(
        "PUT /config",
        &json!({"compatibility": "BACKWARD_TRANSITIVE"}),
    );
    let options = format!("option java_package = '{}';", "p".repeat(400_000));
    let names =
        String::from_iter((0..2_000).map(|it| format!("reserved 'name_{it}_{}';", "n".repeat(60))));
    it.register(
        "shared",
        &protobuf(&format!("{options} message Shared {{ {names} }}")),
    );
    let references = json!([{"name": "shared.proto", "subject": "shared", "version": 1}]);
    let version = |number: usize, name: &str| {
        let text = format!("import 'shared.proto'; message A {{ optional {name} f = {number}; }}");
        with(protobuf(&text), "references", references.clone())
    };
    it.send("PUT /mode?force=true", &json!({"mode": "IMPORT"}));
    for number in 1..=60 {
        it.register(
            "s",
            &with(version(number, "Shared"), "id", json!(number + 1)),
        );
    }
    let mut verdict = |body| it.send("POST /compatibility/subjects/s/versions", &body);
    assert_eq!(
        verdict(version(61, "Shared")),
        json!({"is_compatible": true})
    );
    assert_eq!(
        verdict(version(1, "int32")),
        json!({"is_compatible": false})
    );
}
