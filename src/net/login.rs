//! A network on which every new connection logs in by SASL before anybody gets it.
//!
//! Lies over the one that makes connections, with TLS or without. Used between brokers, towards controllers and by clients in
//! Rust. Invariant: what comes out of [`connect`](Network::connect) is authenticated, and so is the broker where
//! the mechanism has that.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::access_token::TokenCache;
use super::connector::Random;
use super::error::NetError;
use super::listener::{ListenOptions, Listener};
use super::network::{Connecting, Network};
use super::question::ask;
use super::transport::Transport;
use milena_security::sasl::{ClientExchange, ClientLogin};
use milena_wire::message;
use milena_wire::protocol::messages::{
    Request, RequestResponsePair, SaslAuthenticateRequest, SaslHandshakeRequest, StrBytes,
};
use milena_wire::protocol::{decode_response, encode_request};

/// The versions in which it speaks: every broker since Kafka 2.2 knows them, and tells how long a login holds.
const VERSION: i16 = 1;
/// How we call ourselves meanwhile.
const CLIENT_ID: &str = "milena";

/// See the module.
pub struct LoggingIn {
    network: Arc<dyn Network>,
    login: Arc<ClientLogin>,
    random: Random,
    lifetimes: Arc<Mutex<Lifetimes>>,
    /// The network to the OAuth issuer.
    issuer_network: Arc<dyn Network>,
    tokens: Arc<TokenCache>,
    rejections: Arc<Mutex<Rejections>>,
}

/// The message of each peer that rejected the last login.
type Rejections = BTreeMap<(String, u16), String>;

/// Why a login did not complete.
enum LoginError {
    /// The broker rejected the mechanism or the credentials. A retry would fail too.
    Rejected(String),
    /// Any other cause, such as a closed connection.
    Failed(String),
}

impl From<String> for LoginError {
    fn from(reason: String) -> LoginError {
        LoginError::Failed(reason)
    }
}

/// How long each peer let the last connection be used.
type Lifetimes = BTreeMap<(String, u16), Duration>;

impl LoggingIn {
    /// Logs in on each connection of this network.
    pub fn over(network: Arc<dyn Network>, login: ClientLogin, random: Random) -> LoggingIn {
        LoggingIn {
            issuer_network: Arc::clone(&network),
            tokens: Arc::default(),
            network,
            login: Arc::new(login),
            random,
            lifetimes: Arc::default(),
            rejections: Arc::default(),
        }
    }

    /// Requests OAUTHBEARER tokens over this network, which must not add the TLS of the brokers.
    pub fn with_issuer_network(self, issuer_network: Arc<dyn Network>) -> LoggingIn {
        LoggingIn {
            issuer_network,
            ..self
        }
    }

    /// Returns the message with which a peer rejected the last connection attempt, if it did.
    pub fn rejection(&self, host: &str, port: u16) -> Option<String> {
        let rejections = self.rejections.lock();
        let rejections = rejections.unwrap_or_else(PoisonError::into_inner);
        rejections.get(&(host.to_owned(), port)).cloned()
    }
}

impl Network for LoggingIn {
    fn resolve(&self, host: &str, port: u16) -> io::Result<SocketAddr> {
        self.network.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.network.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let connecting = self.network.connect(host, port);
        let (login, random) = (Arc::clone(&self.login), (self.random)());
        let (lifetimes, peer) = (Arc::clone(&self.lifetimes), (host.to_owned(), port));
        let issuer_network = Arc::clone(&self.issuer_network);
        let tokens = Arc::clone(&self.tokens);
        let rejections = Arc::clone(&self.rejections);
        Box::pin(async move {
            let rejections = || rejections.lock().unwrap_or_else(PoisonError::into_inner);
            rejections().remove(&peer);
            let mut is_cached_token = false;
            let begun = match login.credentials() {
                Some(credentials) => {
                    let token = tokens.get(credentials, issuer_network).await;
                    let token = token.inspect_err(|error| {
                        if error.kind() == io::ErrorKind::PermissionDenied {
                            let message = format!("authentication failed for {login:?}: {error}");
                            rejections().insert(peer.clone(), message);
                        }
                    })?;
                    is_cached_token = !token.is_new;
                    ClientExchange::begin_with_token(credentials, &token.value)
                }
                None => ClientExchange::begin(&login, random),
            };
            let mut transport = connecting.await?;
            let lifetime = log_in(&mut transport, &login, begun).await;
            let lifetime = lifetime.map_err(|error| {
                // After a network failure the token is still good, and the issuer may be unavailable.
                if matches!(error, LoginError::Rejected(_)) {
                    tokens.discard();
                }
                match error {
                    // A cached token may have expired, so the next attempt can succeed with a new one.
                    LoginError::Rejected(reason) if !is_cached_token => {
                        let message = format!("authentication failed for {login:?}: {reason}");
                        rejections().insert(peer.clone(), message.clone());
                        io::Error::new(io::ErrorKind::PermissionDenied, message)
                    }
                    LoginError::Rejected(reason) | LoginError::Failed(reason) => {
                        io::Error::other(format!("the login as {login:?} failed: {reason}"))
                    }
                }
            })?;
            let mut lifetimes = lifetimes.lock().unwrap_or_else(PoisonError::into_inner);
            match lifetime {
                Some(lifetime) => lifetimes.insert(peer, lifetime),
                None => lifetimes.remove(&peer),
            };
            Ok(transport)
        })
    }

    fn lifetime(&self, host: &str, port: u16) -> Option<Duration> {
        let lifetimes = self.lifetimes.lock();
        let lifetimes = lifetimes.unwrap_or_else(PoisonError::into_inner);
        lifetimes.get(&(host.to_owned(), port)).copied()
    }
}

/// Logs in, and gives how long that holds; `None` is for ever.
async fn log_in(
    transport: &mut Transport,
    login: &ClientLogin,
    (mut client, mut said): (ClientExchange, Vec<u8>),
) -> Result<Option<Duration>, LoginError> {
    let mechanism = login.mechanism.name();
    let handshake = message!(SaslHandshakeRequest {
        mechanism: StrBytes::from(mechanism),
    });
    let answer = exchange(transport, handshake).await?;
    if answer.error_code != 0 {
        let enabled: Vec<&str> = answer.mechanisms.iter().map(|name| &**name).collect();
        let enabled = enabled.join(", ");
        return Err(LoginError::Rejected(format!(
            "the broker has only {enabled}"
        )));
    }
    loop {
        let token = message!(SaslAuthenticateRequest {
            auth_bytes: said.into(),
        });
        let answer = exchange(transport, token).await?;
        if answer.error_code != 0 {
            let reason = answer.error_message;
            return Err(LoginError::Rejected(reason.map_or_else(
                || format!("error {}", answer.error_code),
                |reason| reason.to_string(),
            )));
        }
        match client.answer(&answer.auth_bytes)? {
            Some(next) => said = next,
            None => {
                let lifetime = u64::try_from(answer.session_lifetime_ms).unwrap_or(0);
                return Ok((lifetime > 0).then(|| Duration::from_millis(lifetime)));
            }
        }
    }
}

async fn exchange<R>(transport: &mut Transport, request: R) -> Result<R::Response, String>
where
    R: Request + RequestResponsePair,
{
    let request = encode_request(0, VERSION, Some(CLIENT_ID), &request);
    let frame = ask(transport, request.map_err(|error| error.to_string())?).await?;
    let answer = decode_response::<R::Response>(frame, VERSION);
    answer
        .map(|(_, answer)| answer)
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

    use super::*;
    use crate::http_client::tests::ScriptedServer;
    use milena_security::sasl::{Jaas, Mechanism};
    use milena_wire::protocol::messages::{
        Answer, SaslAuthenticateResponse, SaslHandshakeResponse,
    };
    use milena_wire::protocol::{decode_body, encode_response, parse_request};

    /// One connection, to the test.
    struct Pipe(Mutex<Option<DuplexStream>>);

    impl Network for Pipe {
        fn resolve(&self, _: &str, _: u16) -> io::Result<SocketAddr> {
            unreachable!("nobody listens")
        }

        fn listen(&self, _: SocketAddr, _: &ListenOptions) -> Result<Listener, NetError> {
            unreachable!("nobody listens")
        }

        fn connect(&self, _: &str, _: u16) -> Connecting {
            let pipe = self.0.lock().unwrap().take().expect("one connection");
            Box::pin(std::future::ready(Ok(Transport::Pipe(pipe))))
        }
    }

    async fn answer<R: Request>(pipe: &mut DuplexStream, answer: impl Answer) -> R {
        let size = pipe.read_u32().await.unwrap();
        let mut frame = vec![0; size as usize];
        pipe.read_exact(&mut frame).await.unwrap();
        let head = parse_request(frame.into()).unwrap();
        let bytes = encode_response(head.correlation_id, head.api_version, &answer).unwrap();
        pipe.write_all(&bytes.read_to_bytes().unwrap())
            .await
            .unwrap();
        decode_body(head.body, head.api_version).unwrap()
    }

    /// What comes of a connection to a broker that answers this way, and how long it may be used.
    async fn connect(
        answered: SaslAuthenticateResponse,
    ) -> (io::Result<Transport>, Option<Duration>) {
        let (ours, mut theirs) = tokio::io::duplex(4096);
        let login = ClientLogin::new(Mechanism::Plain, "alice", "secret", false);
        let network = Arc::new(Pipe(Mutex::new(Some(ours))));
        let network = LoggingIn::over(network, login, Arc::new(|| [1; 16]));
        let serving = async {
            let request: SaslHandshakeRequest =
                answer(&mut theirs, SaslHandshakeResponse::default()).await;
            assert_eq!(&*request.mechanism, "PLAIN");
            let request: SaslAuthenticateRequest = answer(&mut theirs, answered).await;
            assert_eq!(request.auth_bytes, Bytes::from_static(b"\0alice\0secret"));
        };
        let (connected, ()) = tokio::join!(network.connect("peer", 9092), serving);
        assert_eq!(network.lifetime("other", 9092), None);
        (connected, network.lifetime("peer", 9092))
    }

    #[tokio::test]
    async fn a_connection_is_handed_out_when_its_login_is_done() {
        let lifetime = message!(SaslAuthenticateResponse {
            session_lifetime_ms: 9000
        });
        let (connected, lifetime) = connect(lifetime).await;
        assert!(connected.is_ok());
        assert_eq!(lifetime, Some(Duration::from_secs(9)));
    }

    #[tokio::test]
    async fn a_login_that_fails_is_told_without_the_password() {
        let refused = message!(SaslAuthenticateResponse {
            error_code: 58,
            error_message: Some("no".into()),
        });
        let (connected, _) = connect(refused).await;
        let error = connected.unwrap_err().to_string();
        assert_eq!(error, "authentication failed for alice by PLAIN: no");
    }

    #[tokio::test(start_paused = true)]
    async fn a_token_is_kept_when_the_broker_closes_the_connection() {
        let jaas = r#"OAuthBearerLoginModule required clientId="app" clientSecret="hush";"#;
        let jaas = Jaas::parse(jaas).unwrap();
        let endpoint = |key: &str| {
            key.ends_with(".url")
                .then(|| "http://issuer.test/".to_owned())
        };
        let login = ClientLogin::configure(Mechanism::OauthBearer, &jaas, endpoint).unwrap();
        let token = "HTTP/1.0 200 OK\r\n\r\n{\"access_token\":\"t\",\"expires_in\":100}";
        let issuer = ScriptedServer::new(&[token, token]);
        let broker = ScriptedServer::new(&["", ""]);
        let network = LoggingIn::over(broker, login, Arc::new(|| [1; 16]));
        let network = network.with_issuer_network(issuer.clone());
        for _ in 0..2 {
            let error = network.connect("peer", 9092).await.unwrap_err().to_string();
            assert!(error.starts_with("the login as app"), "{error}");
        }
        assert_eq!(issuer.requests().len(), 1);
    }
}
