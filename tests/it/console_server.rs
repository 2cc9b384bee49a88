//! Tests how a broker hosts the web console: its port, TLS, and logins with the broker's users.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use milena::broker::{Broker, BrokerBuilder};
use milena::client::UserScramCredentialAlteration;
use rcgen::{CertificateParams, KeyPair};
use tempfile::tempdir;

use crate::binary::{Server, TIMEOUT, wait_until};

fn builder() -> BrokerBuilder {
    Broker::builder().in_memory().console("127.0.0.1:0")
}

fn connect(address: SocketAddr) -> TcpStream {
    let connection = TcpStream::connect(address).expect("connect");
    connection
        .set_read_timeout(Some(TIMEOUT))
        .expect("a socket");
    connection
}

/// Sends a request as a browser would, and returns the whole response.
fn send(mut connection: impl Read + Write, request: &str, cookie: &str, form: &str) -> String {
    write!(
        connection,
        "{request} HTTP/1.1\r\nHost: localhost\r\nOrigin: http://localhost\r\nCookie: {cookie}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{form}",
        form.len()
    )
    .expect("write the request");
    std::io::read_to_string(connection).expect("read the response")
}

/// Returns the session cookie, if the login succeeds.
fn log_in(address: SocketAddr, user: &str, password: &str) -> Option<String> {
    let form = format!("user={user}&password={password}");
    let response = send(connect(address), "POST /login", "", &form);
    let (_, cookie) = response.split_once("Set-Cookie: ")?;
    cookie.split(';').next().map(str::to_owned)
}

fn is_logged_in(address: SocketAddr, cookie: &str) -> bool {
    send(connect(address), "GET /topics", cookie, "").starts_with("HTTP/1.1 200 ")
}

#[tokio::test]
async fn an_embedded_broker_serves_the_console_on_request_and_releases_its_port() {
    let plain = Broker::builder().in_memory().spawn().await.unwrap();
    assert_eq!(plain.console_address(), None);
    plain.stop().await.unwrap();

    let broker = builder().spawn().await.unwrap();
    broker.create_topic("letters", 1, &[]).await.unwrap();
    let address = broker.console_address().unwrap();
    let page = send(connect(address), "GET /topic?topic=letters", "", "");
    assert!(page.starts_with("HTTP/1.1 200 "), "{page}");
    assert!(page.contains("letters"), "{page}");
    let _idle = connect(address);
    broker.stop().await.unwrap();
    assert!(TcpStream::connect(address).is_err(), "the port is released");
}

#[tokio::test]
async fn plain_and_scram_users_log_in_and_a_new_password_ends_the_session() {
    let users =
        r#"org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";"#;
    let broker = builder()
        .set("listeners", "SASL_PLAINTEXT://127.0.0.1:0")
        .set("security.inter.broker.protocol", "SASL_PLAINTEXT")
        .set(
            "sasl.enabled.mechanisms",
            "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512",
        )
        .set("listener.name.sasl_plaintext.plain.sasl.jaas.config", users)
        .spawn()
        .await
        .unwrap();
    let address = broker.console_address().unwrap();
    let admin = broker.client(&[]).unwrap().admin().unwrap();
    let set_password = async |password: &str| {
        let change = UserScramCredentialAlteration::Upsertion {
            user: "bob".to_owned(),
            mechanism: "SCRAM-SHA-512".to_owned(),
            password: password.to_owned(),
            iterations: 4096,
        };
        admin
            .alter_user_scram_credentials(vec![change])
            .await
            .unwrap();
    };
    set_password("first").await;
    assert!(!is_logged_in(address, ""));
    assert_eq!(log_in(address, "alice", "first"), None);
    assert_eq!(log_in(address, "bob", "secret"), None);
    let alice = log_in(address, "alice", "secret").unwrap();
    let bob = log_in(address, "bob", "first").unwrap();
    assert!(is_logged_in(address, &bob));

    set_password("second").await;
    wait_until("bob's session ends", || {
        (!is_logged_in(address, &bob)).then_some(())
    });
    assert!(is_logged_in(address, &alice));
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn an_acl_for_the_address_of_the_browser_applies_to_changes() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let broker = builder()
        .set("authorizer.class.name", authorizer)
        .set("allow.everyone.if.no.acl.found", "true")
        .spawn()
        .await
        .unwrap();
    broker.create_topic("letters", 1, &[]).await.unwrap();
    let address = broker.console_address().unwrap();
    for acl in [
        "permission=Allow&operation=ALL&host=*",
        "permission=Deny&operation=DELETE&host=127.0.0.1",
    ] {
        let form = format!("principal=User:*&resource=Topic&name=letters&{acl}");
        let response = send(connect(address), "POST /acls/create", "", &form);
        assert!(response.starts_with("HTTP/1.1 303 "), "{response}");
    }
    wait_until("the broker applies the ACLs", || {
        let page = send(connect(address), "GET /acls", "", "");
        page.contains("permission=Deny").then_some(())
    });
    let form = "topic=letters&confirm=letters";
    let response = send(connect(address), "POST /topic/delete-records", "", form);
    assert!(response.starts_with("HTTP/1.1 403 "), "{response}");
    broker.stop().await.unwrap();
}

#[tokio::test]
async fn the_console_is_served_over_tls_and_needs_a_key_for_that() {
    let https = builder().set("milena.console.https", "on");
    let error = https.clone().spawn().await.unwrap_err().to_string();
    assert!(error.contains("milena.console.https"), "{error}");

    let key = KeyPair::generate().unwrap();
    let names = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    let certificate = names.self_signed(&key).unwrap();
    let broker = https
        .set(
            "listener.name.console.ssl.keystore.key",
            key.serialize_pem(),
        )
        .set("ssl.keystore.certificate.chain", certificate.pem())
        // It applies to Kafka clients only.
        .set("ssl.client.auth", "required")
        .spawn()
        .await
        .unwrap();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    #[allow(deprecated, reason = "the provider that the broker uses")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = "localhost".try_into().unwrap();
    let session = rustls::ClientConnection::new(Arc::new(config), name).unwrap();
    let stream = rustls::StreamOwned::new(session, connect(broker.console_address().unwrap()));
    let page = send(stream, "GET /topics", "", "");
    assert!(page.starts_with("HTTP/1.1 200 "), "{page}");
    broker.stop().await.unwrap();
}

#[test]
fn the_ready_line_names_the_console_unless_its_port_is_in_use() {
    let dir = tempdir().unwrap();
    let server = Server::start(dir.path(), &["milena.console.listener=127.0.0.1:0"]);
    assert!(
        server.ready.contains(", console at http://127.0.0.1:"),
        "{}",
        server.ready
    );
    server.stop();

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let listener = format!("milena.console.listener={}", taken.local_addr().unwrap());
    let server = Server::start(dir.path(), &[&listener]);
    assert!(!server.ready.contains("console at"), "{}", server.ready);
    server.connect();
    let log = server.stop();
    assert!(log.contains("cannot serve the web console"), "{log}");
}
