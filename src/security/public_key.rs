//! Classifies the public key of a certificate, and completes EC private keys from it.

use std::fmt;

use super::der::{Der, InvalidDer, encode, tag};
use super::keystore::PrivateKey;

const RSA: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 1];
const RSA_PSS: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 1, 10];
const DSA: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x38, 4, 1];
const EC: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 2, 1];
const ED25519: &[u8] = &[0x2b, 0x65, 0x70];
const ED448: &[u8] = &[0x2b, 0x65, 0x71];
const P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 3, 1, 7];
const P384: &[u8] = &[0x2b, 0x81, 4, 0, 0x22];
const P521: &[u8] = &[0x2b, 0x81, 4, 0, 0x23];

/// The algorithm and size of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum KeyType {
    Rsa {
        bits: usize,
    },
    P256,
    P384,
    Ed25519,
    /// The name of a type that is not supported at any size.
    Unsupported(&'static str),
}

impl KeyType {
    /// Whether signatures by a key of this type can be verified.
    #[doc(hidden)]
    pub fn is_supported(self) -> bool {
        match self {
            KeyType::Rsa { bits } => (2047..=8192).contains(&bits),
            KeyType::Unsupported(_) => false,
            KeyType::P256 | KeyType::P384 | KeyType::Ed25519 => true,
        }
    }
}

impl fmt::Display for KeyType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            KeyType::Rsa { bits } => write!(f, "RSA-{bits}"),
            KeyType::P256 => f.write_str("EC P-256"),
            KeyType::P384 => f.write_str("EC P-384"),
            KeyType::Ed25519 => f.write_str("Ed25519"),
            KeyType::Unsupported(name) => f.write_str(name),
        }
    }
}

/// A parsed `SubjectPublicKeyInfo`.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct PublicKey<'a> {
    #[doc(hidden)]
    pub key_type: KeyType,
    /// The content of the key's bit string.
    bit_string: &'a [u8],
}

impl<'a> PublicKey<'a> {
    #[doc(hidden)]
    pub fn parse(info: &'a [u8]) -> Result<PublicKey<'a>, InvalidDer> {
        let mut fields = Der::new(info).expect(tag::SEQUENCE)?.elements();
        let mut algorithm = fields.expect(tag::SEQUENCE)?.elements();
        let bit_string = fields.expect(tag::BIT_STRING)?.content;
        let key_type = match algorithm.expect(tag::OBJECT_IDENTIFIER)?.content {
            RSA => KeyType::Rsa {
                bits: modulus_bits(bit_string)?,
            },
            EC => match algorithm.read()?.content {
                P256 => KeyType::P256,
                P384 => KeyType::P384,
                P521 => KeyType::Unsupported("EC P-521"),
                _ => KeyType::Unsupported("EC with another or unnamed curve"),
            },
            ED25519 => KeyType::Ed25519,
            ED448 => KeyType::Unsupported("Ed448"),
            RSA_PSS => KeyType::Unsupported("RSASSA-PSS"),
            DSA => KeyType::Unsupported("DSA"),
            _ => KeyType::Unsupported("unknown"),
        };
        Ok(PublicKey {
            key_type,
            bit_string,
        })
    }

    /// Returns `private` in SEC 1 format with this public key in it, or `None` if either is not an EC key.
    ///
    /// The public key is optional in that format. Java omits it and `ring` requires it. `ring` also verifies that
    /// the two belong together.
    #[doc(hidden)]
    pub fn complete_ec_key(&self, private: &PrivateKey) -> Option<Vec<u8>> {
        let scalar_bytes: usize = match self.key_type {
            KeyType::P256 => 32,
            KeyType::P384 => 48,
            _ => return None,
        };
        let scalar = without_leading_zeros(ec_scalar(private).ok()?);
        let padding = vec![0; scalar_bytes.checked_sub(scalar.len())?];
        let fields = [
            encode(tag::INTEGER, &[1]),
            encode(tag::OCTET_STRING, &[&padding, scalar].concat()),
            encode(tag::context(1), &encode(tag::BIT_STRING, self.bit_string)),
        ];
        Some(encode(tag::SEQUENCE, &fields.concat()))
    }
}

fn ec_scalar(private: &PrivateKey) -> Result<&[u8], InvalidDer> {
    let sec1 = match private {
        PrivateKey::Sec1(key) => key.as_slice(),
        PrivateKey::Pkcs8(key) => {
            let mut fields = Der::new(key).expect(tag::SEQUENCE)?.elements();
            let _version = fields.expect(tag::INTEGER)?;
            let _algorithm = fields.expect(tag::SEQUENCE)?;
            fields.expect(tag::OCTET_STRING)?.content
        }
        PrivateKey::Pkcs1(_) => return Err(InvalidDer),
    };
    let mut fields = Der::new(sec1).expect(tag::SEQUENCE)?.elements();
    let _version = fields.expect(tag::INTEGER)?;
    Ok(fields.expect(tag::OCTET_STRING)?.content)
}

fn modulus_bits(bit_string: &[u8]) -> Result<usize, InvalidDer> {
    let key = Der::new(bit_string.get(1..).ok_or(InvalidDer)?).expect(tag::SEQUENCE)?;
    let modulus = without_leading_zeros(key.elements().expect(tag::INTEGER)?.content);
    let unused_bits = modulus.first().ok_or(InvalidDer)?.leading_zeros() as usize;
    Ok(modulus.len() * 8 - unused_bits)
}

fn without_leading_zeros(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
