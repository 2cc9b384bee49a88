//! Tests of the delegation token requests, and of authentication with a token.

use std::rc::Rc;
use std::sync::Arc;

use super::*;
use crate::connection::Connection;
use crate::sasl::ClusterUsers;
use crate::tests::fixture::Fixture;
use milena_security::ScramMechanism;
use milena_security::sasl::{Login, Users};
use milena_wire::protocol::messages::create_delegation_token_request::CreatableRenewers;
use milena_wire::protocol::messages::describe_delegation_token_request::DescribeDelegationTokenOwner;

const FILE: &[(&str, &str)] = &[
    ("delegation.token.secret.key", "s3cret"),
    ("delegation.token.max.lifetime.ms", "10000"),
    ("delegation.token.expiry.time.ms", "4000"),
];

impl Fixture {
    /// Returns a connection to the same broker that is authenticated as `user`.
    fn by(&self, user: &str, by_token: bool) -> Fixture {
        let mut fixture = self.through("PLAINTEXT");
        let connection = Connection::anonymous("PLAINTEXT", "127.0.0.1");
        connection.log_in(
            &Login {
                by_token,
                ..Login::of(user.to_owned())
            },
            milena_security::identity::Groups::NONE,
        );
        fixture.connection = Rc::new(connection);
        fixture
    }

    fn make_token(&self) -> CreateDelegationTokenResponse {
        let request = message!(CreateDelegationTokenRequest {
            renewers: vec![message!(CreatableRenewers {
                principal_type: "User".into(),
                principal_name: "renewer".into(),
            })],
            max_lifetime_ms: -1,
        });
        self.request(3, request)
    }

    /// Returns the error code and the new expiry.
    fn renew(&self, hmac: &[u8]) -> (i16, i64) {
        let request = message!(RenewDelegationTokenRequest {
            hmac: hmac.to_vec().into(),
            renew_period_ms: 2000,
        });
        let response: RenewDelegationTokenResponse = self.request(2, request);
        (response.error_code, response.expiry_timestamp_ms)
    }

    fn expire(&self, hmac: &[u8], period_ms: i64) -> i16 {
        let request = message!(ExpireDelegationTokenRequest {
            hmac: hmac.to_vec().into(),
            expiry_time_period_ms: period_ms,
        });
        let response: ExpireDelegationTokenResponse = self.request(2, request);
        response.error_code
    }

    /// Returns the error code and the owners of the described tokens.
    fn tokens(&self, owners: Option<&str>) -> (i16, Vec<String>) {
        let owner = |name: &str| {
            message!(DescribeDelegationTokenOwner {
                principal_type: "User".into(),
                principal_name: name.into(),
            })
        };
        let request = message!(DescribeDelegationTokenRequest {
            owners: owners.map(|name| vec![owner(name)])
        });
        let response: DescribeDelegationTokenResponse = self.request(3, request);
        let names = response
            .tokens
            .iter()
            .map(|token| token.principal_name.to_string());
        (response.error_code, names.collect())
    }
}

#[test]
fn anonymous_and_token_authenticated_clients_cannot_use_token_requests() {
    let fixture = Fixture::with_file(FILE);
    for client in [&fixture, &fixture.by("alice", true)] {
        assert_eq!(client.make_token().error_code, 64);
        assert_eq!(client.tokens(None).0, 64);
        assert_eq!((client.renew(b"x").0, client.expire(b"x", 1)), (64, 64));
    }
    let without_secret = Fixture::new().by("alice", false);
    assert_eq!(without_secret.make_token().error_code, 61);
}

#[test]
fn only_the_owner_and_renewers_can_describe_renew_and_expire_a_token() {
    let fixture = Fixture::with_file(FILE);
    let [alice, renewer, bob] = ["alice", "renewer", "bob"].map(|user| fixture.by(user, false));
    let made = alice.make_token();
    assert_eq!((made.error_code, &*made.principal_name), (0, "alice"));
    let times = (made.expiry_timestamp_ms, made.max_timestamp_ms);
    let issued = made.issue_timestamp_ms;
    assert_eq!(times, (issued + 4000, issued + 10_000));
    for (client, owner, count) in [
        (&alice, None, 1),
        (&renewer, Some("alice"), 1),
        (&renewer, Some("bob"), 0),
        (&bob, None, 0),
    ] {
        assert_eq!(client.tokens(owner), (0, vec!["alice".to_owned(); count]));
    }
    let (renewed, expires) = renewer.renew(&made.hmac);
    assert_eq!(renewed, 0);
    assert!((issued + 2000..=made.max_timestamp_ms).contains(&expires));
    assert_eq!(bob.renew(&made.hmac).0, 63);
    assert_eq!(alice.renew(b"another").0, 62);
    assert_eq!(alice.expire(&made.hmac, -1), 0);
    assert_eq!(alice.tokens(None), (0, vec![]));
}

#[test]
fn a_token_authenticates_its_owner_until_it_expires() {
    let fixture = Fixture::with_file(FILE);
    let alice = fixture.by("alice", false);
    let made = alice.make_token();
    let rules = fixture.gateway.config.tokens.clone().unwrap();
    let users = ClusterUsers {
        image: Arc::clone(&fixture.gateway.image),
        tokens: Some(rules.secret),
        secret: vec![1],
        bearers: None,
        clock: fixture.gateway.data.clock,
    };
    let find = |id: &str, by_token| users.find(ScramMechanism::Sha256, id, by_token).login;
    let login = Login {
        by_token: true,
        expires_ms: Some(made.expiry_timestamp_ms),
        ..Login::of("alice".to_owned())
    };
    assert_eq!(find(&made.token_id, true), Some(login));
    assert_eq!(find(&made.token_id, false), None);
    assert_eq!(find("another", true), None);
    assert_eq!(alice.expire(&made.hmac, 0), 0);
    assert_eq!(find(&made.token_id, true), None);
}
