//! JSON Web Key Sets (RFC 7517): the public keys with which an issuer's tokens are verified.

use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

use super::base64::decode_url;

/// The maximum number of keys read from a set.
const KEYS_MAX: usize = 100;

/// An issuer's public signature keys.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Jwks(Vec<Key>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// The key's `alg`, which restricts it to one algorithm.
    algorithm: Option<String>,
    material: Material,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Material {
    Rsa {
        modulus: Vec<u8>,
        exponent: Vec<u8>,
    },
    /// An uncompressed curve point, as `ring` expects it.
    P256(Vec<u8>),
    P384(Vec<u8>),
}

/// The reason why a signature is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unverified {
    /// No key has this key id.
    UnknownKey,
    /// No matching key verifies the signature.
    Wrong,
}

impl Jwks {
    /// Parses a key set, skipping keys of unsupported types.
    ///
    /// # Errors
    /// If the JSON is not a key set, or has no usable key.
    pub fn read(json: &[u8]) -> Result<Jwks, String> {
        let set: Value = serde_json::from_slice(json).map_err(|error| error.to_string())?;
        let keys: Vec<Key> = set
            .get("keys")
            .and_then(Value::as_array)
            .ok_or("it has no list of keys")?
            .iter()
            .take(KEYS_MAX)
            .filter_map(Key::read)
            .collect();
        if keys.is_empty() {
            return Err("it has no RSA or ECDSA signature key".to_owned());
        }
        Ok(Jwks(keys))
    }

    /// Verifies a signature with the key that has this id, or with any key if `id` is `None`.
    pub(super) fn verify(
        &self,
        id: Option<&str>,
        algorithm: &str,
        message: &[u8],
        signature: &[u8],
    ) -> Result<(), Unverified> {
        let is_candidate = |key: &&Key| id.is_none() || key.id.as_deref() == id;
        let mut candidates = self.0.iter().filter(is_candidate).peekable();
        if candidates.peek().is_none() {
            return Err(Unverified::UnknownKey);
        }
        if candidates.any(|key| key.verifies(algorithm, message, signature)) {
            Ok(())
        } else {
            Err(Unverified::Wrong)
        }
    }
}

impl Key {
    fn read(key: &Value) -> Option<Key> {
        let text = |name| key.get(name).and_then(Value::as_str);
        let bytes = |name| decode_url(text(name)?.as_bytes());
        if text("use").is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let point = |size: usize| {
            let x = bytes("x")?;
            let y = bytes("y")?;
            let is_whole = x.len() == size && y.len() == size;
            is_whole.then(|| [&[4], &*x, &*y].concat())
        };
        let material = match (text("kty")?, text("crv")) {
            ("RSA", _) => Material::Rsa {
                modulus: without_zeros(bytes("n")?),
                exponent: without_zeros(bytes("e")?),
            },
            ("EC", Some("P-256")) => Material::P256(point(32)?),
            ("EC", Some("P-384")) => Material::P384(point(48)?),
            _ => return None,
        };
        Some(Key {
            id: text("kid").map(str::to_owned),
            algorithm: text("alg").map(str::to_owned),
            material,
        })
    }

    fn verifies(&self, algorithm: &str, message: &[u8], signed: &[u8]) -> bool {
        if self
            .algorithm
            .as_deref()
            .is_some_and(|one| one != algorithm)
        {
            return false;
        }
        let verified = match (&self.material, algorithm) {
            (Material::Rsa { modulus, exponent }, _) => {
                let rules = match algorithm {
                    "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
                    "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
                    "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
                    "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
                    "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
                    "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
                    _ => return false,
                };
                let key = RsaPublicKeyComponents {
                    n: modulus,
                    e: exponent,
                };
                key.verify(rules, message, signed)
            }
            (Material::P256(point), "ES256") => {
                let key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point);
                key.verify(message, signed)
            }
            (Material::P384(point), "ES384") => {
                let key = UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point);
                key.verify(message, signed)
            }
            _ => return false,
        };
        verified.is_ok()
    }
}

/// Strips leading zeros, which the format forbids but some issuers write.
fn without_zeros(mut number: Vec<u8>) -> Vec<u8> {
    let zeros = number.iter().take_while(|byte| **byte == 0).count();
    number.drain(..zeros);
    number
}
