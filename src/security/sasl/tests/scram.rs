//! Tests SCRAM with the example of RFC 7677 and with malformed messages.

use crate::sasl::scram::{ClientFirst, ScramClient, ScramServer};
use crate::sasl::*;
use crate::{ScramCredential, ScramMechanism};

/// RFC 7677, section 3.
const FIRST: &str = "n,,n=user,r=rOprNGfwEbeRWgbNEkqO";
const CHALLENGE: &str =
    "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
const FINAL: &str = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
const ANSWER: &str = "v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
const SERVER_NONCE: &str = "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";

fn credential(mechanism: ScramMechanism, password: &str) -> ScramCredential {
    let salt = base64::decode(b"W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    ScramCredential::of_password(mechanism, password, salt, 4096)
}

#[test]
fn both_sides_reproduce_the_rfc_7677_exchange() {
    let sha = ScramMechanism::Sha256;
    let nonce = "rOprNGfwEbeRWgbNEkqO".to_owned();
    let (client, first) = ScramClient::begin(sha, "user", false, nonce);
    assert_eq!(String::from_utf8(first).unwrap(), FIRST);
    let first = ClientFirst::read(FIRST.as_bytes()).unwrap();
    let known = credential(sha, "pencil");
    let (server, challenge) = ScramServer::begin(sha, first, known, SERVER_NONCE);
    assert_eq!(String::from_utf8(challenge).unwrap(), CHALLENGE);
    let (proof, last) = client.prove(CHALLENGE.as_bytes(), "pencil").unwrap();
    assert_eq!(String::from_utf8(last).unwrap(), FINAL);
    let answer = server.finish(FINAL.as_bytes()).unwrap();
    assert_eq!(String::from_utf8(answer).unwrap(), ANSWER);
    assert!(proof.verify_server_final(ANSWER.as_bytes()));
    assert!(!proof.verify_server_final(b"v=AAAA"));
    assert!(!proof.verify_server_final(b"e=other-error"));
}

#[test]
fn proof_with_a_wrong_password_nonce_or_header_is_rejected() {
    let begin = |password| {
        let first = ClientFirst::read(FIRST.as_bytes()).unwrap();
        let known = credential(ScramMechanism::Sha256, password);
        ScramServer::begin(ScramMechanism::Sha256, first, known, SERVER_NONCE).0
    };
    let refused = begin("pen").finish(FINAL.as_bytes());
    assert_eq!(refused, Err(Refused::Credentials));
    for (from, to) in [
        ("biws", "eSws"),
        ("k0,", "k1,"),
        (",p=dH", ",p="),
        ("c=", "d="),
    ] {
        let refused = begin("pencil").finish(FINAL.replace(from, to).as_bytes());
        assert!(matches!(refused, Err(Refused::Message(_))), "{to}");
    }
}

#[test]
fn repeated_client_nonce_is_accepted() {
    let sha = ScramMechanism::Sha256;
    let known = credential(sha, "pencil");
    let first = ClientFirst::read(FIRST.as_bytes()).unwrap();
    let (server, challenge) = ScramServer::begin(sha, first, known.clone(), SERVER_NONCE);
    let challenge = String::from_utf8(challenge).unwrap();
    let nonce = format!("rOprNGfwEbeRWgbNEkqOrOprNGfwEbeRWgbNEkqO{SERVER_NONCE}");
    let without_proof = format!("c=biws,r={nonce}");
    let bare = FIRST.strip_prefix("n,,").unwrap();
    let exchange = format!("{bare},{challenge},{without_proof}");
    let times = std::num::NonZeroU32::new(4096).unwrap();
    let salted = sha.salted_password("pencil", &known.salt, times);
    let client_key = sha.hmac(&salted, b"Client Key");
    let signature = sha.hmac(&known.stored_key, exchange.as_bytes());
    let proof = client_key.as_ref().iter().zip(signature.as_ref());
    let proof: Vec<u8> = proof.map(|(key, signed)| key ^ signed).collect();
    let last = format!("{without_proof},p={}", base64::encode(&proof));
    assert!(server.finish(last.as_bytes()).is_ok());
}

#[test]
fn names_are_escaped_and_malformed_first_messages_rejected() {
    for user in ["a=b,c", "=2C", "ünal", ","] {
        let nonce = "x".to_owned();
        let (_, first_message) = ScramClient::begin(ScramMechanism::Sha512, user, true, nonce);
        let first = ClientFirst::read(&first_message).unwrap();
        assert_eq!((&*first.user, first.by_token), (user, true));
    }
    let read = |text: &str| ClientFirst::read(text.as_bytes());
    assert!(!read("n,a=u,n=u,r=x,a=b").unwrap().by_token);
    for wrong in [
        "",
        "n",
        "n,",
        "n,,",
        "n,,n=u",
        "n,,n=u,r=",
        "n,,n=,r=x",
        "n,,n=u=2,r=x",
        "n,,m=1,n=u,r=x",
        "n,a=other,n=u,r=x",
        "p=tls-unique,,n=u,r=x",
    ] {
        assert!(read(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn client_rejects_invalid_challenges() {
    for challenge in [
        "r=ab,s=AAAA,i=2000000000",
        "r=ab,s=AAAA,i=0",
        "r=a,s=AAAA,i=4096",
        "r=bb,s=AAAA,i=4096",
        "r=ab,s=*,i=4096",
        "r=ab,s=AAAA",
        "e=unknown-user",
    ] {
        let (client, _) = ScramClient::begin(ScramMechanism::Sha256, "u", false, "a".to_owned());
        assert!(
            client.prove(challenge.as_bytes(), "p").is_err(),
            "{challenge}"
        );
    }
}

#[test]
fn decoy_salt_is_stable_and_has_the_usual_format() {
    let decoy_credential =
        |user| decoy_credential(ScramMechanism::Sha256, b"secret", user, 4096).salt;
    assert_eq!(decoy_credential("alice"), decoy_credential("alice"));
    assert_ne!(decoy_credential("alice"), decoy_credential("bob"));
    // 130 bits have 25 or 26 base-36 digits, rarely fewer.
    let salts = [
        new_salt([200; 16]),
        decoy_credential("alice"),
        decoy_credential("bob"),
    ];
    for salt in salts {
        assert!((23..=26).contains(&salt.len()), "{salt:?}");
        assert!(salt.iter().all(u8::is_ascii_alphanumeric));
    }
}
