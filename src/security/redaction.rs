//! Keeps secrets out of messages when they occur in settings that are not secrets themselves.

use super::sasl::decode_base64;

/// The explanation for a value that [`is_key_material`] recognizes.
#[doc(hidden)]
pub const KEY_INSTEAD_OF_PATH: &str = "expected the path of a file, but the value is a key or certificate; save it to a file, or set it in PEM format as ssl.keystore.key, ssl.keystore.certificate.chain or ssl.truststore.certificates";

/// Returns `url` without its user information, query and fragment, any of which may contain a credential.
///
/// The URL need not be valid: a password with an unescaped `/`, `?` or `@` is removed as well.
#[doc(hidden)]
pub fn redact_url(url: &str) -> String {
    let scheme_end = url
        .find("://")
        .filter(|end| url[..*end].bytes().all(|byte| byte.is_ascii_alphabetic()))
        .map_or(0, |end| end + "://".len());
    let (scheme, rest) = url.split_at(scheme_end);
    let start = rest.rfind('@').unwrap_or(0);
    let end = rest.find(['?', '#']).unwrap_or(rest.len());
    let Some(visible) = rest.get(start..end) else {
        return format!("{scheme}[hidden]");
    };
    let user = if start > 0 { "[hidden]" } else { "" };
    let query = if end < rest.len() { "?[hidden]" } else { "" };
    format!("{scheme}{user}{visible}{query}")
}

/// Whether a value that should be a path is the content of a key or keystore, as PEM or as bare Base64.
#[doc(hidden)]
pub fn is_key_material(value: &str) -> bool {
    /// The Base64 length of the shortest key, Ed25519.
    const PREFIX_LENGTH: usize = 64;
    if value.contains("-----BEGIN") || value.contains("PRIVATE KEY") {
        return true;
    }
    let prefix: Vec<u8> = value
        .bytes()
        .filter(|byte| !byte.is_ascii_whitespace() && !b"\"'".contains(byte))
        .take(PREFIX_LENGTH)
        .collect();
    // The first bytes of DER, JKS, PEM, and PEM as `openssl pkcs12` writes it.
    let magic: [&[u8]; 4] = [&[0x30], &[0xfe, 0xed, 0xfe, 0xed], b"-----", b"Bag Attr"];
    prefix.len() == PREFIX_LENGTH
        && decode_base64(&prefix).is_some_and(|bytes| magic.iter().any(|m| bytes.starts_with(m)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::encode_base64;

    #[test]
    fn credentials_are_removed_from_urls() {
        for (url, expected) in [
            ("https://idp/keys", "https://idp/keys"),
            ("https://me:secret@idp/keys", "https://[hidden]@idp/keys"),
            ("https://me:se/c@ret@idp/keys", "https://[hidden]@idp/keys"),
            ("https://me:sec?ret@idp/keys", "https://[hidden]"),
            ("https://idp/keys?key=secret", "https://idp/keys?[hidden]"),
            ("me:secret@idp/keys", "[hidden]@idp/keys"),
        ] {
            assert_eq!(redact_url(url), expected);
        }
    }

    #[test]
    fn keys_are_distinguished_from_paths() {
        let pem = include_str!("../../tests/fixtures/keystores/sec1.pem");
        let body: String = pem.lines().filter(|line| !line.contains('-')).collect();
        let jks = include_bytes!("../../tests/fixtures/keystores/keytool.jks");
        assert!(is_key_material(pem));
        assert!(is_key_material(&body));
        assert!(is_key_material(&encode_base64(pem.as_bytes())));
        assert!(is_key_material(&encode_base64(jks)));
        assert!(!is_key_material("MIIkeys/broker.pem"));
        assert!(!is_key_material(&"/etc/kafka/secrets".repeat(8)));
    }
}
