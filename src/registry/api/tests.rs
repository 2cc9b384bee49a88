//! Tests the API against a log in memory. After each change, the compacted log must give the same state.

mod clients;
mod reported_bugs;

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::Value;

use super::*;

#[derive(Default)]
pub(crate) struct Fixture {
    log: Vec<Record>,
    registry: Registry,
    cluster_id: &'static str,
    /// The only subject on which the caller has rights.
    permitted: Option<&'static str>,
    is_full: bool,
    id_min: i32,
    id_skip: i32,
}

impl Fixture {
    pub(crate) fn append(&mut self, key: &str, value: Option<&str>) -> serde_json::Result<()> {
        let offset = self.log.len() as i64;
        self.log.push((key.to_owned(), value.map(str::to_owned)));
        self.registry
            .replay(offset, key.as_bytes(), value.map(str::as_bytes))
    }

    /// Returns the response, or the error's code as `{"error": code}`.
    pub(crate) fn send(&mut self, line: &str, body: &Value) -> Value {
        self.respond(line, &body.to_string()).map_or_else(
            |it| error(it.code as u16),
            |it| serde_json::from_str(&it).unwrap(),
        )
    }

    pub(crate) fn respond(&mut self, line: &str, body: &str) -> Result<String> {
        let (method, target) = line.split_once(' ').unwrap();
        let environment = Environment {
            permits: &|_, subject| self.permitted.is_none() || subject == self.permitted,
            id_min: &|| self.id_min,
            id_skip: &|| self.id_skip,
            cluster_id: self.cluster_id,
            state_bytes_max: if self.is_full { 0 } else { usize::MAX },
            response_bytes_max: 1 << 20,
        };
        let plan = self.registry.plan(
            &Request::parse(method, target, body.as_bytes())?,
            &environment,
        )?;
        for (key, value) in &plan.records {
            self.append(key, value.as_deref()).unwrap();
        }
        if !plan.records.is_empty() {
            self.compact();
        }
        Ok(plan.response)
    }

    fn compact(&mut self) {
        let describe = |registry: &Registry| {
            let versions = registry
                .subjects(":*:")
                .flat_map(|it| registry.versions(it, true));
            (
                Vec::from_iter(versions.map(|it| it.record(it.is_deleted))),
                registry.last_ids.clone(),
                registry.bytes(),
            )
        };
        let expected = describe(&std::mem::take(&mut self.registry));
        let newest = BTreeMap::from_iter(self.log.iter().map(|(key, _)| key).zip(0..));
        for (offset, (key, value)) in (0..).zip(&self.log) {
            if let Some(value) = value.as_ref().filter(|_| newest[key] == offset) {
                // Some tests store records that are skipped.
                let _ = self
                    .registry
                    .replay(offset, key.as_bytes(), Some(value.as_bytes()));
            }
        }
        assert_eq!(describe(&self.registry), expected);
    }

    pub(crate) fn call(&mut self, line: &str) -> Value {
        self.send(line, &Value::Null)
    }

    /// Returns `[id, version]` or the error.
    pub(crate) fn register(&mut self, subject: &str, body: &Value) -> Value {
        let response = self.send(&format!("POST /subjects/{subject}/versions"), body);
        response
            .get("id")
            .map_or(response.clone(), |id| json!([id, response["version"]]))
    }

    fn expect(&mut self, calls: &[(&str, Value)]) {
        for (line, expected) in calls {
            assert_eq!(self.call(line), *expected, "{line}");
        }
    }
}

fn error(code: u16) -> Value {
    json!({ "error": code })
}

pub(crate) fn record(name: &str, fields: Value) -> Value {
    json!({ "schema": json!({ "type": "record", "name": name, "fields": fields }).to_string() })
}

/// All these schemas are compatible with each other.
pub(crate) fn schema(number: u8) -> Value {
    record(
        "R",
        json!([{ "name": format!("f{number}"), "type": "int", "default": 0 }]),
    )
}

pub(crate) fn with(mut body: Value, name: &str, value: Value) -> Value {
    body[name] = value;
    body
}

#[test]
fn equal_schemas_share_an_id_within_a_context() {
    let mut it = Fixture::default();
    assert_eq!(
        it.register("a", &json!({"schema": r#"{"type": "string"}"#})),
        json!([1, 1])
    );
    assert_eq!(
        it.register("b%2Fc", &json!({"schema": r#""string""#})),
        json!([1, 1])
    );
    assert_eq!(
        it.register(":.test:d", &json!({"schema": r#""int""#})),
        json!([1, 1])
    );
    let string = it.call("GET /schemas/ids/1?subject=");
    assert_eq!(
        string,
        json!({"guid": "095d71cf-1255-6b9d-5e33-0ad575b3df5d", "schema": "\"string\""})
    );
    it.expect(&[
        (
            "GET /schemas/guids/095d71cf-1255-6b9d-5e33-0ad575b3df5d",
            string,
        ),
        ("GET /subjects", json!([":.test:d", "a", "b/c"])),
        ("GET /subjects?offset=1&limit=1", json!(["a"])),
        ("GET /contexts/.test/subjects", json!([":.test:d"])),
        ("GET /contexts", json!([".", ".test"])),
        ("GET /schemas/ids/1/subjects", json!(["a", "b/c"])),
        ("GET /schemas/ids/1/schema?subject=d", json!("int")),
        ("GET /contexts/.test/schemas/ids/1/schema", json!("int")),
        ("GET /subjects/:.:a/versions/-1/schema", json!("string")),
        ("GET /schemas/ids/2", error(40403)),
        ("GET /subjects/x/versions", error(40401)),
        ("GET /subjects/a/versions/2", error(40402)),
        ("GET /subjects/a/versions/0", error(42202)),
        ("GET /associations/resources/-/a", error(404)),
        ("PUT /subjects", error(405)),
    ]);
}

#[test]
fn deletion_has_two_stages_and_frees_no_id() {
    let mut it = Fixture::default();
    it.register("a", &schema(1));
    it.register("a", &schema(2));
    it.send("PUT /config/a", &json!({"compatibility": "full"}));
    it.expect(&[
        ("DELETE /subjects/a?permanent=true", error(40405)),
        ("DELETE /subjects/a/versions/2?permanent=True", error(40407)),
        ("DELETE /subjects/a/versions/latest", json!(2)),
        ("DELETE /subjects/a/versions/2", error(40406)),
        ("GET /subjects/a/versions", json!([1])),
        ("GET /schemas/ids/2/subjects?deleted=true", json!(["a"])),
    ]);
    assert_eq!(it.register("a", &schema(2)), json!([2, 3]));
    it.expect(&[
        ("DELETE /subjects/a", json!([1, 3])),
        ("DELETE /subjects/a", error(40404)),
        ("GET /config/a", json!({"compatibilityLevel": "FULL"})),
        ("DELETE /subjects/a?permanent=true", json!([1, 2, 3])),
        ("GET /config/a", error(40408)),
        ("GET /schemas/ids/2", error(40403)),
    ]);
    assert_eq!(it.register("a", &schema(3)), json!([3, 1]));
    it.cluster_id = "restored";
    assert_eq!(it.register("a", &schema(4)), json!([100_004, 2]));
    assert_eq!(it.register(":.lost:a", &schema(4)), json!([100_004, 1]));
}

#[test]
fn references_are_returned_protected_and_found_when_inlined() {
    let mut it = Fixture::default();
    let order = record("Order", json!([{ "name": "item", "type": "Item" }]));
    let order = with(
        order,
        "references",
        json!([{"name": "Item", "subject": "item", "version": -1}]),
    );
    assert_eq!(it.register("order", &order), error(42201));
    it.register("item", &record("Item", json!([])));
    it.register("order", &order);
    assert_eq!(it.call("GET /schemas/ids/2")["references"][0]["version"], 1);
    let inlined =
        json!([{ "name": "item", "type": { "type": "record", "name": "Item", "fields": [] } }]);
    assert_eq!(
        it.send("POST /subjects/order", &record("Order", inlined))["id"],
        2
    );
    it.expect(&[
        ("GET /subjects/item/versions/1/referencedby", json!([2])),
        ("DELETE /subjects/item", error(42206)),
        ("DELETE /subjects/order", json!([1])),
        ("DELETE /subjects/item", json!([1])),
        ("DELETE /subjects/item?permanent=true", error(42206)),
    ]);
}

#[test]
fn the_level_selects_the_direction_and_the_versions() {
    let required = record("R", json!([{ "name": "f2", "type": "int" }]));
    for (level, is_compatible) in [
        ("BACKWARD", true),
        ("BACKWARD_TRANSITIVE", false),
        ("FORWARD_TRANSITIVE", true),
        ("FULL_TRANSITIVE", false),
    ] {
        let mut it = Fixture::default();
        it.send("PUT /config", &json!({ "compatibility": level }));
        let first = it.send("POST /compatibility/subjects/a/versions/latest", &required);
        assert_eq!(first, json!({"is_compatible": true}));
        it.register("a", &schema(1));
        it.register("a", &schema(2));
        let verdict = it.send(
            "POST /compatibility/subjects/a/versions?verbose=true",
            &required,
        );
        assert_eq!(verdict["is_compatible"], is_compatible, "{level}");
        assert_eq!(
            verdict["messages"].to_string().contains("R.f2"),
            !is_compatible
        );
        assert_eq!(it.register("a", &required) == error(409), !is_compatible);
    }
}

#[test]
fn an_import_keeps_ids_versions_and_text() {
    let mut it = Fixture::default();
    it.register("a", &schema(1));
    let imported = json!({"schema": r#"{ "type": "int" }"#, "id": 70, "version": 7});
    assert_eq!(it.register("b", &imported), error(42205));
    assert_eq!(
        it.send("PUT /mode", &json!({"mode": "IMPORT"})),
        error(42205)
    );
    it.send("PUT /mode/b", &json!({"mode": "IMPORT"}));
    for _ in 0..2 {
        assert_eq!(it.register("b", &imported), json!([70, 7]));
    }
    assert_eq!(
        it.register("b", &with(schema(2), "id", json!(1))),
        error(42205)
    );
    let found = it.send("POST /subjects/b", &json!({"schema": r#""int""#}));
    assert_eq!(found["schema"], imported["schema"]);
    assert_eq!(it.register("a", &schema(2)), json!([71, 2]));
    it.send("PUT /mode", &json!({"mode": "READONLY_OVERRIDE"}));
    assert_eq!(it.call("DELETE /subjects/b"), error(42205));
    assert_eq!(it.register("a", &schema(2)), json!([71, 2]));
    assert_eq!(it.register("a", &schema(3)), error(42205));
}

#[test]
fn rules_are_inherited_and_unenforced_settings_are_rejected() {
    let mut it = Fixture::default();
    let rules = json!({"domainRules": [{"name": "encrypt"}]});
    it.register("a", &with(schema(1), "ruleSet", rules.clone()));
    for _ in 0..2 {
        assert_eq!(it.register("a", &schema(2)), json!([2, 2]));
    }
    assert_eq!(it.call("GET /schemas/ids/2")["ruleSet"], rules);
    let config = json!({ "defaultRuleSet": rules });
    assert_eq!(it.send("PUT /config", &config), error(42203));
    it.append(
        r#"{"keytype":"CONFIG","magic":0}"#,
        Some(&config.to_string()),
    )
    .unwrap();
    assert_eq!(it.register("a", &schema(3)), error(42205));
}

#[test]
fn the_topic_of_another_registry_is_taken_over() {
    let mut it = Fixture::default();
    let value = |id| format!(r#"{{"subject":"a","version":1,"id":{id},"schema":"\"int\""}}"#);
    for (key, value) in [
        (
            r#"{"keytype":"DELETE_SUBJECT","subject":"compacted","magic":0}"#,
            r#"{"version":3}"#,
        ),
        (
            r#"{"subject":"a","version":1,"magic":0,"keytype":"SCHEMA"}"#,
            &value(5),
        ),
        (
            r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":2,"node":0}"#,
            &value(5),
        ),
        (r#"{"keytype":"ASSOC"}"#, "?"),
    ] {
        it.append(key, Some(value)).unwrap();
    }
    let misplaced = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1,"seq":2,"node":1}"#;
    it.append(misplaced, Some(&value(6))).unwrap_err();
    assert_eq!(it.call("GET /subjects/a/versions/1")["id"], 5);
    it.call("DELETE /subjects/a");
    it.call("DELETE /subjects/a?permanent=true");
    assert_eq!(it.call("GET /subjects?deleted=true"), json!([]));
    assert_eq!(it.register("a", &schema(1)), json!([7, 1]));
}

#[test]
fn a_caller_reaches_only_permitted_subjects() {
    let mut it = Fixture::default();
    it.register("secret", &schema(1));
    it.permitted = Some("own");
    it.register("own", &schema(2));
    let reference = json!([{"name": "R", "subject": "secret", "version": 1}]);
    assert_eq!(
        it.register("own", &with(schema(3), "references", reference)),
        error(40301)
    );
    assert_eq!(it.call("GET /subjects"), json!(["own"]));
    assert_eq!(it.call("GET /schemas").as_array().unwrap().len(), 1);
    let alias = json!({"alias": "secret"});
    assert_eq!(it.send("PUT /config/own", &alias), error(40301));
    it.permitted = None;
    it.send("PUT /config/own", &alias);
    it.permitted = Some("own");
    for line in [
        "GET /schemas/ids/1",
        "GET /subjects/own/versions/1",
        "DELETE /subjects/secret",
        "PUT /mode",
        "PUT /config/:.a:",
    ] {
        assert_eq!(it.call(line), error(40301), "{line}");
    }
}

#[test]
fn a_resolved_schema_needs_the_rights_to_its_references() {
    let mut it = Fixture::default();
    it.register("secret", &schema(1));
    let reference = json!([{"name": "R", "subject": "secret", "version": 1}]);
    let outer = record("Outer", json!([{"name": "inner", "type": "R"}]));
    it.register("own", &with(outer, "references", reference));
    let resolved = "GET /schemas/ids/2?format=resolved";
    assert!(it.call(resolved).to_string().contains("f1"));
    it.permitted = Some("own");
    assert!(it.call("GET /schemas/ids/2")["schema"].is_string());
    assert_eq!(it.call(resolved), error(40301));
}

#[test]
fn a_log_with_sorted_keys_and_empty_tombstones_is_understood() {
    let key = r#"{"keytype":"SCHEMA","subject":"a","version":1,"magic":1}"#;
    for (kind, stored, sent) in [
        (
            "JSON",
            r#"{"title":"T","type":"string"}"#,
            r#"{"type":"string","title":"T"}"#,
        ),
        (
            "AVRO",
            r#"{"a":1,"b":2,"type":"int"}"#,
            r#"{"type":"int","b":2,"a":1}"#,
        ),
    ] {
        let mut it = Fixture::default();
        let value = json!({"id": 7, "schemaType": kind, "schema": stored}).to_string();
        it.append(key, Some(&value)).unwrap();
        let body = json!({"schemaType": kind, "schema": sent});
        assert_eq!(it.register("a", &body), json!([7, 1]), "{kind}");
        it.append(key, Some("")).unwrap();
        assert_eq!(it.call("GET /subjects?deleted=true"), json!([]));
    }
}

#[test]
fn bad_input_and_a_full_registry_store_nothing() {
    let mut it = Fixture::default();
    it.register("a", &schema(1));
    let records = it.log.len();
    for (subject, body, code) in [
        ("b", json!({"schema": {"type": "int"}}), 42201),
        ("b", json!({"schema": "{"}), 42201),
        ("b", with(schema(1), "schemaType", json!("XML")), 42201),
        ("b", json!({"schema": "a".repeat(1_000_001)}), 42209),
        (
            "b",
            with(schema(1), "metadata", json!(vec![0; 20_000])),
            42209,
        ),
        ("%1b", schema(1), 42208),
        ("", schema(1), 42208),
    ] {
        assert_eq!(it.register(subject, &body), error(code));
    }
    it.is_full = true;
    assert_eq!(it.register("a", &schema(2)), error(42205));
    assert_eq!(it.log.len(), records);
    assert_eq!(it.call("DELETE /subjects/a"), json!([1]));
}

proptest! {
    #[test]
    fn an_id_never_names_two_schemas(steps in prop::collection::vec((0..6_u8, 0..2_u8, 1..4_u8), 0..40)) {
        let mut it = Fixture::default();
        let mut schemas = BTreeMap::new();
        for (action, subject, number) in steps {
            let permanent = action % 2 == 1;
            match action {
                0 | 1 => drop(it.call(&format!("DELETE /subjects/{subject}?permanent={permanent}"))),
                2 | 3 => drop(it.call(&format!("DELETE /subjects/{subject}/versions/{number}?permanent={permanent}"))),
                _ => {
                    let id = it.register(&subject.to_string(), &schema(number))[0].as_i64().unwrap();
                    prop_assert_eq!(*schemas.entry(id).or_insert(number), number);
                }
            }
        }
    }
}

#[test]
fn the_lowest_id_also_skips_the_ids_of_a_topic_that_milena_never_wrote() {
    let mut it = Fixture {
        id_min: 50,
        ..Fixture::default()
    };
    it.append(
        r#"{"keytype":"SCHEMA","subject":"a","version":1}"#,
        Some(r#"{"id":70,"schema":"\"int\""}"#),
    )
    .unwrap();
    assert_eq!(it.register("b", &schema(1)), json!([100_071, 1]));
    assert_eq!(it.register("b", &schema(2)), json!([100_072, 2]));
    it.id_min = 200_000;
    assert_eq!(it.register("b", &schema(3)), json!([200_000, 3]));
}

#[test]
fn the_versions_of_a_large_subject_are_parsed_in_slices() {
    let mut it = Fixture::default();
    for id in 1..=4 {
        let text = format!(
            r#"{{"type":"int","doc":"{}"}}"#,
            id.to_string().repeat(600_000)
        );
        it.append(
            &Key::Schema("a".to_owned(), id).encode(),
            Some(&json!({ "id": id, "schema": text }).to_string()),
        )
        .unwrap();
    }
    let responses = [(); 4].map(|()| it.send("POST /subjects/a", &schema(1)));
    assert_eq!(responses, [50301, 50301, 50301, 40403].map(error));
}

#[test]
fn metadata_and_rules_that_clients_cannot_read_are_rejected() {
    for (name, value, fault) in [
        ("metadata", json!(1), "metadata must be an object"),
        (
            "metadata",
            json!({"tags": {"f": [1]}}),
            "metadata.tags.f[] must be a string",
        ),
        (
            "ruleSet",
            json!({"domainRules": [{"kind": "X"}]}),
            "kind must be TRANSFORM or",
        ),
    ] {
        let result = Fixture::default().respond(
            "POST /subjects/a/versions",
            &with(schema(1), name, value).to_string(),
        );
        assert!(result.unwrap_err().message.contains(fault), "{fault}");
    }
}

#[test]
fn each_loss_of_records_skips_ids_once_even_if_the_previous_skip_is_lost() {
    let next_id = |fixture: &mut Fixture, size: i32| {
        let schema = json!({ "type": "fixed", "name": "F", "size": size }).to_string();
        let response = fixture.send(
            &format!("POST /subjects/{size}/versions"),
            &json!({ "schema": schema }),
        );
        response["id"].as_i64().unwrap()
    };
    for (id_min, id_skip) in [(1, 100_000), (1, 200_000), (1_000_000_000, 100_000)] {
        let mut fixture = Fixture {
            id_min,
            ..Fixture::default()
        };
        let kept = next_id(&mut fixture, 1);
        fixture.id_skip = id_skip;
        let first = next_id(&mut fixture, 2);
        assert_eq!(first, kept + i64::from(id_skip) + 1);
        assert_eq!(next_id(&mut fixture, 3), first + 1);
        fixture.id_skip = 0;
        assert_eq!(next_id(&mut fixture, 4), first + 100_002);
        assert_eq!(next_id(&mut fixture, 5), first + 100_003);
    }
    let mut emptied = Fixture {
        id_skip: 100_000,
        ..Fixture::default()
    };
    assert_eq!(next_id(&mut emptied, 1), 1_100_001);
}
