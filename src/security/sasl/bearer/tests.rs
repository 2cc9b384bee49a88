//! Tests JWT validation with locally signed tokens and the example of RFC 7515.

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::json;

use super::super::base64::encode_url;
use super::*;

const NOW_MS: i64 = 1_700_000_000_000;

/// RFC 7515, appendix A.2: signed by RS256.
const RSA: &str = r#"{"keys":[{"kty":"RSA","n":"ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ","e":"AQAB"}]}"#;
const SIGNED_BY_RSA: &str = "eyJhbGciOiJSUzI1NiJ9.eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";

struct Issuer {
    pair: EcdsaKeyPair,
    random: SystemRandom,
}

impl Issuer {
    fn new() -> Issuer {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap();
        Issuer { pair, random }
    }

    fn keys(&self) -> Jwks {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        let key = json!({"kty": "EC", "crv": "P-256", "kid": "k", "x": encode_url(x), "y": encode_url(y)});
        Jwks::read(
            json!({"keys": [key, {"kty": "oct"}]})
                .to_string()
                .as_bytes(),
        )
        .unwrap()
    }

    fn sign(&self, head: Value, claims: Value) -> String {
        let signed = format!("{}.{}", part(&head), part(&claims));
        let signature = self.pair.sign(&self.random, signed.as_bytes()).unwrap();
        format!("{signed}.{}", encode_url(signature.as_ref()))
    }
}

fn part(json: &Value) -> String {
    encode_url(json.to_string().as_bytes())
}

fn rules() -> BearerRules {
    BearerRules {
        issuer: Some("https://issuer".to_owned()),
        audiences: vec!["kafka".to_owned()],
        clock_skew_s: 30,
        user_claim: "sub".to_owned(),
        is_unsecured: false,
    }
}

fn claims() -> Value {
    let now = NOW_MS / 1000;
    json!({"iss": "https://issuer", "aud": ["other", "kafka"], "sub": "alice", "iat": now, "exp": now + 60})
}

#[test]
fn valid_token_is_accepted_until_it_expires() {
    let issuer = Issuer::new();
    let token = issuer.sign(json!({"alg": "ES256", "kid": "k"}), claims());
    let login = rules().judge(&token, &issuer.keys(), NOW_MS).unwrap();
    let actual = (login.principal.to_string(), login.expires_ms);
    assert_eq!(actual, ("User:alice".to_owned(), Some(NOW_MS + 60_000)));
    let late = rules().judge(&token, &issuer.keys(), NOW_MS + 90_000);
    assert_eq!(late, Err(Denied::Because("the token has expired")));
    assert!(
        rules()
            .judge(&token, &issuer.keys(), NOW_MS + 89_000)
            .is_ok()
    );
}

#[test]
fn invalid_signatures_and_claims_are_rejected() {
    let issuer = Issuer::new();
    let head = json!({"alg": "ES256", "kid": "k"});
    let judge = |token: &str| rules().judge(token, &issuer.keys(), NOW_MS).unwrap_err();
    let with = |key: &str, value: Value| {
        let mut claims = claims();
        claims[key] = value;
        judge(&issuer.sign(head.clone(), claims))
    };
    for (key, value, why) in [
        (
            "iss",
            json!("https://other"),
            "the token comes from another issuer",
        ),
        ("aud", json!("other"), "the token is for another audience"),
        ("aud", json!(null), "the token is for another audience"),
        ("sub", json!(""), "the token names no user"),
        ("exp", json!("soon"), "the token has no valid exp claim"),
        ("iat", json!(null), "the token has no valid iat claim"),
        (
            "nbf",
            json!(NOW_MS / 1000 + 31),
            "the token is not valid yet",
        ),
    ] {
        assert_eq!(with(key, value), Denied::Because(why));
    }
    let unsecured = format!("{}.{}.", part(&json!({"alg": "none"})), part(&claims()));
    let wrong = Denied::Because("the token's signature is invalid");
    assert_eq!(judge(&unsecured), wrong);
    let other = Issuer::new().sign(head.clone(), claims());
    assert_eq!(judge(&other), wrong);
    let rotated = issuer.sign(json!({"alg": "ES256", "kid": "new"}), claims());
    assert_eq!(judge(&rotated), Denied::UnknownKey);
    for none in ["", ".", "..", "a.b.c", "e30.e30.e30", "x"] {
        assert!(matches!(judge(none), Denied::Because(_)), "{none}");
    }
}

#[test]
fn unsigned_tokens_are_accepted_in_unsecured_mode() {
    let rules = BearerRules {
        user_claim: "sub".to_owned(),
        is_unsecured: true,
        ..BearerRules::default()
    };
    let token = format!("{}.{}.", part(&json!({"alg": "none"})), part(&claims()));
    assert!(rules.judge(&token, &Jwks::default(), NOW_MS).is_ok());
}

#[test]
fn the_rsa_example_of_rfc_7515_is_verified() {
    let keys = Jwks::read(RSA.as_bytes()).unwrap();
    let judged = rules().judge(SIGNED_BY_RSA, &keys, 0);
    assert_eq!(
        judged,
        Err(Denied::Because("the token has no valid iat claim"))
    );
    let broken = SIGNED_BY_RSA.replace(".cC4", ".cC5");
    let judged = rules().judge(&broken, &keys, 0);
    assert_eq!(
        judged,
        Err(Denied::Because("the token's signature is invalid"))
    );
}

#[test]
fn initial_response_is_parsed() {
    assert_eq!(
        read(b"n,,\x01auth=Bearer a.b.c\x01\x01").unwrap(),
        ("a.b.c", None)
    );
    let with_user = b"n,a=alice,\x01host=x\x01auth=bearer t\x01traceId=1\x01\x01";
    assert_eq!(read(with_user).unwrap(), ("t", Some("alice")));
    for wrong in [
        &b""[..],
        b"n,,",
        b"n,,\x01\x01",
        b"n,,\x01auth=Basic x\x01\x01",
        b"p,,\x01auth=Bearer x\x01\x01",
    ] {
        assert!(read(wrong).is_err());
    }
}
