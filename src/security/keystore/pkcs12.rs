//! PKCS #12 files (RFC 7292), as `keytool`, `openssl` and BouncyCastle write them.
//!
//! A file is a sequence of optionally encrypted `ContentInfo`s, which contain bags of keys and
//! certificates. A key and its certificate share a local key id, and Java marks trusted
//! certificates with an attribute. In a file without keys, all certificates are trusted, so that
//! truststores from other tools work.

use super::encryption::{NO_PASSWORD, decrypt, decrypt_key, verify_mac};
use super::{KeyEntry, Keystore, KeystoreError, Passwords, PrivateKey, chain_of};
use crate::ber;
use crate::der::{Der, Element, InvalidDer, tag};

/// The OID prefix of content types: 1 is plain data, 6 is encrypted data.
const CONTENT_TYPE: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 7];
/// The OID prefix of bag types: 1 is a key, 2 an encrypted key, 3 a certificate.
const BAG: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 12, 10, 1];
/// The attribute that pairs a key with its certificate.
const LOCAL_KEY_ID: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 1, 9, 21];
/// Java's attribute for trusted certificates.
const TRUSTED: &[u8] = &[
    0x60, 0x86, 0x48, 1, 0x86, 0xf9, 0x66, 0xad, 0xca, 0x7b, 1, 1,
];

const WITHOUT_PASSWORD: KeystoreError = KeystoreError::Unsupported(
    "it is protected by a key instead of a password; export it again with keytool or openssl pkcs12",
);

/// The parsed bags, before keys are paired with their certificates.
#[derive(Default)]
struct Bags {
    keys: Vec<(Option<Vec<u8>>, PrivateKey)>,
    certificates: Vec<CertificateBag>,
}

struct CertificateBag {
    id: Option<Vec<u8>>,
    is_trusted: bool,
    bytes: Vec<u8>,
}

pub(super) fn open(bytes: &[u8], passwords: Passwords<'_>) -> Result<Keystore, KeystoreError> {
    let bytes = ber::to_der(bytes)?;
    let mut file = Der::new(&bytes).expect(tag::SEQUENCE)?.elements();
    file.expect(tag::INTEGER)?;
    let (kind, content) = content_info(file.expect(tag::SEQUENCE)?)?;
    if kind != 1 {
        return Err(WITHOUT_PASSWORD);
    }
    let content = content.is(tag::OCTET_STRING)?.content;
    let mut passwords = passwords;
    if let Some(code) = file.optional(tag::SEQUENCE)? {
        passwords.store = Some(verified_password(code, content, passwords)?);
    }
    let password = passwords.store.unwrap_or_default();
    let mut found = Bags::default();
    let content = ber::to_der(content)?;
    let mut packages = Der::new(&content).expect(tag::SEQUENCE)?.elements();
    while !packages.is_empty() {
        let (kind, content) = content_info(packages.expect(tag::SEQUENCE)?)?;
        match kind {
            1 => found.add_bags(content.is(tag::OCTET_STRING)?.content, passwords)?,
            6 => found.add_bags(&decrypt_content(content, password)?, passwords)?,
            _ => return Err(WITHOUT_PASSWORD),
        }
    }
    Ok(found.into_keystore())
}

/// Checks the file's MAC and returns the store password in the encoding that the file uses.
fn verified_password<'a>(
    code: Element<'_>,
    content: &[u8],
    passwords: Passwords<'a>,
) -> Result<&'a str, KeystoreError> {
    let password = passwords.store.unwrap_or_default();
    if verify_mac(code, content, password)? {
        Ok(password)
    } else if password.is_empty() && verify_mac(code, content, NO_PASSWORD)? {
        Ok(NO_PASSWORD)
    } else {
        Err(KeystoreError::Password)
    }
}

/// Parses a `ContentInfo` into the last arc of its content type and its content.
fn content_info(content_info: Element<'_>) -> Result<(u8, Element<'_>), InvalidDer> {
    let mut parts = content_info.elements();
    let kind = parts.expect(tag::OBJECT_IDENTIFIER)?.content;
    let content = parts.expect(tag::context(0))?.elements().read()?;
    match kind.strip_prefix(CONTENT_TYPE) {
        Some([kind]) => Ok((*kind, content)),
        _ => Err(InvalidDer),
    }
}

fn decrypt_content(content: Element<'_>, password: &str) -> Result<Vec<u8>, KeystoreError> {
    let mut parts = content.is(tag::SEQUENCE)?.elements();
    parts.expect(tag::INTEGER)?;
    let mut encrypted = parts.expect(tag::SEQUENCE)?.elements();
    encrypted.expect(tag::OBJECT_IDENTIFIER)?;
    let algorithm = encrypted.expect(tag::SEQUENCE)?;
    if let Some(data) = encrypted.optional(tag::implicit(0))? {
        return decrypt(algorithm, data.content, password);
    }
    // BER may split the data into chunks.
    let mut chunks = encrypted.expect(tag::context(0))?.elements();
    let mut data = Vec::new();
    while !chunks.is_empty() {
        data.extend_from_slice(chunks.expect(tag::OCTET_STRING)?.content);
    }
    decrypt(algorithm, &data, password)
}

impl Bags {
    fn add_bags(&mut self, bags: &[u8], passwords: Passwords<'_>) -> Result<(), KeystoreError> {
        let bags = ber::to_der(bags)?;
        let mut bags = Der::new(&bags).expect(tag::SEQUENCE)?.elements();
        while !bags.is_empty() {
            let mut bag = bags.expect(tag::SEQUENCE)?.elements();
            let kind = bag.expect(tag::OBJECT_IDENTIFIER)?.content;
            let value = bag.expect(tag::context(0))?.elements().read()?;
            let (id, is_trusted) = match bag.optional(tag::SET)? {
                Some(attributes) => attributes_of(attributes)?,
                None => (None, false),
            };
            match kind.strip_prefix(BAG) {
                Some([1]) => {
                    let key = PrivateKey::Pkcs8(value.whole.to_vec());
                    self.keys.push((id, key));
                }
                Some([2]) => {
                    let key = passwords.decrypt_key(|word| decrypt_key(value.whole, word))?;
                    self.keys.push((id, PrivateKey::Pkcs8(key)));
                }
                Some([3]) => {
                    let mut certificate = value.is(tag::SEQUENCE)?.elements();
                    certificate.expect(tag::OBJECT_IDENTIFIER)?;
                    let mut bytes = certificate.expect(tag::context(0))?.elements();
                    self.certificates.push(CertificateBag {
                        id,
                        is_trusted,
                        bytes: bytes.expect(tag::OCTET_STRING)?.content.to_vec(),
                    });
                }
                // CRL bags and secret bags are ignored.
                _ => {}
            }
        }
        Ok(())
    }

    /// Pairs each key with its certificate chain and collects the trusted certificates.
    fn into_keystore(self) -> Keystore {
        let has_keys = !self.keys.is_empty();
        let all: Vec<Vec<u8>> = self
            .certificates
            .iter()
            .map(|it| it.bytes.clone())
            .collect();
        let entry = |(id, key): (Option<Vec<u8>>, PrivateKey)| {
            let chain = self
                .certificates
                .iter()
                .find(|it| it.id == id && !it.is_trusted)
                .map_or_else(Vec::new, |own| chain_of(own.bytes.clone(), &all));
            KeyEntry { key, chain }
        };
        let keys = self.keys.into_iter().map(entry).collect();
        let trusted = self
            .certificates
            .into_iter()
            .filter(|it| it.is_trusted || !has_keys)
            .map(|it| it.bytes)
            .collect();
        Keystore { keys, trusted }
    }
}

/// Returns a bag's local key id and whether Java marked it as trusted.
fn attributes_of(attributes: Element<'_>) -> Result<(Option<Vec<u8>>, bool), InvalidDer> {
    let mut id = None;
    let mut is_trusted = false;
    let mut attributes = attributes.elements();
    while !attributes.is_empty() {
        let mut attribute = attributes.expect(tag::SEQUENCE)?.elements();
        let kind = attribute.expect(tag::OBJECT_IDENTIFIER)?.content;
        let values = attribute.expect(tag::SET)?;
        if kind == LOCAL_KEY_ID {
            id = Some(values.content.to_vec());
        }
        is_trusted |= kind == TRUSTED;
    }
    Ok((id, is_trusted))
}
