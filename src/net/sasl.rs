//! Client-side SASL: a [`Network`] wrapper that authenticates every new connection.
//!
//! It wraps a plaintext or TLS network, and is used between brokers, towards controllers and by the
//! Rust clients. Invariant: a connection returned by [`connect`](Network::connect) is
//! authenticated, mutually if the mechanism supports it.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::access_token::TokenCache;
use super::connector::Random;
use super::error::NetError;
use super::kerberos::Tickets;
use super::listener::{ListenOptions, Listener};
use super::network::{Connecting, Network};
use super::round_trip::round_trip;
use super::transport::Transport;
use milena_security::sasl::kerberos::{KerberosClient, KerberosError};
use milena_security::sasl::{ClientExchange, ClientLogin, Credentials};
use milena_wire::message;
use milena_wire::protocol::messages::{
    Request, RequestResponsePair, SaslAuthenticateRequest, SaslHandshakeRequest, StrBytes,
};
use milena_wire::protocol::{decode_response, encode_request};

/// The version of both SASL requests. Kafka supports it since 2.2, and it returns the session
/// lifetime.
const VERSION: i16 = 1;
/// The client id in SASL requests.
const CLIENT_ID: &str = "milena";

/// A [`Network`] whose outgoing connections are authenticated with SASL.
#[derive(Clone)]
pub struct SaslNetwork {
    network: Arc<dyn Network>,
    login: Arc<Credentials>,
    /// The tickets of a Kerberos login.
    tickets: Option<Arc<Tickets>>,
    random: Random,
    lifetimes: Arc<Mutex<Lifetimes>>,
    /// The network to the OAuth issuer.
    issuer_network: Arc<dyn Network>,
    tokens: Arc<TokenCache>,
    /// Replaces the issuer.
    token_source: Option<TokenSource>,
    rejections: Arc<Mutex<Rejections>>,
}

/// Returns a new OAUTHBEARER token for each connection.
pub type TokenSource =
    Arc<dyn Fn() -> Pin<Box<dyn Future<Output = io::Result<String>> + Send>> + Send + Sync>;

/// A host and a port.
type Peer = (String, u16);

/// The message of each peer that rejected the last login.
type Rejections = BTreeMap<Peer, String>;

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

impl From<KerberosError> for LoginError {
    fn from(error: KerberosError) -> LoginError {
        match error {
            KerberosError::Rejected(reason) => LoginError::Rejected(reason),
            KerberosError::Unavailable(reason) => LoginError::Failed(reason),
        }
    }
}

/// The start of a login.
struct Begun {
    client: Client,
    message: Vec<u8>,
    /// Whether the message has a token or a ticket that was obtained for an earlier login.
    is_cached: bool,
}

enum Client {
    Secret(ClientExchange),
    Kerberos(KerberosClient),
}

impl Client {
    fn answer(&mut self, challenge: &[u8]) -> Result<Option<Vec<u8>>, LoginError> {
        match self {
            Client::Secret(client) => Ok(client.answer(challenge)?),
            Client::Kerberos(client) => Ok(client.answer(challenge)?),
        }
    }
}

/// The session lifetime that each peer granted to the last connection.
type Lifetimes = BTreeMap<Peer, Duration>;

impl SaslNetwork {
    /// Wraps `network`.
    pub fn over(network: Arc<dyn Network>, login: ClientLogin, random: Random) -> SaslNetwork {
        SaslNetwork::with_credentials(network, Credentials::Secret(login), random)
    }

    /// Like [`SaslNetwork::over`], for any mechanism.
    pub fn with_credentials(
        network: Arc<dyn Network>,
        login: Credentials,
        random: Random,
    ) -> SaslNetwork {
        SaslNetwork {
            tickets: match &login {
                Credentials::Secret(_) => None,
                Credentials::Kerberos(login) => Some(Tickets::of(login.clone())),
            },
            issuer_network: Arc::clone(&network),
            tokens: Arc::default(),
            token_source: None,
            network,
            login: Arc::new(login),
            random,
            lifetimes: Arc::default(),
            rejections: Arc::default(),
        }
    }

    /// Requests OAUTHBEARER tokens over this network, which must not add the TLS of the brokers.
    pub fn with_issuer_network(self, issuer_network: Arc<dyn Network>) -> SaslNetwork {
        SaslNetwork {
            issuer_network,
            ..self
        }
    }

    /// Logs in with the tokens of `source`. The login's mechanism must be OAUTHBEARER.
    pub fn with_token_source(self, source: TokenSource) -> SaslNetwork {
        SaslNetwork {
            token_source: Some(source),
            ..self
        }
    }

    /// Returns the message with which a peer rejected the last connection attempt, if it did.
    pub fn rejection(&self, host: &str, port: u16) -> Option<String> {
        self.rejections().get(&(host.to_owned(), port)).cloned()
    }

    fn rejections(&self) -> MutexGuard<'_, Rejections> {
        self.rejections
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    /// Obtains the token of OAUTHBEARER, or begins a login with a password.
    async fn begin_with_secret(
        &self,
        login: &ClientLogin,
        random: [u8; 16],
        peer: &Peer,
    ) -> io::Result<Begun> {
        let mut is_cached = false;
        let (client, message) = match (&self.token_source, login.credentials()) {
            (Some(source), _) => ClientExchange::begin_with_own_token(&source().await?),
            (None, Some(credentials)) => {
                let token = self
                    .tokens
                    .get(credentials, Arc::clone(&self.issuer_network))
                    .await;
                let token = token.inspect_err(|error| {
                    if error.kind() == io::ErrorKind::PermissionDenied {
                        self.report(LoginError::Rejected(error.to_string()), peer);
                    }
                })?;
                is_cached = !token.is_new;
                ClientExchange::begin_with_token(credentials, &token.value)
            }
            (None, None) => ClientExchange::begin(login, random),
        };
        let client = Client::Secret(client);
        Ok(Begun {
            client,
            message,
            is_cached,
        })
    }

    /// Opens a connection and begins its login.
    async fn begin(
        &self,
        connecting: Connecting,
        random: [u8; 16],
        peer: &Peer,
    ) -> io::Result<(Transport, Begun)> {
        if let Credentials::Secret(login) = &*self.login {
            let begun = self.begin_with_secret(login, random, peer).await?;
            return Ok((connecting.await?, begun));
        }
        // A host that is down must cause no requests to the KDC.
        let transport = connecting.await?;
        let tickets = self.tickets.as_ref().expect("a Kerberos login has tickets");
        let ticket = tickets.begin(&peer.0).await;
        let ticket = ticket.map_err(|error| self.report(error.into(), peer))?;
        let begun = Begun {
            client: Client::Kerberos(ticket.client),
            message: ticket.token,
            is_cached: ticket.is_cached,
        };
        Ok((transport, begun))
    }

    /// Converts an error, and remembers it if it is a rejection.
    fn report(&self, error: LoginError, peer: &Peer) -> io::Error {
        let login = &self.login;
        match error {
            LoginError::Rejected(reason) => {
                let message = format!("authentication failed for {login:?}: {reason}");
                self.rejections().insert(peer.clone(), message.clone());
                io::Error::new(io::ErrorKind::PermissionDenied, message)
            }
            LoginError::Failed(reason) => {
                io::Error::other(format!("the login as {login:?} failed: {reason}"))
            }
        }
    }
}

impl Network for SaslNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.network.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.network.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let connecting = self.network.connect(host, port);
        let random = (self.random)();
        let peer = (host.to_owned(), port);
        let network = self.clone();
        Box::pin(async move {
            network.rejections().remove(&peer);
            let (mut transport, begun) = network.begin(connecting, random, &peer).await?;
            let is_cached = begun.is_cached;
            let lifetime = log_in(&mut transport, network.login.mechanism(), begun).await;
            let lifetime = lifetime.map_err(|error| {
                // After a network failure the token or ticket is still good, and its issuer may be
                // unavailable.
                let LoginError::Rejected(reason) = error else {
                    return network.report(error, &peer);
                };
                network.tokens.discard();
                if let Some(tickets) = &network.tickets {
                    tickets.discard(&peer.0);
                }
                // A cached one may be outdated, so the next attempt can succeed with a new one.
                let error = if is_cached {
                    LoginError::Failed(reason)
                } else {
                    LoginError::Rejected(reason)
                };
                network.report(error, &peer)
            })?;
            let mut lifetimes = network
                .lifetimes
                .lock()
                .unwrap_or_else(PoisonError::into_inner);
            match lifetime {
                Some(lifetime) => lifetimes.insert(peer, lifetime),
                None => lifetimes.remove(&peer),
            };
            Ok(transport)
        })
    }

    fn lifetime(&self, host: &str, port: u16) -> Option<Duration> {
        self.lifetimes
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .get(&(host.to_owned(), port))
            .copied()
    }
}

/// Runs the SASL exchange. Returns the session lifetime, or `None` if it is unlimited.
async fn log_in(
    transport: &mut Transport,
    mechanism: &'static str,
    begun: Begun,
) -> Result<Option<Duration>, LoginError> {
    let (mut client, mut message) = (begun.client, begun.message);
    let handshake = message!(SaslHandshakeRequest {
        mechanism: StrBytes::from(mechanism),
    });
    let response = exchange(transport, handshake).await?;
    if response.error_code != 0 {
        let enabled: Vec<&str> = response.mechanisms.iter().map(|name| &**name).collect();
        let enabled = enabled.join(", ");
        return Err(LoginError::Rejected(format!(
            "the broker does not enable {mechanism}; its mechanisms are {enabled}"
        )));
    }
    loop {
        let token = message!(SaslAuthenticateRequest {
            auth_bytes: message.into(),
        });
        let response = exchange(transport, token).await?;
        if response.error_code != 0 {
            let reason = response.error_message;
            return Err(LoginError::Rejected(reason.map_or_else(
                || format!("error {}", response.error_code),
                |reason| reason.to_string(),
            )));
        }
        match client.answer(&response.auth_bytes)? {
            Some(next) => message = next,
            None => {
                let lifetime = u64::try_from(response.session_lifetime_ms).unwrap_or(0);
                return Ok((lifetime > 0).then(|| Duration::from_millis(lifetime)));
            }
        }
    }
}

async fn exchange<R>(transport: &mut Transport, request: R) -> Result<R::Response, String>
where
    R: Request + RequestResponsePair,
{
    let request =
        encode_request(0, VERSION, Some(CLIENT_ID), &request).map_err(|error| error.to_string())?;
    let frame = round_trip(transport, request).await?;
    decode_response::<R::Response>(frame, VERSION)
        .map(|(_, response)| response)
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

    /// A network with a single connection, which leads to the test.
    struct Pipe(Mutex<Option<DuplexStream>>);

    impl Network for Pipe {
        fn resolve(&self, _: &str, _: u16) -> io::Result<Vec<SocketAddr>> {
            unreachable!("the client does not listen")
        }

        fn listen(&self, _: SocketAddr, _: &ListenOptions) -> Result<Listener, NetError> {
            unreachable!("the client does not listen")
        }

        fn connect(&self, _: &str, _: u16) -> Connecting {
            let pipe = self.0.lock().unwrap().take().expect("one connection");
            Box::pin(std::future::ready(Ok(Transport::Pipe(pipe))))
        }
    }

    async fn respond<R: Request>(pipe: &mut DuplexStream, response: impl Answer) -> R {
        let size = pipe.read_u32().await.unwrap();
        let mut frame = vec![0; size as usize];
        pipe.read_exact(&mut frame).await.unwrap();
        let head = parse_request(frame.into()).unwrap();
        let bytes = encode_response(head.correlation_id, head.api_version, &response).unwrap();
        pipe.write_all(&bytes.read_to_bytes().unwrap())
            .await
            .unwrap();
        decode_body(head.body, head.api_version).unwrap()
    }

    /// Connects to a broker that sends this response. Returns the result and the session lifetime.
    async fn connect(
        response_to_send: SaslAuthenticateResponse,
    ) -> (io::Result<Transport>, Option<Duration>) {
        let (ours, mut theirs) = tokio::io::duplex(4096);
        let login = ClientLogin::new(Mechanism::Plain, "alice", "secret", false);
        let network = Arc::new(Pipe(Mutex::new(Some(ours))));
        let network = SaslNetwork::over(network, login, Arc::new(|| [1; 16]));
        let serving = async {
            let request: SaslHandshakeRequest =
                respond(&mut theirs, SaslHandshakeResponse::default()).await;
            assert_eq!(&*request.mechanism, "PLAIN");
            let request: SaslAuthenticateRequest = respond(&mut theirs, response_to_send).await;
            assert_eq!(request.auth_bytes, Bytes::from_static(b"\0alice\0secret"));
        };
        let (connected, ()) = tokio::join!(network.connect("peer", 9092), serving);
        assert_eq!(network.lifetime("other", 9092), None);
        (connected, network.lifetime("peer", 9092))
    }

    #[tokio::test]
    async fn connect_returns_after_authentication_and_records_the_session_lifetime() {
        let lifetime = message!(SaslAuthenticateResponse {
            session_lifetime_ms: 9000
        });
        let (connected, lifetime) = connect(lifetime).await;
        assert!(connected.is_ok());
        assert_eq!(lifetime, Some(Duration::from_secs(9)));
    }

    #[tokio::test]
    async fn an_authentication_error_does_not_contain_the_password() {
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
        let network = SaslNetwork::over(broker, login, Arc::new(|| [1; 16]));
        let network = network.with_issuer_network(issuer.clone());
        for _ in 0..2 {
            let error = network.connect("peer", 9092).await.unwrap_err().to_string();
            assert!(error.starts_with("the login as app"), "{error}");
        }
        assert_eq!(issuer.requests().len(), 1);
    }
}
