//! Keys and certificates out of the files that Kafka's users have: PEM, PKCS #12 and Java's JKS.
//!
//! Handed the bytes of a file by whoever opens it. The bytes say which format they are, whatever a setting
//! calls it, as Java does with JKS and PKCS #12. Invariant: private keys and passwords are in no text that is
//! shown.

mod encryption;
mod jks;
mod pem;
mod pkcs12;
#[cfg(test)]
mod tests;

use std::fmt;

use super::certificate::Certificate;
use super::der::NoDer;
pub(super) use pem::blocks as pem_blocks;

/// What a file has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keystore {
    /// Keys with their certificates.
    pub keys: Vec<KeyEntry>,
    /// Certificates, in DER, that the file says are trusted.
    pub trusted: Vec<Vec<u8>>,
}

/// A private key with the certificates for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyEntry {
    /// The key.
    pub key: PrivateKey,
    /// Certificates in DER: that of the key, then that of its issuer, and so on.
    pub chain: Vec<Vec<u8>>,
}

/// A private key in DER.
#[derive(Clone, PartialEq, Eq)]
pub enum PrivateKey {
    /// PKCS #8.
    Pkcs8(Vec<u8>),
    /// PKCS #1, RSA alone.
    Pkcs1(Vec<u8>),
    /// SEC 1, elliptic curves alone.
    Sec1(Vec<u8>),
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

/// The passwords that are known for a file.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// Of the file.
    pub store: Option<&'a str>,
    /// Of the key in it, if that has another.
    pub key: Option<&'a str>,
}

impl<'a> Passwords<'a> {
    /// What may open a key, in the order in which it is tried.
    fn of_key(self) -> impl Iterator<Item = &'a str> {
        self.key.into_iter().chain(self.store).chain([""])
    }
}

/// Why a file cannot be used. The sentences go behind the name of the file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeystoreError {
    /// It is none of the formats, or damaged.
    #[error("it is no PEM, PKCS12 or JKS file, or damaged")]
    Damaged,
    /// It is encrypted, and the password is another one.
    #[error("its password is wrong or missing")]
    Password,
    /// It is a format, or is encrypted in a way, that is not known here. What it is, and the way out.
    #[error("{0}")]
    Unsupported(&'static str),
}

impl From<NoDer> for KeystoreError {
    fn from(_: NoDer) -> KeystoreError {
        KeystoreError::Damaged
    }
}

impl Keystore {
    /// Opens a file.
    ///
    /// # Errors
    /// See [`KeystoreError`].
    pub fn open(bytes: &[u8], passwords: Passwords<'_>) -> Result<Keystore, KeystoreError> {
        const SEQUENCE_WITH_LENGTH: u8 = 0x30;
        match bytes {
            [0xfe, 0xed, 0xfe, 0xed, ..] => jks::open(bytes, passwords),
            [0xce, 0xce, 0xce, 0xce, ..] => Err(KeystoreError::Unsupported(
                "it is a JCEKS file; convert it: keytool -importkeystore -srcstoretype JCEKS -srckeystore OLD -deststoretype PKCS12 -destkeystore NEW.p12",
            )),
            [SEQUENCE_WITH_LENGTH, 0x80..=0xff, ..] => pkcs12::open(bytes, passwords),
            _ => pem::open(bytes, passwords),
        }
    }

    /// All that it says to trust: also the certificates of its own keys, as Java has it.
    pub fn anchors(&self) -> impl Iterator<Item = &[u8]> {
        let own = self.keys.iter().filter_map(|entry| entry.chain.first());
        self.trusted.iter().chain(own).map(Vec::as_slice)
    }
}

/// Puts certificates behind each other: the first, then its issuer, and so on as far as they are there.
fn chain_of(first: Vec<u8>, others: &[Vec<u8>]) -> Vec<Vec<u8>> {
    let mut chain = vec![first];
    while let Some(issuer) = chain.last().and_then(|last| issuer_of(last, others)) {
        if chain.contains(issuer) {
            break;
        }
        chain.push(issuer.clone());
    }
    chain
}

fn issuer_of<'a>(certificate: &[u8], others: &'a [Vec<u8>]) -> Option<&'a Vec<u8>> {
    let certificate = Certificate::read(certificate).ok()?;
    let mut others = others.iter();
    others.find(|other| {
        let issuer = Certificate::read(other);
        !certificate.is_root() && issuer.is_ok_and(|issuer| certificate.is_issued_by(&issuer))
    })
}
