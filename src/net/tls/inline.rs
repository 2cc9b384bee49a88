//! Converts the stores that settings name into inline PEM, for another process that lacks the files.

use super::TlsError;
use super::settings::{KEY, KEYSTORE, Source, TRUSTSTORE, TlsSettings};
use super::stores::{key_entry, truststore};
use milena_security::keystore::PrivateKey;
use milena_security::sasl::encode_base64;

impl TlsSettings {
    /// Returns the changes after which the settings name no keystore or truststore file. `None`
    /// removes a key.
    ///
    /// # Errors
    /// If a file cannot be read or decrypted.
    pub fn inlined(&self) -> Result<Vec<(&'static str, Option<String>)>, TlsError> {
        let mut changes = Vec::new();
        let mut remove =
            |keys: &[&'static str]| changes.extend(keys.iter().map(|key| (*key, None)));
        let mut values = Vec::new();
        if let (Source::File(_), Some(entry)) = (&self.keystore, key_entry(self)?) {
            remove(&[KEYSTORE, KEY, "ssl.keystore.password", "ssl.key.password"]);
            let key = match &entry.key {
                PrivateKey::Pkcs8(key) => pem("PRIVATE KEY", key),
                PrivateKey::Pkcs1(key) => pem("RSA PRIVATE KEY", key),
                PrivateKey::Sec1(key) => pem("EC PRIVATE KEY", key),
            };
            let chain = entry.chain.iter().map(|it| pem("CERTIFICATE", it));
            values.push(("ssl.keystore.key", Some(key)));
            values.push(("ssl.keystore.certificate.chain", Some(chain.collect())));
        }
        if let (Source::File(_), Some(store)) = (&self.truststore, truststore(self)?) {
            remove(&[TRUSTSTORE, "ssl.truststore.password"]);
            let anchors = store.anchors().map(|it| pem("CERTIFICATE", it));
            values.push(("ssl.truststore.certificates", Some(anchors.collect())));
        }
        changes.extend(values);
        Ok(changes)
    }
}

fn pem(label: &str, der: &[u8]) -> String {
    format!(
        "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
        encode_base64(der)
    )
}
