//! OAUTHBEARER from end to end: a mock issuer on loopback, brokers that validate its tokens, and
//! clients and nodes that request them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use milena::broker::{EmbeddedCluster, Environment};
use milena::client::Client;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::binary::wait_until;
use crate::embedded_host::start;
use crate::monitoring::get;

const AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// An HTTPS issuer. It issues a token to every client whose secret is `secret`.
struct Issuer {
    url: String,
    truststore: NamedTempFile,
    tls: tokio_rustls::TlsAcceptor,
    key: EcdsaKeyPair,
    serves_keys: AtomicBool,
}

impl Issuer {
    async fn start() -> Arc<Issuer> {
        let own = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a key");
        let truststore = NamedTempFile::new().expect("a file");
        std::fs::write(&truststore, own.cert.pem()).expect("writable");
        let tls_key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
        #[allow(deprecated, reason = "the broker uses the same provider")]
        let provider = rustls::crypto::ring::default_provider();
        let config = rustls::ServerConfig::builder_with_provider(Arc::new(provider))
            .with_safe_default_protocol_versions()
            .expect("supported versions")
            .with_no_client_auth()
            .with_single_cert(vec![own.cert.der().clone()], tls_key)
            .expect("a matching key");
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new()).expect("a key");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let issuer = Arc::new(Issuer {
            url: format!("https://{}", listener.local_addr().expect("bound")),
            truststore,
            tls: Arc::new(config).into(),
            key: EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &SystemRandom::new())
                .expect("valid"),
            serves_keys: AtomicBool::new(true),
        });
        let serving = Arc::clone(&issuer);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&serving).serve(stream));
            }
        });
        issuer
    }

    async fn serve(self: Arc<Issuer>, stream: TcpStream) -> std::io::Result<()> {
        let mut stream = self.tls.accept(stream).await?;
        let mut request = String::new();
        let end = |request: &str| {
            if request.starts_with("GET") {
                "\r\n\r\n"
            } else {
                "client_credentials"
            }
        };
        while !request.ends_with(end(&request)) {
            request.push(char::from(stream.read_u8().await?));
        }
        let (head, body) = self.respond(&request);
        let response = format!(
            "HTTP/1.1 {head}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(response.as_bytes()).await?;
        stream.shutdown().await
    }

    fn respond(&self, request: &str) -> (&'static str, String) {
        match request.lines().next().unwrap_or_default() {
            "GET /moved HTTP/1.1" => ("302 Found\r\nLocation: /keys", String::new()),
            "GET /keys HTTP/1.1" if self.serves_keys.load(Ordering::SeqCst) => {
                let (x, y) = self.key.public_key().as_ref()[1..].split_at(32);
                let [x, y] = [x, y].map(|coordinate| URL_SAFE_NO_PAD.encode(coordinate));
                let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y}]});
                ("200 OK", keys.to_string())
            }
            "POST /token HTTP/1.1" => {
                let basic = request
                    .lines()
                    .find_map(|line| line.strip_prefix("authorization: Basic "));
                let pair = STANDARD
                    .decode(basic.expect("credentials"))
                    .expect("Base64");
                match String::from_utf8_lossy(&pair).strip_suffix(":secret") {
                    Some(client) => (
                        "200 OK",
                        json!({"access_token": self.token(client)}).to_string(),
                    ),
                    None => (
                        "401 Unauthorized",
                        json!({"error": "invalid_client"}).to_string(),
                    ),
                }
            }
            _ => ("503 Service Unavailable", String::new()),
        }
    }

    /// The token of the client `stranger` is for another audience.
    fn token(&self, client: &str) -> String {
        let audience = if client == "stranger" {
            "other"
        } else {
            "kafka"
        };
        let claims = json!({"iss": "issuer", "aud": audience, "sub": client, "iat": 0, "exp": 7_000_000_000_u64});
        let signed = [json!({"alg": "ES256"}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes());
        format!(
            "{signed}.{}",
            URL_SAFE_NO_PAD.encode(signature.expect("signed"))
        )
    }

    fn jaas(&self, client: &str, secret: &str) -> String {
        format!(
            r#"org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId="{client}" clientSecret="{secret}" ssl.truststore.location="{}";"#,
            self.truststore.path().display()
        )
    }

    /// The settings of nodes that accept this issuer's tokens and log in as `node`.
    fn node_settings(&self) -> Vec<(&'static str, String)> {
        let jaas = self.jaas("node", "secret");
        [
            (
                "listener.security.protocol.map",
                "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT",
            ),
            ("inter.broker.listener.name", "PLAINTEXT"),
            ("sasl.enabled.mechanisms", "OAUTHBEARER"),
            ("sasl.mechanism.inter.broker.protocol", "OAUTHBEARER"),
            ("sasl.mechanism.controller.protocol", "OAUTHBEARER"),
            (
                "listener.name.plaintext.oauthbearer.sasl.jaas.config",
                &jaas,
            ),
            (
                "listener.name.controller.oauthbearer.sasl.jaas.config",
                &jaas,
            ),
            (
                "sasl.oauthbearer.token.endpoint.url",
                &format!("{}/token", self.url),
            ),
            (
                "sasl.oauthbearer.jwks.endpoint.url",
                &format!("{}/moved", self.url),
            ),
            ("sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms", "100"),
            ("sasl.oauthbearer.expected.issuer", "issuer"),
            ("sasl.oauthbearer.expected.audience", "kafka"),
            ("authorizer.class.name", AUTHORIZER),
            ("super.users", "User:node;User:alice"),
        ]
        .map(|(key, value)| (key, value.to_owned()))
        .into()
    }

    fn client(&self, servers: &str, client: &str, secret: &str) -> Client {
        Client::with(&[
            ("bootstrap.servers", servers),
            ("security.protocol", "SASL_PLAINTEXT"),
            ("sasl.mechanism", "OAUTHBEARER"),
            (
                "sasl.oauthbearer.token.endpoint.url",
                &format!("{}/token", self.url),
            ),
            ("sasl.jaas.config", &self.jaas(client, secret)),
        ])
        .expect("valid settings")
    }
}

#[tokio::test]
async fn a_broker_is_ready_once_it_has_keys_and_then_admits_clients_with_valid_credentials() {
    let issuer = Issuer::start().await;
    issuer.serves_keys.store(false, Ordering::SeqCst);
    let settings = issuer.node_settings();
    let mut settings: Vec<_> = settings
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    settings.extend([
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("milena.http.listener", "127.0.0.1:0"),
    ]);
    let broker = start(&settings).await;
    let address = wait_until("HTTP is served", || broker.http_address());
    let (status, reason) = get(address, "/health/ready", "");
    assert!(
        status == 503 && reason.contains("OAUTHBEARER keys"),
        "{reason}"
    );

    issuer.serves_keys.store(true, Ordering::SeqCst);
    let is_ready = move || (get(address, "/health/ready", "").0 == 200).then_some(());
    tokio::task::spawn_blocking(move || wait_until("the broker is ready", is_ready))
        .await
        .unwrap();

    let server = broker.listening()[0].1.to_string();
    issuer
        .client(&server, "alice", "secret")
        .producer(&[])
        .unwrap()
        .send(("letters", 0), "hello")
        .await
        .unwrap();
    for (client, secret, expected) in [
        ("alice", "guess", "invalid_client"),
        ("stranger", "secret", "another audience"),
    ] {
        let admin = issuer.client(&server, client, secret).admin().unwrap();
        let error = admin.connect(Duration::from_secs(3)).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn nodes_log_in_to_brokers_and_controllers_with_client_credentials() {
    let issuer = Issuer::start().await;
    let settings = issuer.node_settings();
    let mut settings: Vec<_> = settings
        .iter()
        .map(|(key, value)| (*key, value.as_str()))
        .collect();
    // The write below then succeeds only if both followers can fetch from the leader.
    settings.push(("min.insync.replicas", "3"));
    let cluster = EmbeddedCluster::spawn(3, &settings, Environment::in_memory)
        .await
        .unwrap();
    let client = issuer.client(cluster.bootstrap_servers(), "alice", "secret");
    let producer = client.producer(&[("acks", "all")]).unwrap();
    producer.send(("letters", 0), "hello").await.unwrap();
    cluster.stop().await.unwrap();
}
