//! Tests of the SCRAM credential requests.

use super::*;
use crate::tests::fixture::Fixture;
use milena_wire::protocol::messages::alter_user_scram_credentials_request::ScramCredentialDeletion;
use milena_wire::protocol::messages::describe_user_scram_credentials_request::UserName;

fn upsertion(user: &str, mechanism: i8, iterations: i32) -> ScramCredentialUpsertion {
    message!(ScramCredentialUpsertion {
        name: user.into(),
        mechanism: mechanism,
        iterations: iterations,
        salt: vec![1; 20].into(),
        salted_password: vec![2; if mechanism == 1 { 32 } else { 64 }].into(),
    })
}

fn deletion(user: &str, mechanism: i8) -> ScramCredentialDeletion {
    message!(ScramCredentialDeletion {
        name: user.into(),
        mechanism: mechanism,
    })
}

fn alter(
    fixture: &Fixture,
    deletions: Vec<ScramCredentialDeletion>,
    upsertions: Vec<ScramCredentialUpsertion>,
) -> Vec<(String, i16)> {
    let request = message!(AlterUserScramCredentialsRequest {
        deletions: deletions,
        upsertions: upsertions,
    });
    let response: AlterUserScramCredentialsResponse = fixture.request(0, request);
    response
        .results
        .into_iter()
        .map(|result| (result.user.to_string(), result.error_code))
        .collect()
}

/// A user name, its error code, and its mechanisms with their iteration counts.
type Described = (String, i16, Vec<(i8, i32)>);

fn describe(fixture: &Fixture, users: &[&str]) -> Vec<Described> {
    let name = |name: &&str| {
        message!(UserName {
            name: (*name).into()
        })
    };
    let request = message!(DescribeUserScramCredentialsRequest {
        users: Some(users.iter().map(name).collect())
    });
    let response: DescribeUserScramCredentialsResponse = fixture.request(0, request);
    assert_eq!(response.error_code, 0);
    let results = response.results.into_iter();
    let result = |result: DescribeUserScramCredentialsResult| {
        let infos = result
            .credential_infos
            .iter()
            .map(|info| (info.mechanism, info.iterations));
        (result.user.to_string(), result.error_code, infos.collect())
    };
    results.map(result).collect()
}

#[test]
fn users_are_set_described_and_deleted_by_mechanism() {
    let fixture = Fixture::new();
    assert_eq!(describe(&fixture, &[]), []);
    let both = vec![
        upsertion("a,=", 1, 4096),
        upsertion("a,=", 2, 16_384),
        upsertion("b", 1, 8192),
    ];
    let done = |names: &[&str]| -> Vec<(String, i16)> {
        names.iter().map(|name| ((*name).to_owned(), 0)).collect()
    };
    assert_eq!(alter(&fixture, vec![], both), done(&["a,=", "b"]));
    let a = ("a,=".to_owned(), 0, vec![(1, 4096), (2, 16_384)]);
    let b = ("b".to_owned(), 0, vec![(1, 8192)]);
    assert_eq!(describe(&fixture, &[]), [a.clone(), b.clone()]);
    let unknown = ("c".to_owned(), 91, vec![]);
    let twice = ("b".to_owned(), 92, vec![]);
    assert_eq!(describe(&fixture, &["b", "c", "b"]), [twice, unknown]);
    assert_eq!(
        alter(&fixture, vec![deletion("a,=", 1)], vec![]),
        done(&["a,="])
    );
    let a = ("a,=".to_owned(), 0, vec![(2, 16_384)]);
    assert_eq!(describe(&fixture, &["a,="]), [a]);
}

#[test]
fn one_invalid_change_rejects_all_changes_of_a_user() {
    let fixture = Fixture::new();
    let mut short = upsertion("short", 2, 4096);
    short.salted_password = vec![2; 32].into();
    let wrong = vec![
        upsertion("few", 1, 4095),
        upsertion("many", 1, 16_385),
        upsertion("none", 3, 4096),
        upsertion("twice", 1, 4096),
        upsertion("twice", 1, 4096),
        upsertion("half", 1, 4096),
        upsertion("half", 9, 4096),
        upsertion("", 1, 4096),
        short,
    ];
    let results = alter(&fixture, vec![deletion("gone", 1)], wrong);
    let results: Vec<(&str, i16)> = results
        .iter()
        .map(|(user, code)| (&**user, *code))
        .collect();
    let expected = [
        ("", 93),
        ("few", 93),
        ("gone", 91),
        ("half", 33),
        ("many", 93),
        ("none", 33),
        ("short", 93),
        ("twice", 92),
    ];
    assert_eq!(results, expected);
    assert_eq!(describe(&fixture, &[]), []);
}
