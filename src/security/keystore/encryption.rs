//! Password-based decryption of keystores and private keys: PBES2 from PKCS #5, and the legacy PKCS
//! #12 schemes that older versions of `keytool` and `openssl` use.
//!
//! Invariant: iteration counts are limited, so one key derivation cannot take minutes.

use std::num::NonZeroU32;

use aes::cipher::{Block, BlockCipherDecrypt, KeyInit};
use ring::{digest, hmac, pbkdf2};

use super::KeystoreError;
use crate::der::{Der, Element, tag};

/// A few seconds of work. Tools use 2,048 to 600,000 iterations.
const ITERATIONS_MAX: u32 = if cfg!(fuzzing) { 16 } else { 10_000_000 };
/// Stands for an empty password that is encoded without its terminator, as BouncyCastle does.
pub(super) const NO_PASSWORD: &str = "\0";

const PBES2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 13];
const PBKDF2: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 5, 12];
/// The OID prefix of the HMAC functions for PBKDF2.
const HMAC: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 2];
/// The OID prefix of the legacy PKCS #12 schemes.
const PKCS12: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 1];
/// The OID prefix of the AES modes.
const AES: &[u8] = &[0x60, 0x86, 0x48, 1, 0x65, 3, 4, 1];
const TRIPLE_DES: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 3, 7];

const UNKNOWN: KeystoreError = KeystoreError::Unsupported(
    "its encryption algorithm is not supported; convert it: keytool -importkeystore -srckeystore OLD -deststoretype PKCS12 -destkeystore NEW.p12",
);

/// The purpose byte of the PKCS #12 key derivation function.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    Key = 1,
    InitializationVector = 2,
    Mac = 3,
}

/// A block cipher with the length of its key.
#[derive(Debug, Clone, Copy)]
enum Cipher {
    Aes128,
    Aes192,
    Aes256,
    TripleDes,
    Rc2,
}

/// Decrypts a PKCS #8 `EncryptedPrivateKeyInfo`.
pub(super) fn decrypt_key(encrypted: &[u8], password: &str) -> Result<Vec<u8>, KeystoreError> {
    let mut parts = Der::new(encrypted).expect(tag::SEQUENCE)?.elements();
    let algorithm = parts.expect(tag::SEQUENCE)?;
    let data = parts.expect(tag::OCTET_STRING)?.content;
    let key = decrypt(algorithm, data, password)?;
    // One wrong password in 256 yields valid padding by chance.
    match Der::new(&key).expect(tag::SEQUENCE) {
        Ok(element) if element.whole.len() == key.len() => Ok(key),
        _ => Err(KeystoreError::Password),
    }
}

/// Decrypts `data` with the scheme in `algorithm`, an `AlgorithmIdentifier`.
pub(super) fn decrypt(
    algorithm: Element<'_>,
    data: &[u8],
    password: &str,
) -> Result<Vec<u8>, KeystoreError> {
    let mut algorithm = algorithm.elements();
    let id = algorithm.expect(tag::OBJECT_IDENTIFIER)?.content;
    let mut parameters = algorithm.expect(tag::SEQUENCE)?.elements();
    if id == PBES2 {
        let derivation = parameters.expect(tag::SEQUENCE)?;
        let (cipher, vector) = encryption_scheme(parameters.expect(tag::SEQUENCE)?)?;
        let key = derive(derivation, password, cipher.key_bytes())?;
        return cipher.decrypt(&key, vector, data);
    }
    let (cipher, key_bytes) = match id.strip_prefix(PKCS12) {
        Some([3]) => (Cipher::TripleDes, 24),
        Some([5]) => (Cipher::Rc2, 16),
        Some([6]) => (Cipher::Rc2, 5),
        _ => return Err(UNKNOWN),
    };
    let salt = parameters.expect(tag::OCTET_STRING)?.content;
    let rounds = iterations(parameters.read()?)?;
    let sha1 = &digest::SHA1_FOR_LEGACY_USE_ONLY;
    let derive = |purpose, bytes| pkcs12_derive(sha1, password, salt, rounds, purpose, bytes);
    let key = derive(Purpose::Key, key_bytes);
    let vector = derive(Purpose::InitializationVector, 8);
    cipher.decrypt(&key, &vector, data)
}

/// Parses a PBES2 encryption scheme into its cipher and initialization vector.
fn encryption_scheme(scheme: Element<'_>) -> Result<(Cipher, &[u8]), KeystoreError> {
    let mut scheme = scheme.elements();
    let id = scheme.expect(tag::OBJECT_IDENTIFIER)?.content;
    let cipher = match id.strip_prefix(AES) {
        Some([2]) => Cipher::Aes128,
        Some([22]) => Cipher::Aes192,
        Some([42]) => Cipher::Aes256,
        _ if id == TRIPLE_DES => Cipher::TripleDes,
        _ => return Err(UNKNOWN),
    };
    Ok((cipher, scheme.expect(tag::OCTET_STRING)?.content))
}

pub(super) fn iterations(number: Element<'_>) -> Result<NonZeroU32, KeystoreError> {
    NonZeroU32::new(number.number()?)
        .filter(|rounds| rounds.get() <= ITERATIONS_MAX)
        .ok_or(KeystoreError::Damaged)
}

/// Derives a key with PBKDF2 and the file's parameters.
fn derive(
    derivation: Element<'_>,
    password: &str,
    key_bytes: usize,
) -> Result<Vec<u8>, KeystoreError> {
    let mut derivation = derivation.elements();
    if derivation.expect(tag::OBJECT_IDENTIFIER)?.content != PBKDF2 {
        return Err(UNKNOWN);
    }
    let mut parameters = derivation.expect(tag::SEQUENCE)?.elements();
    let salt = parameters.expect(tag::OCTET_STRING)?.content;
    let rounds = iterations(parameters.read()?)?;
    parameters.optional(tag::INTEGER)?;
    let algorithm = match parameters.optional(tag::SEQUENCE)? {
        None => pbkdf2::PBKDF2_HMAC_SHA1,
        Some(function) => {
            let id = function.elements().expect(tag::OBJECT_IDENTIFIER)?.content;
            match id.strip_prefix(HMAC) {
                Some([7]) => pbkdf2::PBKDF2_HMAC_SHA1,
                Some([9]) => pbkdf2::PBKDF2_HMAC_SHA256,
                Some([10]) => pbkdf2::PBKDF2_HMAC_SHA384,
                Some([11]) => pbkdf2::PBKDF2_HMAC_SHA512,
                _ => return Err(UNKNOWN),
            }
        }
    };
    let password = if password == NO_PASSWORD {
        ""
    } else {
        password
    };
    let mut key = vec![0; key_bytes];
    pbkdf2::derive(algorithm, rounds, salt, password.as_bytes(), &mut key);
    Ok(key)
}

/// The PKCS #12 key derivation function (RFC 7292, appendix B).
fn pkcs12_derive(
    algorithm: &'static digest::Algorithm,
    password: &str,
    salt: &[u8],
    rounds: NonZeroU32,
    purpose: Purpose,
    wanted: usize,
) -> Vec<u8> {
    let block = algorithm.block_len();
    let terminator = (password != NO_PASSWORD).then_some(0);
    let password = if password == NO_PASSWORD {
        ""
    } else {
        password
    };
    let password: Vec<u8> = password
        .encode_utf16()
        .chain(terminator)
        .flat_map(u16::to_be_bytes)
        .collect();
    let fill = |bytes: &[u8]| -> Vec<u8> {
        let length = bytes.len().div_ceil(block) * block;
        bytes.iter().copied().cycle().take(length).collect()
    };
    let mut input = [fill(salt), fill(&password)].concat();
    let diversifier = vec![purpose as u8; block];
    let mut derived = Vec::new();
    while derived.len() < wanted {
        let mut hash = digest::digest(algorithm, &[diversifier.as_slice(), &input].concat());
        for _ in 1..rounds.get() {
            hash = digest::digest(algorithm, hash.as_ref());
        }
        derived.extend_from_slice(hash.as_ref());
        let addend: Vec<u8> = hash.as_ref().iter().copied().cycle().take(block).collect();
        for part in input.chunks_mut(block) {
            let mut carry = 1;
            for (byte, added) in part.iter_mut().zip(&addend).rev() {
                let sum = u16::from(*byte) + u16::from(*added) + carry;
                *byte = sum as u8;
                carry = sum >> 8;
            }
        }
    }
    derived.truncate(wanted);
    derived
}

/// Verifies the `MacData` of a PKCS #12 file against its content and this password.
pub(super) fn verify_mac(
    code: Element<'_>,
    content: &[u8],
    password: &str,
) -> Result<bool, KeystoreError> {
    let mut code = code.elements();
    let mut info = code.expect(tag::SEQUENCE)?.elements();
    let algorithm = info.expect(tag::SEQUENCE)?.elements().read()?.content;
    let expected = info.expect(tag::OCTET_STRING)?.content;
    let salt = code.expect(tag::OCTET_STRING)?.content;
    let rounds = if code.is_empty() {
        NonZeroU32::MIN
    } else {
        iterations(code.read()?)?
    };
    let (hash, mac) = match algorithm {
        [0x2b, 14, 3, 2, 26] => (
            &digest::SHA1_FOR_LEGACY_USE_ONLY,
            hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        ),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 1] => (&digest::SHA256, hmac::HMAC_SHA256),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 2] => (&digest::SHA384, hmac::HMAC_SHA384),
        [0x60, 0x86, 0x48, 1, 0x65, 3, 4, 2, 3] => (&digest::SHA512, hmac::HMAC_SHA512),
        _ => return Err(UNKNOWN),
    };
    let length = hash.output_len();
    let key = pkcs12_derive(hash, password, salt, rounds, Purpose::Mac, length);
    Ok(hmac::verify(&hmac::Key::new(mac, &key), content, expected).is_ok())
}

impl Cipher {
    fn key_bytes(self) -> usize {
        match self {
            Cipher::Aes128 => 16,
            Cipher::Aes192 | Cipher::TripleDes => 24,
            Cipher::Aes256 => 32,
            // Unused: RC2 occurs only in the legacy schemes, which fix their own key lengths.
            Cipher::Rc2 => 16,
        }
    }

    fn decrypt(self, key: &[u8], vector: &[u8], data: &[u8]) -> Result<Vec<u8>, KeystoreError> {
        match self {
            Cipher::Aes128 => decrypt_blocks(aes::Aes128::new_from_slice(key), vector, data),
            Cipher::Aes192 => decrypt_blocks(aes::Aes192::new_from_slice(key), vector, data),
            Cipher::Aes256 => decrypt_blocks(aes::Aes256::new_from_slice(key), vector, data),
            Cipher::TripleDes => decrypt_blocks(des::TdesEde3::new_from_slice(key), vector, data),
            Cipher::Rc2 => {
                let cipher = rc2::Rc2::new_with_eff_key_len(key, key.len() * 8);
                decrypt_blocks(Ok::<_, KeystoreError>(cipher), vector, data)
            }
        }
    }
}

/// Decrypts in CBC mode and removes the padding. Invalid padding indicates a wrong password.
fn decrypt_blocks<C: BlockCipherDecrypt, E>(
    cipher: Result<C, E>,
    vector: &[u8],
    data: &[u8],
) -> Result<Vec<u8>, KeystoreError> {
    let cipher = cipher.map_err(|_| KeystoreError::Damaged)?;
    let size = C::block_size();
    if vector.len() != size || data.is_empty() || !data.len().is_multiple_of(size) {
        return Err(KeystoreError::Damaged);
    }
    let mut plain = data.to_vec();
    let mut before = vector;
    let (blocks, _) = Block::<C>::slice_as_chunks_mut(&mut plain);
    for (block, encrypted) in blocks.iter_mut().zip(data.chunks(size)) {
        cipher.decrypt_block(block);
        for (byte, previous) in block.iter_mut().zip(before) {
            *byte ^= previous;
        }
        before = encrypted;
    }
    let padding = usize::from(plain.last().copied().unwrap_or(0));
    let is_padding = |rest: &[u8]| rest.iter().all(|byte| usize::from(*byte) == padding);
    let length = plain.len().checked_sub(padding);
    match length.filter(|length| (1..=size).contains(&padding) && is_padding(&plain[*length..])) {
        Some(length) => plain.truncate(length),
        None => return Err(KeystoreError::Password),
    }
    Ok(plain)
}
