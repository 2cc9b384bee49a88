//! Which certificates are trusted. Each case runs a handshake in both directions and in both TLS
//! versions.

use std::sync::Mutex;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    IsCa, KeyIdMethod, KeyPair, KeyUsagePurpose, RevokedCertParams, date_time_ymd,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::duplex;
use webpki::KeyUsage;

use super::{Authority, HOST, Identity, OnePipe, settings};
use crate::tls::trust::{PeerChain, TrustStore};
use crate::tls::*;
use crate::{Network, Transport};
use milena_security::keystore::{Keystore, Passwords};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures");
const CRL: &str = "milena.ssl.crl.location";

macro_rules! fixture {
    ($name:literal) => {
        include_str!(concat!("../../../../tests/fixtures/certificates/", $name))
    };
}

fn identity(pem: &str) -> Identity {
    let (key, chain) = pem.split_at(pem.find("-----BEGIN CERTIFICATE").unwrap());
    Identity {
        key: key.to_owned(),
        chain: chain.to_owned(),
    }
}

/// Returns the results of the server and of the client.
async fn handshake(
    acceptor: &TlsAcceptor,
    client: TlsSettings,
    host: &str,
) -> (Result<(), String>, Result<(), String>) {
    let (ours, theirs) = duplex(1 << 16);
    let network = TlsNetwork::new(Arc::new(OnePipe(Mutex::new(Some(ours)))), client).unwrap();
    let (accepted, connected) = tokio::join!(
        acceptor.handshake(Transport::Pipe(theirs)),
        network.connect(host, 9093)
    );
    let connected = connected.map(drop).map_err(|error| error.to_string());
    (accepted.map(drop), connected)
}

/// Presents `peer` as a client and as a server to a side that trusts `trusted`. `None` expects
/// acceptance.
async fn check(peer: &Identity, trusted: &str, more: &[(&str, &str)], rejection: Option<&str>) {
    let authority = Authority::new();
    let own = authority.sign("verifier", |_| {});
    for version in ["TLSv1.2", "TLSv1.3"] {
        let common = [
            ("ssl.client.auth", "required"),
            ("ssl.enabled.protocols", version),
        ];
        let verifying = settings(
            Some(&own),
            Some(trusted.to_owned()),
            &[&common, more].concat(),
        );
        let presenting = settings(Some(peer), Some(authority.pem()), &common);
        let acceptor = TlsAcceptor::new(verifying.clone()).unwrap();
        let (as_client, _) = handshake(&acceptor, presenting.clone(), HOST).await;
        let acceptor = TlsAcceptor::new(presenting).unwrap();
        let (_, as_server) = handshake(&acceptor, verifying, "localhost").await;
        for result in [as_client, as_server] {
            match (result, rejection) {
                (Ok(()), None) => {}
                (Err(error), Some(expected)) => assert!(error.contains(expected), "{error}"),
                (result, _) => panic!("{version}: expected {rejection:?}, got {result:?}"),
            }
        }
    }
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn self_signed(is_ca: IsCa, usages: &[KeyUsagePurpose]) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = params("alice");
    params.is_ca = is_ca;
    params.key_usages = usages.to_vec();
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn issue(params: &CertificateParams, issuer: &CertifiedIssuer<'_, KeyPair>) -> Identity {
    let key = KeyPair::generate().unwrap();
    Identity {
        chain: params.signed_by(&key, issuer).unwrap().pem(),
        key: key.serialize_pem(),
    }
}

const CA: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);

#[tokio::test]
async fn a_trusted_certificate_that_is_not_a_ca_cannot_issue_certificates() {
    let not_a_ca = Some("not a CA certificate");
    for alice in [
        self_signed(IsCa::NoCa, &[]),
        self_signed(IsCa::ExplicitNoCa, &[KeyUsagePurpose::KeyCertSign]),
        self_signed(CA, &[KeyUsagePurpose::DigitalSignature]),
    ] {
        let own = Identity {
            key: alice.key().serialize_pem(),
            chain: alice.pem(),
        };
        check(&own, &alice.pem(), &[], None).await;
        let mut admin = issue(&params("admin"), &alice);
        check(&admin, &alice.pem(), &[], not_a_ca).await;
        admin.chain += &alice.pem();
        check(&admin, &alice.pem(), &[], not_a_ca).await;
    }
    let admin = identity(fixture!("issued-by-v1.pem"));
    check(&admin, fixture!("v1.crt"), &[], not_a_ca).await;
    let with_issuer = identity(concat!(fixture!("issued-by-v1.pem"), fixture!("v1.crt")));
    check(&with_issuer, fixture!("ca.crt"), &[], not_a_ca).await;
}

#[tokio::test]
async fn an_intermediate_whose_key_usage_forbids_it_cannot_issue_certificates() {
    let root = self_signed(CA, &[]);
    for (usage, rejection) in [
        (KeyUsagePurpose::KeyCertSign, None),
        (
            KeyUsagePurpose::DigitalSignature,
            Some("not a CA certificate"),
        ),
    ] {
        let mut bob = params("bob");
        bob.is_ca = CA;
        bob.key_usages = vec![usage];
        let bob = CertifiedIssuer::signed_by(bob, KeyPair::generate().unwrap(), &root).unwrap();
        let mut admin = issue(&params("admin"), &bob);
        admin.chain += &bob.pem();
        check(&admin, &root.pem(), &[], rejection).await;
    }
}

#[tokio::test]
async fn version_1_certificates_are_accepted_from_a_trusted_issuer_only() {
    for (peer, trusted) in [
        (fixture!("v1.pem"), fixture!("ca.crt")),
        (fixture!("v1.pem"), fixture!("v1.crt")),
        (fixture!("v1-below-intermediate.pem"), fixture!("ca.crt")),
        (fixture!("below-v1-root.pem"), fixture!("v1-root.crt")),
    ] {
        check(&identity(peer), trusted, &[], None).await;
        let untrusted = Some("not issued by a trusted CA");
        check(&identity(peer), &Authority::new().pem(), &[], untrusted).await;
    }
}

fn first_certificate(pem: &str) -> Vec<u8> {
    let store = Keystore::open(pem.as_bytes(), Passwords::default()).unwrap();
    store.anchors().next().unwrap().to_vec()
}

/// Verifies a leaf that the fixture CA issued, at the start of `year`.
fn verify(leaf: &[u8], year: u64) -> Result<(), rustls::Error> {
    let ca = first_certificate(fixture!("ca.crt"));
    let store = TrustStore::new([ca.as_slice()].into_iter(), Arc::default());
    let chain = PeerChain {
        leaf: &CertificateDer::from(leaf),
        intermediates: &[],
    };
    let now = std::time::Duration::from_secs((year - 1970) * 366 * 86_400);
    let algorithms = provider(&TlsSettings::default()).signature_verification_algorithms;
    let now = UnixTime::since_unix_epoch(now);
    store.verify(chain, KeyUsage::client_auth(), algorithms.all, now)
}

#[test]
fn a_version_1_certificate_is_rejected_if_modified_or_outside_its_validity() {
    let leaf = first_certificate(fixture!("v1.crt"));
    verify(&leaf, 2030).unwrap();
    assert!(verify(&leaf, 2010).is_err());
    assert!(verify(&leaf, 2130).is_err());
    for position in 0..leaf.len() {
        let mut modified = leaf.clone();
        modified[position] ^= 1;
        assert!(verify(&modified, 2030).is_err(), "byte {position}");
    }
}

#[tokio::test]
async fn certificates_that_are_refused_on_purpose_get_the_real_reason() {
    let sha1 = identity(fixture!("sha1.pem"));
    check(&sha1, fixture!("ca.crt"), &[], Some("signed with SHA-1")).await;
    let below_short_key = identity(fixture!("below-rsa1024.pem"));
    check(
        &below_short_key,
        fixture!("rsa1024-ca.crt"),
        &[],
        Some("RSA-1024"),
    )
    .await;
    let root = self_signed(CA, &[]);
    let mut leaf = params("leaf");
    leaf.is_ca = CA;
    check(
        &issue(&leaf, &root),
        &root.pem(),
        &[],
        Some("is a CA certificate"),
    )
    .await;
    for (pem, expected) in [
        (fixture!("rsa1024.pem"), "RSA-1024"),
        (fixture!("p521.pem"), "P-521"),
    ] {
        let as_own = TlsAcceptor::new(settings(Some(&identity(pem)), None, &[]));
        let Err(rustls::Error::InvalidCertificate(as_peer)) = verify(&first_certificate(pem), 2030)
        else {
            panic!("{expected} was accepted");
        };
        let as_peer = rejection::describe_certificate_error(&as_peer);
        for error in [as_own.unwrap_err().to_string(), as_peer] {
            assert!(error.contains(expected), "{error}");
            assert!(error.contains("create a new key"), "{error}");
        }
    }
}

#[tokio::test]
async fn ec_keystores_without_the_public_key_complete_a_handshake() {
    let trusted = include_str!("../../../../tests/fixtures/keystores/certificate.pem");
    for name in ["keytool.p12", "keytool-legacy.p12", "bouncycastle.p12"] {
        let path = format!("{FIXTURES}/keystores/{name}");
        let own = [
            ("ssl.keystore.location", path.as_str()),
            ("ssl.keystore.password", "secret"),
        ];
        let acceptor = TlsAcceptor::new(settings(None, None, &own)).unwrap();
        let any_host = [("ssl.endpoint.identification.algorithm", "")];
        let client = settings(None, Some(trusted.to_owned()), &any_host);
        assert_eq!(handshake(&acceptor, client, HOST).await, (Ok(()), Ok(())));
    }
}

#[tokio::test]
async fn revoked_certificates_and_those_below_a_revoked_ca_are_rejected() {
    let path = format!("{FIXTURES}/certificates/revoked.crl");
    let crl = [(CRL, path.as_str())];
    let ca = fixture!("ca.crt");
    let below = fixture!("v1-below-intermediate.pem");
    let intermediate = below
        .split_inclusive("-----END CERTIFICATE-----")
        .nth(1)
        .unwrap();
    check(&identity(fixture!("v3.pem")), ca, &crl, None).await;
    for (peer, trusted) in [
        (fixture!("v1.pem"), ca),
        (fixture!("v1.pem"), fixture!("v1.crt")),
        (below, ca),
        (below, intermediate),
    ] {
        check(&identity(peer), trusted, &crl, Some("revoked")).await;
    }
}

#[tokio::test]
async fn a_changed_revocation_list_is_reloaded_and_a_damaged_one_is_not() {
    let root = self_signed(CA, &[]);
    let mut leaf = params("bob");
    leaf.serial_number = Some(200_u64.into());
    let bob = issue(&leaf, &root);
    let list = |serials: &[u64]| {
        let revoked = serials.iter().map(|serial| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: date_time_ymd(2020, 1, 1),
            reason_code: Some(rcgen::RevocationReason::KeyCompromise),
            invalidity_date: None,
        });
        let params = CertificateRevocationListParams {
            this_update: date_time_ymd(2020, 1, 1),
            next_update: date_time_ymd(2020, 2, 1),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&root).unwrap().der().to_vec()
    };
    let file = tempfile::NamedTempFile::new().unwrap();
    let more = [
        ("ssl.client.auth", "required"),
        (CRL, file.path().to_str().unwrap()),
    ];
    let broker = issue(&params("broker"), &root);
    let server = settings(Some(&broker), Some(root.pem()), &more);
    let client = settings(Some(&bob), Some(root.pem()), &[]);
    assert!(
        TlsAcceptor::new(server.clone()).is_err(),
        "the file is empty"
    );

    std::fs::write(file.path(), list(&[])).unwrap();
    let acceptor = TlsAcceptor::new(server.clone()).unwrap();
    let (accepted, _) = handshake(&acceptor, client.clone(), "localhost").await;
    accepted.unwrap();

    std::fs::write(file.path(), list(&[7, 200])).unwrap();
    assert_eq!(acceptor.renew(server.clone()), Ok(true));
    std::fs::write(file.path(), fixture!("ca.crt")).unwrap();
    assert!(acceptor.renew(server).is_err());
    let (accepted, _) = handshake(&acceptor, client, "localhost").await;
    assert!(accepted.unwrap_err().contains("revoked"));
}
