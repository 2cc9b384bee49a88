//! Parses keys and certificates in PEM format, from a file or from a configuration value.
//!
//! As in Kafka, a value may have the whole text on one line. Text between the blocks is ignored.

use base64::Engine as _;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};

use super::encryption::decrypt_key;
use super::{KeyEntry, Keystore, KeystoreError, Passwords, PrivateKey, chain_of};

const BEGIN: &str = "-----BEGIN ";
const END: &str = "-----END ";
const DASHES: &str = "-----";
const BASE64: GeneralPurpose =
    GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));

pub(super) fn open(bytes: &[u8], passwords: Passwords<'_>) -> Result<Keystore, KeystoreError> {
    let text = without_comments(bytes);
    let mut text = text.as_str();
    let mut keys = Vec::new();
    let mut certificates = Vec::new();
    while let Some((label, content, rest)) = part(text)? {
        text = rest;
        match label {
            "CERTIFICATE" | "TRUSTED CERTIFICATE" | "X509 CERTIFICATE" => {
                certificates.push(decode(content)?);
            }
            "PRIVATE KEY" => keys.push(PrivateKey::Pkcs8(decode(content)?)),
            "RSA PRIVATE KEY" | "EC PRIVATE KEY" if content.contains(':') => {
                return Err(KeystoreError::Unsupported(
                    "its key uses legacy PEM encryption; convert it: openssl pkcs8 -topk8 -in OLD.pem -out NEW.pem",
                ));
            }
            "RSA PRIVATE KEY" => keys.push(PrivateKey::Pkcs1(decode(content)?)),
            "EC PRIVATE KEY" => keys.push(PrivateKey::Sec1(decode(content)?)),
            "ENCRYPTED PRIVATE KEY" => {
                let encrypted = decode(content)?;
                let key = passwords.decrypt_key(|word| decrypt_key(&encrypted, word))?;
                keys.push(PrivateKey::Pkcs8(key));
            }
            _ => {}
        }
    }
    if keys.is_empty() && certificates.is_empty() {
        return Err(KeystoreError::Damaged);
    }
    if keys.is_empty() {
        return Ok(Keystore {
            keys: Vec::new(),
            trusted: certificates,
        });
    }
    // The key's certificate comes first; its issuers may follow in any order.
    let chain = certificates
        .first()
        .map_or_else(Vec::new, |first| chain_of(first.clone(), &certificates));
    let entry = |key| KeyEntry {
        key,
        chain: chain.clone(),
    };
    Ok(Keystore {
        keys: keys.into_iter().map(entry).collect(),
        trusted: Vec::new(),
    })
}

/// Returns the decoded content of every block with this label.
pub(crate) fn blocks(bytes: &[u8], wanted: &str) -> Result<Vec<Vec<u8>>, KeystoreError> {
    let text = without_comments(bytes);
    let mut text = text.as_str();
    let mut blocks = Vec::new();
    while let Some((label, content, rest)) = part(text)? {
        text = rest;
        if label == wanted {
            blocks.push(decode(content)?);
        }
    }
    Ok(blocks)
}

/// Removes lines that start with `#`, which may mention a block marker. Text outside blocks may have any encoding.
fn without_comments(bytes: &[u8]) -> String {
    // A setting may hold a whole file in one line, starting with its comment.
    let is_whole_file = |line: &str| line.contains(BEGIN) && line.contains(END);
    String::from_utf8_lossy(bytes)
        .split_inclusive(['\n', '\r'])
        .filter(|line| !line.trim_start().starts_with('#') || is_whole_file(line))
        .collect()
}

/// Returns the label and contents of the next block, and the text after it.
fn part(text: &str) -> Result<Option<(&str, &str, &str)>, KeystoreError> {
    let Some((_, rest)) = text.split_once(BEGIN) else {
        return Ok(None);
    };
    let part = rest.split_once(DASHES).and_then(|(label, rest)| {
        let (content, rest) = rest.split_once(END)?;
        let (_, rest) = rest.split_once(DASHES)?;
        Some((label.trim(), content, rest))
    });
    part.map(Some).ok_or(KeystoreError::Damaged)
}

/// Decodes Base64 with whitespace anywhere and with or without padding.
fn decode(text: &str) -> Result<Vec<u8>, KeystoreError> {
    let digits: Vec<u8> = text
        .bytes()
        .filter(|byte| !byte.is_ascii_whitespace() && *byte != b'=')
        .collect();
    BASE64.decode(digits).map_err(|_| KeystoreError::Damaged)
}
