//! Tests of the client quota requests. The expected responses were recorded from Kafka 4.4.0.

use crate::tests::fixture::Fixture;
use milena_wire::message;
use milena_wire::protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use milena_wire::protocol::messages::describe_client_quotas_request::ComponentData;
use milena_wire::protocol::messages::*;

type Part<'a> = (&'a str, Option<&'a str>);

fn entry(entity: &[Part<'_>], values: &[(&str, Option<f64>)]) -> EntryData {
    let entity = entity.iter().map(|(kind, name)| {
        message!(EntityData {
            entity_type: (*kind).into(),
            entity_name: name.map(Into::into),
        })
    });
    let operations = values.iter().map(|(key, value)| {
        message!(OpData {
            key: (*key).into(),
            value: value.unwrap_or(0.0),
            remove: value.is_none(),
        })
    });
    message!(EntryData {
        entity: entity.collect(),
        ops: operations.collect(),
    })
}

fn alter(fixture: &Fixture, entries: Vec<EntryData>, validate_only: bool) -> Vec<(i16, String)> {
    let request = message!(AlterClientQuotasRequest {
        entries: entries,
        validate_only: validate_only,
    });
    let response: AlterClientQuotasResponse = fixture.request(1, request);
    response
        .entries
        .into_iter()
        .map(|one| {
            let message = one.error_message.map(|message| message.to_string());
            (one.error_code, message.unwrap_or_default())
        })
        .collect()
}

/// Returns the matches of a filter of (entity type, match type, name) as text, or the error code.
fn describe(fixture: &Fixture, filter: &[(&str, i8, Option<&str>)], strict: bool) -> Vec<String> {
    let components = filter.iter().map(|(entity, match_type, name)| {
        message!(ComponentData {
            entity_type: (*entity).into(),
            match_type: *match_type,
            match_: name.map(Into::into),
        })
    });
    let request = message!(DescribeClientQuotasRequest {
        components: components.collect(),
        strict: strict,
    });
    let response: DescribeClientQuotasResponse = fixture.request(1, request);
    let Some(entries) = response.entries else {
        return vec![response.error_code.to_string()];
    };
    assert_eq!(response.error_code, 0);
    entries
        .into_iter()
        .map(|entry| {
            let parts = entry.entity.iter().map(|part| {
                let name = part.entity_name.as_deref().unwrap_or("*");
                format!("{} {name}, ", part.entity_type)
            });
            let values = entry
                .values
                .iter()
                .map(|value| format!("{}={}", value.key, value.value));
            parts.chain(values).collect()
        })
        .collect()
}

#[test]
fn quotas_are_set_found_and_removed() {
    let fixture = Fixture::new();
    let set = |entity: &[Part<'_>], key, value: f64| {
        let altered = alter(&fixture, vec![entry(entity, &[(key, Some(value))])], false);
        assert_eq!(altered, [(0, String::new())], "{entity:?}");
    };
    set(&[("user", Some("a"))], "producer_byte_rate", 1024.0);
    set(&[("user", None)], "controller_mutation_rate", 50.5);
    let both = [("user", Some("a")), ("client-id", Some("c"))];
    set(&both, "consumer_byte_rate", 7.0);
    set(
        &[("ip", Some("127.0.0.1"))],
        "connection_creation_rate",
        5.0,
    );

    let find = |filter: &[(&str, i8, Option<&str>)], strict| describe(&fixture, filter, strict);
    let own = "user a, producer_byte_rate=1024";
    let shared = "client-id c, user a, consumer_byte_rate=7";
    let mut found = find(&[("user", 0, Some("a"))], false);
    found.sort();
    assert_eq!(found, [shared, own]);
    assert_eq!(find(&[("user", 0, Some("a"))], true), [own]);
    assert_eq!(
        find(&[("user", 1, None)], false),
        ["user *, controller_mutation_rate=50.5"]
    );
    assert_eq!(
        find(&[("client-id", 2, None), ("user", 2, None)], true),
        [shared]
    );
    assert_eq!(find(&[("ip", 2, None)], true).len(), 1);
    assert_eq!((find(&[], false).len(), find(&[], true).len()), (4, 0));

    let removed = entry(&both, &[("consumer_byte_rate", None), ("nosuch", None)]);
    assert_eq!(alter(&fixture, vec![removed], false)[0].0, 0);
    assert_eq!(find(&[("client-id", 2, None)], false), [""; 0]);
}

#[test]
fn invalid_filters_are_rejected() {
    let fixture = Fixture::new();
    for (filter, code) in [
        (&[("user", 0, None)][..], "42"),
        (&[("user", 1, Some("a"))], "42"),
        (&[("user", 2, Some("a"))], "42"),
        (&[("user", 3, None)], "42"),
        (&[("", 2, None)], "42"),
        (&[("none", 2, None)], "35"),
        (&[("user", 2, None), ("user", 2, None)], "42"),
        (&[("user", 2, None), ("ip", 2, None)], "42"),
    ] {
        assert_eq!(describe(&fixture, filter, false), [code], "{filter:?}");
    }
}

#[test]
fn invalid_entries_are_rejected_and_valid_ones_are_applied() {
    let fixture = Fixture::new();
    let rate = [("consumer_byte_rate", Some(5.0))];
    let ok = [("client-id", Some("ok"))];
    let user = [("user", Some("a"))];
    let mixed = [("user", Some("a")), ("ip", Some("127.0.0.1"))];
    let entries = vec![
        entry(&ok, &rate),
        entry(&user, &[rate[0], ("nosuch", Some(7.0))]),
        entry(&user, &[("consumer_byte_rate", Some(0.0))]),
        entry(&[], &rate),
        entry(&[("none", Some("a"))], &rate),
        entry(&[("user", Some(""))], &rate),
        entry(&mixed, &rate),
        entry(
            &[("ip", Some("not an ip"))],
            &[("connection_creation_rate", Some(5.0))],
        ),
        entry(&[("client-id", Some("twice"))], &rate),
        entry(&[("client-id", Some("twice"))], &rate),
    ];
    let results = alter(&fixture, entries, false);
    let codes: Vec<i16> = results.iter().map(|(code, _)| *code).collect();
    assert_eq!(codes, [0, 42, 42, 42, 42, 42, 42, 42, 42, 42]);
    assert_eq!(results[1].1, "Invalid configuration key nosuch");
    assert_eq!(results[4].1, "Unhandled client quota entity type: none");
    let all = || describe(&fixture, &[], false);
    assert_eq!(all(), ["client-id ok, consumer_byte_rate=5"]);
    let validated = alter(&fixture, vec![entry(&user, &rate)], true);
    assert_eq!((validated[0].0, all().len()), (0, 1));
}
