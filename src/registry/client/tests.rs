//! Tests the client against registries in memory.

use std::cell::{Cell, RefCell};
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use serde_json::json;

use super::*;
use crate::api::tests::{Fixture, record, schema, with};

#[derive(Clone, Default)]
struct Memory {
    fixture: Rc<RefCell<Fixture>>,
    /// The number of changes after which the connection fails once.
    fails_after: Cell<Option<usize>>,
}

impl Transport for Memory {
    async fn send(&self, line: &str, body: &str, may_change: bool) -> Result<Response> {
        let response = self.fixture.borrow_mut().respond(line, body);
        if may_change
            && self
                .fails_after
                .replace(self.fails_after.get().and_then(|it| it.checked_sub(1)))
                == Some(0)
        {
            return Err(Error::UnknownOutcome(String::new()));
        }
        Ok(response.map(Vec::from).map_err(|it| it.body().into()))
    }
}

fn now<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the transport never waits"),
    }
}

/// A registry with references, contexts, deletions and settings. Its highest id is 5.
fn source() -> Client<Memory> {
    let mut it = Fixture::default();
    let outer = with(
        record("Outer", json!([{"name": "r", "type": "R"}])),
        "references",
        json!([{"name": "R", "subject": "z/r", "version": 1}]),
    );
    for (context, number) in [("", 1), (":.c:", 2)] {
        it.register(&format!("{context}z%2Fr"), &schema(number));
        it.register(&format!("{context}a"), &outer);
    }
    for number in 3..=5 {
        it.register(
            "b",
            &with(
                schema(number),
                "ruleSet",
                json!({"domainRules": [{"type": "ENCRYPT"}]}),
            ),
        );
    }
    for version in ["1", "3", "3?permanent=true"] {
        it.call(&format!("DELETE /subjects/b/versions/{version}"));
    }
    it.send("PUT /config", &json!({"compatibility": "FULL"}));
    it.send("PUT /config/b", &json!({"compatibility": "NONE"}));
    it.send("PUT /mode/b", &json!({"mode": "READONLY"}));
    Client(Memory {
        fixture: Rc::new(it.into()),
        ..Memory::default()
    })
}

#[test]
fn a_copy_that_is_interrupted_anywhere_issues_no_id_and_can_be_repeated() {
    let source = source();
    let contents = now(source.contents()).unwrap();
    for changes in 0.. {
        let target = Client(Memory::default());
        target.0.fails_after.set(Some(changes));
        let is_complete = now(target.import(&contents, false)).is_ok();
        target.0.fails_after.set(None);
        let early = target.0.fixture.borrow_mut().register("new", &schema(9));
        assert!(early == json!([6, 1]) || early["error"] == 42205, "{early}");
        assert_eq!(
            now(target.import(&contents, false)).unwrap().failures,
            [""; 0]
        );
        assert_eq!(
            target.0.fixture.borrow_mut().register("new", &schema(9)),
            json!([6, 1])
        );
        for is_permanent in [false, true] {
            now(target.delete("new", None, is_permanent)).unwrap();
        }
        for line in [
            "GET /schemas?deleted=true&subjectPrefix=:*:",
            "GET /config",
            "GET /config/b",
            "GET /mode/b",
            "GET /mode/a",
        ] {
            assert_eq!(
                now(target.call::<Value>(line)),
                now(source.call(line)),
                "{line} after {changes} changes"
            );
        }
        if is_complete {
            break;
        }
    }
}

#[test]
fn a_copy_keeps_a_subject_with_the_name_of_its_placeholder() {
    let source = source();
    source
        .0
        .fixture
        .borrow_mut()
        .register("milena.copy", &schema(1));
    let target = Client(Memory::default());
    now(target.import(&now(source.contents()).unwrap(), false)).unwrap();
    assert_eq!(now(target.subjects(true)), now(source.subjects(true)));
    assert_eq!(
        target.0.fixture.borrow_mut().register("new", &schema(9)),
        json!([6, 1])
    );
}

#[test]
fn an_interrupted_copy_keeps_a_restriction_of_the_target() {
    let contents = now(source().contents()).unwrap();
    let target = source();
    let mode = json!({"mode": "READONLY"});
    target.0.fixture.borrow_mut().send("PUT /mode/a", &mode);
    for changes in 0..20 {
        target.0.fails_after.set(Some(changes));
        let _ = now(target.import(&contents, false));
        assert_eq!(now(target.call("GET /mode/a")), Ok(mode.clone()));
    }
}

#[test]
fn a_conflict_and_a_dry_run_change_nothing() {
    let contents = now(source().contents()).unwrap();
    let target = Client(Memory::default());
    target.0.fails_after.set(Some(0));
    assert_eq!(now(target.import(&contents, true)).unwrap().added, 6);
    target.0.fixture.borrow_mut().register("own", &schema(9));
    let error = now(target.import(&contents, false)).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("another schema, version 1 of own"),
        "{error}"
    );
}

#[test]
fn an_encoder_resolves_references_in_their_context_and_bypasses_no_rules() {
    let source = source();
    let encoder = |subject| now(source.encoder(subject, None, None));
    assert_eq!(
        encoder(":.c:a")
            .unwrap()
            .encode(br#"{"r":{"f2":1}}"#)
            .unwrap(),
        [0, 0, 0, 0, 2, 2]
    );
    encoder("a")
        .unwrap()
        .encode(br#"{"r":{"f2":1}}"#)
        .unwrap_err();
    assert!(encoder("b").is_err_and(|it| it.to_string().contains("has rules")));
}

#[test]
fn a_difference_has_one_line_for_each_field() {
    let [old, new] = [1, 2].map(|it| now(source().version("b", Some(it))).unwrap());
    let changes = new.changes_since(&old);
    assert_eq!(
        Vec::from_iter(changes.lines().filter(|it| it.starts_with(['-', '+']))),
        [
            r#"-    {"name":"f3","type":"int","default":0}"#,
            r#"+    {"name":"f4","type":"int","default":0}"#
        ]
    );
}

#[test]
fn a_dry_run_reports_what_the_copy_would_reject() {
    let source = source();
    let broken = json!({"schema": "{", "id": 9});
    now(source.send("PUT /mode?force=true", json!({"mode": "IMPORT"}))).unwrap();
    now(source.send("POST /subjects/broken/versions", broken)).unwrap();
    now(source.delete("broken", None, false)).unwrap();
    let target = Client(Memory::default());
    let contents = now(source.contents()).unwrap();
    assert!(
        contents
            .unparsable()
            .concat()
            .starts_with("version 1 of broken: ")
    );
    for is_dry_run in [true, false] {
        assert_eq!(
            now(target.import(&contents, is_dry_run)).unwrap().failures,
            [""; 0]
        );
    }
    assert_eq!(
        now(target.version("broken", Some(1)))
            .unwrap()
            .schema
            .unwrap(),
        "{"
    );
    let config = r#"{"compatibilityLevel":"FULL","validateFields":true}"#;
    let key = r#"{"keytype":"CONFIG","subject":"b"}"#;
    source
        .0
        .fixture
        .borrow_mut()
        .append(key, Some(config))
        .unwrap();
    let rehearsed = now(target.import(&now(source.contents()).unwrap(), true)).unwrap();
    assert_eq!((rehearsed.added, rehearsed.failures.len()), (0, 1));
}

#[test]
fn a_windowed_key_has_its_times() {
    let schema = crate::parser_checks::definition(SchemaType::Avro, r#""string""#);
    let codec = crate::codec::Codec::new(&schema, &[]).unwrap();
    let [start, end] = [1_000_i64, 2_000].map(i64::to_be_bytes);
    let decode = |parts: &[&[u8]]| windows::decode(&codec, None, &parts.concat());
    let window = r#""windowStart":"1970-01-01T00:00:01.000Z""#;
    assert_eq!(
        decode(&[b"\x02a", &start]).unwrap(),
        format!(r#"{{"key":"a",{window}}}"#)
    );
    assert_eq!(
        decode(&[b"\x02a", &start, &[0, 0, 0, 7]]).unwrap(),
        format!(r#"{{"key":"a",{window},"sequence":7}}"#)
    );
    assert_eq!(
        decode(&[b"\x02a", &end, &start]).unwrap(),
        format!(r#"{{"key":"a","windowEnd":"1970-01-01T00:00:02.000Z",{window}}}"#)
    );
    assert_eq!(decode(&[b"\x02a", b"leftover"]), None);
}
