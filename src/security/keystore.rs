//! Reads keys and certificates from PEM, PKCS #12 and JKS files.
//!
//! The caller supplies the file's bytes. The format is detected from them regardless of the
//! configured type, as Java does for JKS and PKCS #12. Invariant: private keys and passwords never
//! appear in errors or `Debug` output.

mod encryption;
mod jks;
mod pem;
mod pkcs12;
#[cfg(test)]
mod tests;

use std::fmt;

use super::certificate::Certificate;
use super::der::InvalidDer;
pub(super) use pem::blocks as pem_blocks;

/// The contents of a keystore or truststore.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Keystore {
    /// Keys with their certificates.
    pub keys: Vec<KeyEntry>,
    /// The trusted certificates, in DER.
    pub trusted: Vec<Vec<u8>>,
}

/// A private key with its certificate chain.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyEntry {
    /// The key.
    pub key: PrivateKey,
    /// The certificates in DER, starting with the key's own and followed by its issuers.
    pub chain: Vec<Vec<u8>>,
}

/// A private key in DER.
#[derive(Clone, PartialEq, Eq)]
pub enum PrivateKey {
    /// PKCS #8.
    Pkcs8(Vec<u8>),
    /// PKCS #1, for RSA keys only.
    Pkcs1(Vec<u8>),
    /// SEC 1, for elliptic curve keys only.
    Sec1(Vec<u8>),
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey")
    }
}

/// The configured passwords of a keystore.
#[derive(Clone, Copy, Default)]
pub struct Passwords<'a> {
    /// The password of the file.
    pub store: Option<&'a str>,
    /// The password of the private key, if it differs.
    pub key: Option<&'a str>,
}

impl Passwords<'_> {
    /// Calls `decrypt` with the key password, the store password and the empty password, until the
    /// result is not a password error.
    fn decrypt_key(
        self,
        decrypt: impl FnMut(&str) -> Result<Vec<u8>, KeystoreError>,
    ) -> Result<Vec<u8>, KeystoreError> {
        self.key
            .into_iter()
            .chain(self.store)
            .chain([""])
            .map(decrypt)
            .find(|key| *key != Err(KeystoreError::Password))
            .unwrap_or(Err(KeystoreError::Password))
    }
}

/// The reason why a keystore cannot be used. The messages are written to follow the file name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum KeystoreError {
    /// The file is corrupt or in an unknown format.
    #[error("it is damaged, or not a PEM, PKCS12 or JKS file")]
    Damaged,
    /// The file or its key cannot be decrypted with the given passwords.
    #[error("its password is wrong or missing")]
    Password,
    /// The format or encryption is not supported. The message names it and the remedy.
    #[error("{0}")]
    Unsupported(&'static str),
}

impl From<InvalidDer> for KeystoreError {
    fn from(_: InvalidDer) -> KeystoreError {
        KeystoreError::Damaged
    }
}

impl Keystore {
    /// Parses and decrypts the bytes of a file.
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

    /// Returns the trust anchors: the trusted certificates and, as in Java, the certificate of each
    /// key.
    pub fn anchors(&self) -> impl Iterator<Item = &[u8]> {
        let own = self.keys.iter().filter_map(|entry| entry.chain.first());
        self.trusted.iter().chain(own).map(Vec::as_slice)
    }
}

/// Builds a chain that starts with `first` and continues with its issuers from `others`.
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
    others.iter().find(|other| {
        let issuer = Certificate::read(other);
        !certificate.is_root() && issuer.is_ok_and(|issuer| certificate.is_issued_by(&issuer))
    })
}
