//! TLS handshakes with generated certificates, over in-memory pipes.

mod trust;

use std::sync::Mutex;
use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

use super::*;
use crate::listener::{ListenOptions, Listener};
use crate::{
    Connecting, ConnectionContext, ConnectionLimits, Credits, NetError, Network, Shutdown,
    Transport, WaitingBytes,
};
use milena_security::Principal;
use milena_telemetry::warnings::RateLimitedWarnings;

pub(super) const HOST: &str = "broker.example.org";

/// A key with its certificate, in PEM.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) key: String,
    pub(super) chain: String,
}

/// A certificate authority.
pub(super) struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    pub(super) fn new() -> Authority {
        let mut params = CertificateParams::new(Vec::new()).expect("no names");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let key = KeyPair::generate().expect("a key");
        Authority(CertifiedIssuer::self_signed(params, key).expect("a certificate"))
    }

    pub(super) fn sign(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> Identity {
        let mut params = CertificateParams::new(vec![HOST.to_owned()]).expect("a name");
        params.distinguished_name = rcgen::DistinguishedName::new();
        params
            .distinguished_name
            .push(DnType::OrganizationName, "y");
        params.distinguished_name.push(DnType::CommonName, name);
        change(&mut params);
        let key = KeyPair::generate().expect("a key");
        let chain = params.signed_by(&key, &self.0).expect("a certificate");
        Identity {
            key: key.serialize_pem(),
            chain: chain.pem(),
        }
    }

    pub(super) fn pem(&self) -> String {
        self.0.pem()
    }
}

pub(super) fn settings(
    own: Option<&Identity>,
    trusted: Option<String>,
    more: &[(&str, &str)],
) -> TlsSettings {
    let read = TlsSettings::read(|key| match key {
        "ssl.keystore.key" => own.map(|own| own.key.clone()),
        "ssl.keystore.certificate.chain" => own.map(|own| own.chain.clone()),
        "ssl.truststore.certificates" => trusted.clone(),
        key => more
            .iter()
            .find(|(name, _)| *name == key)
            .map(|(_, value)| (*value).to_owned()),
    });
    read.expect("settings")
}

/// A network with a single connection.
pub(super) struct OnePipe(pub(super) Mutex<Option<DuplexStream>>);

impl Network for OnePipe {
    fn resolve(&self, _: &str, _: u16) -> std::io::Result<Vec<std::net::SocketAddr>> {
        Err(std::io::ErrorKind::Unsupported.into())
    }

    fn listen(
        &self,
        address: std::net::SocketAddr,
        _: &ListenOptions,
    ) -> Result<Listener, NetError> {
        Err(NetError::NotOurs { address })
    }

    fn connect(&self, _: &str, _: u16) -> Connecting {
        let pipe = self
            .0
            .lock()
            .expect("no panic")
            .take()
            .expect("one connection");
        Box::pin(async move { Ok(Transport::Pipe(pipe)) })
    }
}

fn context() -> ConnectionContext {
    ConnectionContext {
        limits: Arc::new(ConnectionLimits::default()),
        credits: Credits::unlimited(),
        waiting: WaitingBytes::new(usize::MAX),
        shutdown: Shutdown::new(),
        warnings: Arc::new(RateLimitedWarnings::new("milena::net", Duration::ZERO)),
        metrics: Arc::default(),
    }
}

type Ends = (Result<Transport, String>, Option<(Transport, Principal)>);

/// Connects a client to `acceptor` under the name `host`, and returns the result at both ends.
async fn connect(acceptor: &TlsAcceptor, client: TlsSettings, host: &str) -> Ends {
    let (ours, theirs) = duplex(1 << 16);
    let network = TlsNetwork::new(Arc::new(OnePipe(Mutex::new(Some(ours)))), client);
    let network = network.expect("settings of a client");
    let context = context();
    let accepting = acceptor.accept(Transport::Pipe(theirs), &context);
    let connecting = async {
        let connected = network.connect(host, 9093).await;
        // In TLS 1.3 the client learns of its rejection only on the first read.
        match connected {
            Ok(mut transport) => match transport.read_u8().await {
                Ok(_) => Ok(transport),
                Err(error) => Err(error.to_string()),
            },
            Err(error) => Err(error.to_string()),
        }
    };
    let greeting = async {
        let mut accepted = accepting.await?;
        accepted
            .0
            .write_all(b"!")
            .await
            .expect("an open connection");
        accepted.0.flush().await.expect("an open connection");
        Some(accepted)
    };
    tokio::join!(connecting, greeting)
}

/// Uses a real socket, because only that reports the number of unread bytes.
#[tokio::test]
async fn bytes_that_rustls_has_decrypted_count_as_unread() {
    let authority = Authority::new();
    let broker = authority.sign("broker", |_| {});
    let acceptor = TlsAcceptor::new(settings(Some(&broker), None, &[])).unwrap();
    let any_host = [("ssl.endpoint.identification.algorithm", "")];
    let client = settings(None, Some(authority.pem()), &any_host);
    let network = TlsNetwork::new(Arc::new(crate::SystemNetwork), client).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let accepting = async {
        let (socket, _) = listener.accept().await.unwrap();
        acceptor.accept(Transport::Tcp(socket), &context()).await
    };
    let connecting = network.connect("127.0.0.1", listener.local_addr().unwrap().port());
    let (ours, accepted) = tokio::join!(connecting, accepting);
    let (mut ours, (mut theirs, _)) = (ours.unwrap(), accepted.unwrap());

    ours.write_all(&[7; 10_000]).await.unwrap();
    ours.flush().await.unwrap();
    for (read, unread) in [(4096, 5904), (5904, 0)] {
        theirs.read_exact(&mut vec![0; read]).await.unwrap();
        assert_eq!(theirs.unread_bytes(), unread);
    }
}

#[tokio::test]
async fn the_principal_is_the_subject_of_the_client_certificate() {
    let authority = Authority::new();
    let broker = authority.sign("broker", |_| {});
    let alice = authority.sign("alice", |_| {});
    let trusted = || Some(authority.pem());
    for version in ["TLSv1.2", "TLSv1.3"] {
        let more = [
            ("ssl.client.auth", "required"),
            ("ssl.enabled.protocols", version),
        ];
        let acceptor = TlsAcceptor::new(settings(Some(&broker), trusted(), &more)).unwrap();
        let (connected, accepted) =
            connect(&acceptor, settings(Some(&alice), trusted(), &[]), HOST).await;
        let mut ours = connected.unwrap();
        let (mut theirs, principal) = accepted.unwrap();
        assert_eq!(principal, Principal::user("CN=alice,O=y"));
        // Larger than one TLS record and than one read.
        let sent: Vec<u8> = (0..300_000).map(|at| at as u8).collect();
        let write = async {
            theirs.write_all(&sent).await.unwrap();
            theirs.flush().await.unwrap();
        };
        let mut received = vec![0; sent.len()];
        let read = ours.read_exact(&mut received);
        let ((), read) = tokio::join!(write, read);
        read.unwrap();
        assert!(received == sent);
        // A close without `close_notify` is end of stream, not an error.
        drop(ours);
        assert_eq!(theirs.read(&mut [0; 1]).await.unwrap(), 0);
    }
}

#[tokio::test]
async fn a_client_without_a_certificate_is_anonymous_unless_one_is_required() {
    let authority = Authority::new();
    let broker = authority.sign("broker", |_| {});
    let trusted = || Some(authority.pem());
    for (auth, is_accepted) in [("none", true), ("requested", true), ("required", false)] {
        let own = settings(Some(&broker), trusted(), &[("ssl.client.auth", auth)]);
        let acceptor = TlsAcceptor::new(own).unwrap();
        let (connected, accepted) = connect(&acceptor, settings(None, trusted(), &[]), HOST).await;
        assert_eq!(connected.is_ok(), is_accepted, "{auth}");
        let principal = accepted.map(|(_, principal)| principal);
        assert_eq!(principal, is_accepted.then(Principal::anonymous), "{auth}");
    }
}

#[tokio::test]
async fn an_untrusted_broker_is_rejected_with_the_reason() {
    let authority = Authority::new();
    let foreign = Authority::new();
    let trusted = || Some(authority.pem());
    let fine = authority.sign("broker", |_| {});
    let expired = authority.sign("broker", |params| {
        params.not_before = date_time_ymd(2001, 1, 1);
        params.not_after = date_time_ymd(2002, 1, 1);
    });
    let stranger = foreign.sign("broker", |_| {});
    for (broker, host, more, expected) in [
        (&fine, HOST, &[][..], None),
        (
            &fine,
            "other.example.org",
            &[],
            Some("not valid for the host"),
        ),
        (
            &fine,
            "other.example.org",
            &[("ssl.endpoint.identification.algorithm", "")],
            None,
        ),
        (&expired, HOST, &[], Some("expired")),
        (&stranger, HOST, &[], Some("a signature is invalid")),
    ] {
        let acceptor = TlsAcceptor::new(settings(Some(broker), None, &[])).unwrap();
        let (connected, accepted) = connect(&acceptor, settings(None, trusted(), more), host).await;
        assert_eq!(accepted.is_some(), expected.is_none(), "{expected:?}");
        match (connected, expected) {
            (Ok(_), None) => {}
            (Err(error), Some(expected)) => assert!(error.contains(expected), "{error}"),
            (connected, _) => panic!("{expected:?}: {connected:?}"),
        }
    }
}

#[tokio::test]
async fn clients_with_untrusted_or_expired_certificates_are_rejected() {
    let authority = Authority::new();
    let foreign = Authority::new();
    let trusted = || Some(authority.pem());
    let broker = authority.sign("broker", |_| {});
    let own = settings(
        Some(&broker),
        trusted(),
        &[("ssl.client.auth", "requested")],
    );
    let acceptor = TlsAcceptor::new(own).unwrap();
    let expired = authority.sign("alice", |params| {
        params.not_after = date_time_ymd(2002, 1, 1)
    });
    for client in [foreign.sign("alice", |_| {}), expired] {
        let (connected, accepted) =
            connect(&acceptor, settings(Some(&client), trusted(), &[]), HOST).await;
        assert!(accepted.is_none());
        let error = connected.expect_err("the client sees the rejection");
        assert!(!error.is_empty());
    }
}

/// `keytool -genkeypair` creates such certificates: self-signed, with the host only in the subject.
#[tokio::test]
async fn a_directly_trusted_certificate_needs_no_ca_and_no_alternative_name() {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, HOST);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let key = KeyPair::generate().unwrap();
    let chain = params.self_signed(&key).unwrap().pem();
    let both = Identity {
        key: key.serialize_pem(),
        chain: chain.clone(),
    };
    let own = settings(
        Some(&both),
        Some(chain.clone()),
        &[("ssl.client.auth", "required")],
    );
    let acceptor = TlsAcceptor::new(own).unwrap();
    let client = || settings(Some(&both), Some(chain.clone()), &[]);
    let (connected, accepted) = connect(&acceptor, client(), HOST).await;
    connected.unwrap();
    assert!(accepted.is_some());
    let (connected, _) = connect(&acceptor, client(), "other.example.org").await;
    assert!(connected.unwrap_err().contains("not valid for the host"));
}

#[tokio::test]
async fn a_reloaded_certificate_applies_to_new_connections_unless_its_subject_changed() {
    let authority = Authority::new();
    let next = Authority::new();
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |identity: &Identity| {
        let both = format!("{}{}", identity.key, identity.chain);
        std::fs::write(file.path(), both).unwrap();
    };
    write(&authority.sign("broker", |_| {}));
    let path = file.path().to_str().unwrap();
    let own = || settings(None, None, &[("ssl.keystore.location", path)]);
    let acceptor = TlsAcceptor::new(own()).unwrap();
    let client = |authority: &Authority| settings(None, Some(authority.pem()), &[]);
    let before = connect(&acceptor, client(&authority), HOST).await;
    assert_eq!(acceptor.renew(own()), Ok(false));
    // A partially written file changes nothing and is reported once.
    std::fs::write(file.path(), "-----BEGIN").unwrap();
    assert!(acceptor.renew(own()).is_err());
    assert_eq!(acceptor.renew(own()), Ok(false));
    write(&authority.sign("other", |_| {}));
    let error = acceptor.renew(own()).unwrap_err().to_string();
    assert!(error.contains("ssl.allow.dn.changes"), "{error}");
    write(&next.sign("broker", |params| {
        let more = rcgen::SanType::DnsName("more.example.org".try_into().unwrap());
        params.subject_alt_names.push(more);
    }));
    assert_eq!(acceptor.renew(own()), Ok(true));
    connect(&acceptor, client(&next), HOST).await.0.unwrap();
    let mut ours = before.0.unwrap();
    let (mut theirs, _) = before.1.unwrap();
    theirs.write_all(b"still here").await.unwrap();
    theirs.flush().await.unwrap();
    ours.read_exact(&mut [0; 10]).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_handshake_with_a_silent_client_times_out() {
    let broker = Authority::new().sign("broker", |_| {});
    let acceptor = TlsAcceptor::new(settings(Some(&broker), None, &[])).unwrap();
    let (_silent, theirs) = duplex(1 << 16);
    let context = context();
    let begun = tokio::time::Instant::now();
    let accepted = acceptor.accept(Transport::Pipe(theirs), &context).await;
    assert!(accepted.is_none());
    assert_eq!(begun.elapsed(), context.limits.frame_stall);
}

#[tokio::test]
async fn a_plaintext_client_is_recognized() {
    let broker = Authority::new().sign("broker", |_| {});
    let acceptor = TlsAcceptor::new(settings(Some(&broker), None, &[])).unwrap();
    let (mut plain, theirs) = duplex(1 << 16);
    plain
        .write_all(&[0, 0, 0, 10, 0, 18, 0, 3, 0, 0])
        .await
        .unwrap();
    let reason = acceptor
        .handshake(Transport::Pipe(theirs))
        .await
        .unwrap_err();
    assert!(reason.contains("security.protocol=SSL"), "{reason}");
}

#[test]
fn a_listener_with_a_missing_or_mismatched_key_is_rejected() {
    let authority = Authority::new();
    let one = authority.sign("one", |_| {});
    let other = authority.sign("other", |_| {});
    let mixed = Identity {
        key: one.key.clone(),
        chain: other.chain,
    };
    let required = [("ssl.client.auth", "required")];
    for (settings, expected) in [
        (settings(None, None, &[]), "set ssl.keystore.location"),
        (
            settings(Some(&mixed), None, &[]),
            "does not belong to its private key",
        ),
        (
            settings(Some(&one), None, &required),
            "set ssl.truststore.location",
        ),
    ] {
        let error = TlsAcceptor::new(settings).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}
