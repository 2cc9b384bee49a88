//! Java's own keystores (JKS), which `keytool` wrote until Java 8.
//!
//! Everything but the private keys is open in them; at the end stands a hash of the password and all before it.

use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use super::{KeyEntry, Keystore, KeystoreError, Passwords, PrivateKey};
use crate::der::{Der, tag};

const HASH_BYTES: usize = 20;
/// The second version names the kind of each certificate.
const NAMES_KINDS: u32 = 2;
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;
/// What Java hashes between the password and the file.
const BETWEEN: &[u8] = b"Mighty Aphrodite";

pub(super) fn open(bytes: &[u8], passwords: Passwords<'_>) -> Result<Keystore, KeystoreError> {
    let end = bytes.len().saturating_sub(HASH_BYTES);
    let (content, hash) = bytes.split_at(end);
    if let Some(password) = passwords.store {
        let hashed = [&as_java_has_it(password), BETWEEN, content].concat();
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
        // Its alias, and when it was made.
        file.text()?;
        file.take(8)?;
        match kind {
            PRIVATE_KEY => {
                let encrypted = file.bytes()?;
                let mut opened = passwords.of_key().map(|word| decrypt(encrypted, word));
                let key = opened.find(|key| *key != Err(KeystoreError::Password));
                let key = PrivateKey::Pkcs8(key.unwrap_or(Err(KeystoreError::Password))?);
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

fn as_java_has_it(password: &str) -> Vec<u8> {
    password.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(bytes: &[u8]) -> Vec<u8> {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    hash.as_ref().to_vec()
}

/// A key under Java's own protection: a salt, the key mixed with a row of hashes, and a hash of the key.
fn decrypt(encrypted: &[u8], password: &str) -> Result<Vec<u8>, KeystoreError> {
    let mut parts = Der::new(encrypted).expect(tag::SEQUENCE)?.elements();
    parts.expect(tag::SEQUENCE)?;
    let data = parts.expect(tag::OCTET_STRING)?.content;
    let length = data.len().checked_sub(2 * HASH_BYTES);
    let length = length.ok_or(KeystoreError::Damaged)?;
    let (mut hash, rest) = (data[..HASH_BYTES].to_vec(), &data[HASH_BYTES..]);
    let (mixed, expected) = rest.split_at(length);
    let password = as_java_has_it(password);
    let mut key = Vec::with_capacity(length);
    for part in mixed.chunks(HASH_BYTES) {
        hash = sha1(&[password.as_slice(), &hash].concat());
        key.extend(part.iter().zip(&hash).map(|(byte, hash)| byte ^ hash));
    }
    match sha1(&[password.as_slice(), &key].concat()) == expected {
        true => Ok(key),
        false => Err(KeystoreError::Password),
    }
}

struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], KeystoreError> {
        let taken = self.0.split_at_checked(length);
        let (taken, rest) = taken.ok_or(KeystoreError::Damaged)?;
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
        if version == NAMES_KINDS {
            self.text()?;
        }
        self.bytes().map(<[u8]>::to_vec)
    }
}
