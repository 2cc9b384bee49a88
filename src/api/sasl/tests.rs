//! Tests of a SASL listener from the client's point of view.

use proptest::prelude::*;

use super::*;
use crate::dispatch::Dispatcher;
use crate::tests::fixture::Fixture;
use milena_net::kerberos::{Accepting, Acceptor};
use milena_security::ScramMechanism;
use milena_security::sasl::kerberos::{AcceptedTicket, KerberosError, NameRules};
use milena_security::sasl::{ClientExchange, ClientLogin, Jaas, Mechanism, PlainUsers, Rules};
use milena_wire::message;
use milena_wire::protocol::messages::{
    Answer, ApiVersionsRequest, ApiVersionsResponse, MetadataRequest, Request,
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};
use milena_wire::protocol::{decode_response, encode_request};

/// A connection to a listener with the users alice and bob, whose PLAIN sessions last 5 seconds.
struct Client {
    service: Authenticated<Dispatcher>,
    connection: Rc<Connection>,
}

impl Client {
    fn new() -> Client {
        Client::with(None)
    }

    fn with_kerberos() -> Client {
        Client::with(Some(KerberosListener {
            acceptor: Box::new(NamesAsTickets),
            rules: NameRules::read("DEFAULT").unwrap(),
            lifetime_ms: Some(7000),
        }))
    }

    fn with(kerberos: Option<KerberosListener>) -> Client {
        let fixture = Fixture::new();
        let jaas = r#"PlainLoginModule required user_alice="secret" user_bob="secret";"#;
        let rules = Rules {
            mechanisms: vec![
                (Mechanism::Plain, Some(5000)),
                (Mechanism::Scram(ScramMechanism::Sha256), None),
            ],
            plain: PlainUsers::of(&Jaas::parse(jaas).unwrap()),
            receive_bytes_max: 1000,
            failure_delay_ms: 300,
        };
        let authenticator = Authenticator {
            rules: rules.into(),
            kerberos: kerberos.map(Into::into),
            users: Box::new(NoUsers),
            clock: fixture.gateway.data.clock,
            random: std::sync::Arc::new(|| [5; 16]),
        };
        let connection = Connection::anonymous("SASL_PLAINTEXT", "127.0.0.1");
        let dispatcher = Dispatcher::new(Rc::clone(&fixture.gateway), connection);
        let connection = Rc::clone(dispatcher.connection());
        let service = Authenticated::new(
            dispatcher,
            Some(Rc::new(authenticator)),
            Rc::clone(&connection),
        );
        Client {
            service,
            connection,
        }
    }

    async fn send<R: Request>(&self, version: i16, request: R) -> Reply {
        let frame = encode_request(7, version, Some("test"), &request).unwrap();
        self.service.call(frame.slice(4..)).await
    }

    async fn request<R: Request, A: Answer>(&self, version: i16, request: R) -> A {
        let reply = self.send(version, request).await;
        let (Reply::Respond(response) | Reply::RespondAndClose(response, _)) = reply else {
            panic!("{reply:?}");
        };
        let response = Bytes::from(response.read_to_bytes().unwrap());
        decode_response(response.slice(4..), version).unwrap().1
    }

    /// Returns the error code of a handshake and the enabled mechanisms.
    async fn handshake(&self, version: i16, mechanism: &str) -> (i16, String) {
        let request = message!(SaslHandshakeRequest {
            mechanism: mechanism.into()
        });
        let response: SaslHandshakeResponse = self.request(version, request).await;
        let names: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
        (response.error_code, names.join(","))
    }

    /// Sends a SASL message. Returns the error code and the session lifetime.
    async fn authenticate(&self, token: &[u8]) -> (i16, i64) {
        let request = message!(SaslAuthenticateRequest {
            auth_bytes: token.to_vec().into()
        });
        let response: SaslAuthenticateResponse = self.request(2, request).await;
        (response.error_code, response.session_lifetime_ms)
    }

    async fn log_in(&self, token: &[u8]) -> (i16, i64) {
        assert_eq!(self.handshake(1, "PLAIN").await.0, 0);
        self.authenticate(token).await
    }

    async fn is_served(&self) -> bool {
        let reply = self.send(12, MetadataRequest::default()).await;
        matches!(reply, Reply::Respond(_))
    }
}

const ALICE: &[u8] = b"\0alice\0secret";

#[tokio::test(start_paused = true)]
async fn only_authenticated_clients_are_served() {
    let client = Client::new();
    assert!(client.service.awaits_login());
    assert_eq!(client.service.frame_bytes_max(), 1000);
    let versions: ApiVersionsResponse = client.request(0, ApiVersionsRequest::default()).await;
    assert!(versions.api_keys.iter().any(|api| api.api_key == 36));
    assert!(!client.is_served().await);

    let client = Client::new();
    assert_eq!(client.log_in(ALICE).await, (0, 5000));
    assert_eq!(&*client.connection.principal().name, "alice");
    assert!(client.is_served().await);
    assert!(!client.service.awaits_login());
    assert_eq!(client.service.frame_bytes_max(), usize::MAX);
}

#[tokio::test(start_paused = true)]
async fn a_wrong_password_fails_after_a_delay_and_closes_the_connection() {
    let client = Client::new();
    let begun = tokio::time::Instant::now();
    assert_eq!(client.log_in(b"\0alice\0wrong").await, (58, 0));
    assert_eq!(begun.elapsed().as_millis(), 300);
    let again = message!(SaslAuthenticateRequest {
        auth_bytes: ALICE.to_vec().into()
    });
    assert!(matches!(client.send(2, again).await, Reply::Close(_)));
    assert_eq!(&*client.connection.principal().name, "ANONYMOUS");
}

#[tokio::test(start_paused = true)]
async fn an_unsupported_mechanism_is_rejected_with_the_enabled_ones() {
    let refused = Client::new().handshake(1, "SCRAM-SHA-512").await;
    assert_eq!(refused, (33, "PLAIN,SCRAM-SHA-256".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn a_client_that_does_not_reauthenticate_in_time_is_disconnected() {
    let client = Client::new();
    client.log_in(ALICE).await;
    // Too soon.
    assert_eq!(client.handshake(1, "PLAIN").await.0, 34);
    tokio::time::sleep(std::time::Duration::from_millis(4000)).await;
    assert_eq!(client.log_in(ALICE).await, (0, 5000));
    tokio::time::sleep(std::time::Duration::from_millis(4000)).await;
    assert!(client.is_served().await);
    tokio::time::sleep(std::time::Duration::from_millis(1000)).await;
    assert!(!client.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn reauthentication_cannot_change_the_principal() {
    let client = Client::new();
    client.log_in(ALICE).await;
    tokio::time::sleep(std::time::Duration::from_millis(2000)).await;
    assert_eq!(client.log_in(b"\0bob\0secret").await.0, 58);
    assert_eq!(&*client.connection.principal().name, "alice");
    assert!(!client.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn another_request_during_the_exchange_returns_illegal_sasl_state() {
    let client = Client::new();
    client.handshake(1, "PLAIN").await;
    let response: ApiVersionsResponse = client.request(3, ApiVersionsRequest::default()).await;
    assert_eq!((response.error_code, response.api_keys.len()), (34, 0));
    assert!(!client.is_served().await);

    let client = Client::new();
    client.handshake(1, "PLAIN").await;
    assert_eq!(client.handshake(1, "PLAIN").await, (34, String::new()));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn arbitrary_frames_neither_authenticate_nor_panic(
        frames in proptest::collection::vec(
            (
                prop_oneof![Just(17i16), Just(36), Just(18), any::<i16>()],
                0i16..4,
                proptest::collection::vec(any::<u8>(), 0..40),
            ),
            1..6,
        ),
    ) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let client = Client::new();
            for (key, version, rest) in frames {
                let head = [&key.to_be_bytes()[..], &version.to_be_bytes(), &[0; 4], &[0xff; 2]];
                let frame = [head.concat(), rest].concat();
                client.service.call(frame.into()).await;
            }
            assert_eq!(&*client.connection.principal().name, "ANONYMOUS");
            assert!(client.service.awaits_login());
        });
    }
}

#[tokio::test(start_paused = true)]
async fn handshake_version_0_is_followed_by_raw_sasl_messages() {
    let client = Client::new();
    assert_eq!(client.handshake(0, "SCRAM-SHA-256").await.0, 0);
    let mechanism = Mechanism::Scram(ScramMechanism::Sha256);
    let login = ClientLogin::new(mechanism, "carl", "secret", false);
    let (_, first) = ClientExchange::begin(&login, [1; 16]);
    let Reply::Respond(challenge) = client.service.call(first.into()).await else {
        panic!("a challenge is due");
    };
    let challenge = challenge.read_to_bytes().unwrap();
    let length = u32::from_be_bytes(*challenge.first_chunk().unwrap());
    assert_eq!(length as usize, challenge.len() - 4);
    assert!(challenge[4..].starts_with(b"r="));
    let end = client.service.call(Bytes::from_static(b"c=biws")).await;
    assert!(matches!(end, Reply::Close(_)));
}

/// Takes a token's text after the tag for the client's principal.
struct NamesAsTickets;

impl Acceptor for NamesAsTickets {
    fn accept(&self, token: Vec<u8>) -> Accepting<'_> {
        Box::pin(async move {
            tokio::task::yield_now().await;
            match str::from_utf8(&token[1..]).unwrap() {
                "busy" => Err(KerberosError::Unavailable("overloaded".to_owned())),
                client => Ok(AcceptedTicket::without_cryptography(client, b"")),
            }
        })
    }
}

const NO_LAYER: &[u8] = b"signed \x01\0\0\0";

#[tokio::test(start_paused = true)]
async fn a_kerberos_user_logs_in_and_must_keep_its_principal() {
    let client = Client::with_kerberos();
    assert_eq!(
        client.handshake(1, "GSSAPI").await,
        (0, "GSSAPI,PLAIN,SCRAM-SHA-256".to_owned())
    );
    assert_eq!(client.authenticate(b"\x60alice@TEST").await, (0, 0));
    assert!(client.service.awaits_login());
    assert_eq!(client.authenticate(NO_LAYER).await, (0, 7000));
    assert_eq!(&*client.connection.principal().name, "alice");
    assert!(client.is_served().await);

    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(client.handshake(1, "GSSAPI").await.0, 0);
    assert_eq!(client.authenticate(b"\x60bob@TEST").await, (0, 0));
    assert_eq!(client.authenticate(NO_LAYER).await, (58, 0));
    assert!(!client.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn a_ticket_without_a_handshake_is_accepted_only_with_kerberos() {
    let ticket = Bytes::from_static(b"\x60alice@TEST");
    assert!(matches!(
        Client::new().service.call(ticket.clone()).await,
        Reply::Close(_)
    ));
    assert_eq!(Client::new().handshake(1, "GSSAPI").await.0, 33);

    let client = Client::with_kerberos();
    assert!(matches!(
        client.service.call(ticket).await,
        Reply::Respond(_)
    ));
    assert!(matches!(
        client.service.call(NO_LAYER.into()).await,
        Reply::Silent
    ));
    assert!(client.is_served().await);
}

#[tokio::test(start_paused = true)]
async fn only_a_definite_kerberos_failure_has_an_error_code() {
    let client = Client::with_kerberos();
    client.handshake(1, "GSSAPI").await;
    assert_eq!(client.authenticate(b"\x60alice@OTHER").await, (58, 0));
    assert!(!client.is_served().await);

    let client = Client::with_kerberos();
    client.handshake(1, "GSSAPI").await;
    let request = message!(SaslAuthenticateRequest {
        auth_bytes: b"\x60busy".to_vec().into()
    });
    assert!(matches!(client.send(2, request).await, Reply::Close(_)));
}
