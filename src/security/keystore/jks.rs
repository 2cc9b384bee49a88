//! Parses Java keystores (JKS), the default format of `keytool` up to Java 8.
//!
//! Only the private keys are encrypted. The file ends with a hash of the password and the contents.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::{KeyEntry, Keystore, KeystoreError, Passwords, PrivateKey};
use crate::der::{Der, tag};

const HASH_BYTES: usize = 20;
/// The format version in which each certificate is preceded by its type.
const VERSION_WITH_CERTIFICATE_TYPE: u32 = 2;
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;
/// The constant that Java hashes between the password and the contents.
const HASH_SEPARATOR: &[u8] = b"Mighty Aphrodite";

pub(super) fn open(bytes: &[u8], passwords: Passwords<'_>) -> Result<Keystore, KeystoreError> {
    let end = bytes.len().saturating_sub(HASH_BYTES);
    let (content, hash) = bytes.split_at(end);
    if let Some(password) = passwords.store {
        let hashed = [&utf16_be(password), HASH_SEPARATOR, content].concat();
        if sha1(&hashed) != hash {
            return Err(KeystoreError::Password);
        }
    }
    let mut file = Reader(content);
    file.take(4)?;
    let version = file.number()?;
    let entries = file.number()?;
    let mut store = Keystore::default();
    for _ in 0..entries {
        let kind = file.number()?;
        // Skip the alias and the creation time.
        file.text()?;
        file.take(8)?;
        match kind {
            PRIVATE_KEY => {
                let encrypted = file.bytes()?;
                let key =
                    PrivateKey::Pkcs8(passwords.decrypt_key(|word| decrypt(encrypted, word))?);
                let count = file.number()?;
                let mut chain = Vec::new();
                for _ in 0..count {
                    chain.push(file.certificate(version)?);
                }
                store.keys.push(KeyEntry { key, chain });
            }
            TRUSTED_CERTIFICATE => store.trusted.push(file.certificate(version)?),
            _ => return Err(KeystoreError::Damaged),
        }
    }
    Ok(store)
}

fn utf16_be(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(bytes: &[u8]) -> Vec<u8> {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    hash.as_ref().to_vec()
}

/// Decrypts a key in the JKS scheme: a salt, the key XORed with a SHA-1 keystream, and a hash of
/// the key.
fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, KeystoreError> {
    let mut parts = Der::new(encrypted).expect(tag::SEQUENCE)?.elements();
    parts.expect(tag::SEQUENCE)?;
    let data = parts.expect(tag::OCTET_STRING)?.content;
    let length = data
        .len()
        .checked_sub(2 * HASH_BYTES)
        .ok_or(KeystoreError::Damaged)?;
    let mut hash = data[..HASH_BYTES].to_vec();
    let rest = &data[HASH_BYTES..];
    let (ciphertext, expected) = rest.split_at(length);
    let password = utf16_be(password);
    let mut key = Vec::with_capacity(length);
    for part in ciphertext.chunks(HASH_BYTES) {
        hash = sha1(&[password.as_slice(), &hash].concat());
        key.extend(part.iter().zip(&hash).map(|(byte, hash)| byte ^ hash));
    }
    if sha1(&[password.as_slice(), &key].concat()) == expected {
        Ok(key)
    } else {
        Err(KeystoreError::Password)
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], KeystoreError> {
        let (taken, rest) = self
            .0
            .split_at_checked(length)
            .ok_or(KeystoreError::Damaged)?;
        self.0 = rest;
        Ok(taken)
    }

    fn number(&mut self) -> Result<u32, KeystoreError> {
        let digits = self.take(4)?.iter();
        Ok(digits.fold(0, |number, digit| number << 8 | u32::from(*digit)))
    }

    fn bytes(&mut self) -> Result<&'a [u8], KeystoreError> {
        let length = self.number()?;
        self.take(usize::try_from(length).unwrap_or(usize::MAX))
    }

    fn text(&mut self) -> Result<&'a [u8], KeystoreError> {
        let length = self.take(2)?;
        self.take(usize::from(length[0]) << 8 | usize::from(length[1]))
    }

    fn certificate(&mut self, version: u32) -> Result<Vec<u8>, KeystoreError> {
        if version == VERSION_WITH_CERTIFICATE_TYPE {
            self.text()?;
        }
        self.bytes().map(<[u8]>::to_vec)
    }
}
