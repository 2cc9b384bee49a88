//! Properties of the security parsers for any input: they do not panic, and they never authenticate
//! a client.
//!
//! The property tests next to this file and the fuzz targets in `fuzz/security` both call these functions. Their seed
//! inputs are in `tests/fixtures/parsers`, in a directory named after the function.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::certificate::Certificate;
use crate::der::{Der, encode};
use crate::keystore::{Keystore, Passwords};
use crate::principal_mapping::PrincipalMapping;
use crate::public_key::PublicKey;
use crate::revocation::RevokedCertificates;
use crate::sasl::kerberos::NameRules;
use crate::sasl::{
    AccessToken, Account, BearerRules, ClientExchange, ClientLogin, Denied, Exchange, Jaas,
    JaasFile, Jwks, Login, Mechanism, PlainUsers, Rules, Step, Users, WrittenCredential,
    decoy_credential, token_error_code,
};
use crate::{ScramMechanism, ber};

const KEYS: &[u8] = include_bytes!("../../tests/fixtures/parsers/jwks/rsa.json");
/// Signed with `KEYS`, but expired and without a subject.
const TOKEN: &str = include_str!("../../tests/fixtures/parsers/jwt/signed");
const NOW_MS: i64 = 1_700_000_000_000;

pub fn der(input: &[u8]) {
    let mut elements = Der::new(input);
    while let Ok(element) = elements.read() {
        let _ = element.number();
        let encoded = encode(element.tag, element.content);
        let decoded = Der::new(&encoded).read().map(|again| again.content);
        assert_eq!(decoded, Ok(element.content));
    }
    if let Ok(converted) = ber::to_der(input) {
        assert!(Der::new(&converted).read().is_ok());
    }
}

pub fn certificate(input: &[u8]) {
    let Ok(certificate) = Certificate::read(input) else {
        return;
    };
    assert!(input.starts_with(certificate.der()));
    let _ = certificate.subject();
    let _ = certificate.common_name_of_host();
    let _ = certificate.is_valid_at(NOW_MS / 1000);
    let _ = certificate.is_ca();
    let _ = certificate.signed_part();
    let _ = certificate.weak_signature_digest();
    let _ = PublicKey::parse(certificate.public_key());
}

pub fn crl(input: &[u8]) {
    let _ = RevokedCertificates::parse(input);
}

fn keystore(input: &[u8], passwords: Passwords<'_>) {
    let Ok(store) = Keystore::open(input, passwords) else {
        return;
    };
    store.anchors().for_each(certificate);
    for entry in &store.keys {
        let leaf = entry.chain.first().map(|leaf| Certificate::read(leaf));
        if let Some(Ok(leaf)) = leaf
            && let Ok(public_key) = PublicKey::parse(leaf.public_key())
        {
            let _ = public_key.complete_ec_key(&entry.key);
        }
    }
}

const SECRET: Passwords<'_> = Passwords {
    store: Some("secret"),
    key: None,
};

pub fn pkcs12(input: &[u8]) {
    keystore(input, SECRET);
}

pub fn pem(input: &[u8]) {
    keystore(input, SECRET);
}

pub fn jks(input: &[u8]) {
    // Without a store password the checksum is not verified, so modified files reach the parser.
    let passwords = Passwords {
        store: None,
        key: Some("another"),
    };
    keystore(input, passwords);
}

fn bearer_rules(is_unsecured: bool) -> BearerRules {
    BearerRules {
        issuer: Some("issuer".to_owned()),
        audiences: vec!["kafka".to_owned()],
        clock_skew_s: 30,
        user_claim: "sub".to_owned(),
        is_unsecured,
    }
}

pub fn jwt(input: &[u8]) {
    let keys = Jwks::read(KEYS).expect("valid keys");
    // The lines of the input are also tried as the header and the claims before encoding.
    let parts: Vec<String> = input
        .splitn(2, |byte| *byte == b'\n')
        .map(|part| URL_SAFE_NO_PAD.encode(part))
        .collect();
    for token in [
        String::from_utf8_lossy(input).into_owned(),
        parts.join(".") + ".",
    ] {
        assert!(bearer_rules(false).judge(&token, &keys, NOW_MS).is_err());
        let _ = bearer_rules(true).judge(&token, &keys, NOW_MS);
    }
    let _ = AccessToken::parse(input);
    let _ = token_error_code(input);
}

pub fn jwks(input: &[u8]) {
    if let Ok(keys) = Jwks::read(input) {
        assert!(bearer_rules(false).judge(TOKEN, &keys, NOW_MS).is_err());
    }
}

pub fn jaas(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    if let Ok(jaas) = Jaas::parse(&text) {
        let _ = PlainUsers::of(&jaas);
        let url = |key: &str| {
            key.ends_with(".url")
                .then(|| "http://issuer.test".to_owned())
        };
        for mechanism in Mechanism::ALL {
            let _ = ClientLogin::configure(mechanism, &jaas, url);
        }
    }
    let system_properties = [("b".to_owned(), "value".to_owned())].into();
    if let Ok(file) = JaasFile::parse(&text, &system_properties) {
        let _ = file.module("KafkaServer", "PlainLoginModule");
    }
    let _ = WrittenCredential::read(&text);
}

/// The release build of `regex` has no Unicode tables, so no translated pattern may need them.
pub fn mapping_rules(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let of_certificates =
        PrincipalMapping::read(&text).map(|rules| drop(rules.principal("CN=Zoë,O=shop")));
    let of_kerberos = NameRules::read(&text).map(|rules| drop(rules.user("Zoë/shop@REALM", None)));
    for error in [of_certificates, of_kerberos]
        .into_iter()
        .filter_map(Result::err)
    {
        assert!(
            !error.to_string().contains("Unicode") || text.contains("Unicode"),
            "{error}"
        );
    }
}

/// Every SCRAM user exists and has a credential that no password matches.
struct UnknownPasswords;

impl Users for UnknownPasswords {
    fn find(&self, mechanism: ScramMechanism, user: &str, _: bool) -> Account {
        Account {
            credential: decoy_credential(mechanism, b"secret", user, 4096),
            login: Some(Login::of(user.to_owned())),
        }
    }

    fn judge_token(&self, token: &str) -> Result<Login, Denied> {
        bearer_rules(false).judge(token, &Jwks::default(), NOW_MS)
    }
}

/// The input is a sequence of messages separated by 0xff, which UTF-8 never contains.
pub fn sasl(input: &[u8]) {
    let rules = Rules::default();
    for mechanism in Mechanism::ALL {
        let mut server = Exchange::begin(mechanism);
        let login = ClientLogin::new(mechanism, "alice", "secret", false);
        let (mut client, first) = ClientExchange::begin(&login, [7; 16]);
        let mut peer_nonce = nonce(&first);
        let mut server_nonce = None;
        for message in input.split(|byte| *byte == 0xff).take(4) {
            let request = with_nonce(message, server_nonce.take());
            match server.answer(&request, &rules, &UnknownPasswords, [8; 16]) {
                Ok(Step::Done(..)) => panic!("{mechanism} accepted a login"),
                Ok(Step::Challenge(challenge)) => server_nonce = nonce(&challenge),
                Err(_) => {}
            }
            let _ = client.answer(&with_nonce(message, peer_nonce.take()));
        }
    }
}

fn nonce(message: &[u8]) -> Option<String> {
    let mut attributes = std::str::from_utf8(message).ok()?.split(',');
    attributes
        .find(|one| one.starts_with("r="))
        .map(str::to_owned)
}

/// Replaces the placeholder `r=abc` with the real nonce, so that the input gets past the nonce check.
fn with_nonce(message: &[u8], nonce: Option<String>) -> Vec<u8> {
    match (std::str::from_utf8(message), nonce) {
        (Ok(text), Some(nonce)) => text.replacen("r=abc", &nonce, 1).into_bytes(),
        _ => message.to_vec(),
    }
}
