//! Parses and validates Kafka's `ssl.*` keys, for brokers and clients.
//!
//! Invariant: a [`TlsSettings`] value contains only settings that can be enforced. This module
//! opens no files.

use std::fmt;
use std::path::PathBuf;

use rustls::CipherSuite;
use rustls::crypto::ring::ALL_CIPHER_SUITES;

use super::TlsError;
use milena_security::principal_mapping::PrincipalMapping;
use milena_security::redaction::{KEY_INSTEAD_OF_PATH, is_key_material};

/// Whether clients must present a certificate: `ssl.client.auth`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate is requested. A client without one is anonymous.
    Requested,
    /// A client without a certificate is rejected.
    Required,
}

/// The location of keys or certificates.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) enum Source {
    /// Not configured.
    #[default]
    Unset,
    File(PathBuf),
    /// Inline PEM in the configuration value.
    Text(String),
}

/// The TLS settings of a listener or a client.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    pub(super) keystore: Source,
    /// The private key of a keystore that has only certificates.
    pub(super) key: Source,
    pub(super) keystore_password: Option<String>,
    pub(super) key_password: Option<String>,
    pub(super) truststore: Source,
    pub(super) truststore_password: Option<String>,
    /// Certificate revocation lists.
    pub(super) crl: Source,
    pub(super) client_auth: ClientAuth,
    pub(super) allows_tls12: bool,
    pub(super) allows_tls13: bool,
    /// Empty means all supported suites.
    pub(super) cipher_suites: Vec<CipherSuite>,
    /// Whether the server's host name is verified against its certificate.
    pub(super) checks_names: bool,
    pub(super) mapping_rules: String,
    /// Whether a reload may change the certificate's subject, or drop alternative names.
    pub(super) allows_other_subject: bool,
    pub(super) allows_other_names: bool,
}

/// Prints locations, never keys or passwords.
impl fmt::Debug for TlsSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSettings")
            .field("keystore", &self.keystore)
            .field("truststore", &self.truststore)
            .field("client_auth", &self.client_auth)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::Unset => f.write_str("unset"),
            Source::File(path) => path.fmt(f),
            Source::Text(_) => f.write_str("(inline PEM)"),
        }
    }
}

/// The error for inline PEM that is configured together with a file.
fn conflict(key: &str, file: &str) -> TlsError {
    TlsError::setting(format!("{key} and {file} are both set; remove one of them"))
}

impl TlsSettings {
    /// Parses the settings. `value` returns the value or default of a key; an empty value counts as
    /// unset.
    ///
    /// # Errors
    /// If a setting is invalid or cannot be enforced.
    pub fn read(value: impl Fn(&str) -> Option<String>) -> Result<TlsSettings, TlsError> {
        let text = |key: &str| value(key).filter(|text| !text.trim().is_empty());
        let (allows_tls12, allows_tls13) = versions(text)?;
        let mapping_rules = text("ssl.principal.mapping.rules").unwrap_or_default();
        PrincipalMapping::read(&mapping_rules)
            .map_err(|error| TlsError::setting(format!("ssl.principal.mapping.rules: {error}")))?;
        let keystore = keystore(text)?;
        let truststore = match (text("ssl.truststore.certificates"), text(TRUSTSTORE)) {
            (Some(_), Some(_)) => return Err(conflict("ssl.truststore.certificates", TRUSTSTORE)),
            (Some(text), None) => Source::Text(text),
            (None, Some(path)) => file(TRUSTSTORE, &path)?,
            (None, None) => Source::Unset,
        };
        let is = |key: &str| text(key).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        Ok(TlsSettings {
            keystore,
            key: text(KEY).map_or(Ok(Source::Unset), |path| file(KEY, &path))?,
            keystore_password: value("ssl.keystore.password"),
            key_password: value("ssl.key.password"),
            truststore,
            truststore_password: value("ssl.truststore.password"),
            crl: text(CRL).map_or(Ok(Source::Unset), |path| file(CRL, &path))?,
            client_auth: client_auth(text)?,
            allows_tls12,
            allows_tls13,
            cipher_suites: cipher_suites(text)?,
            checks_names: checks_names(&value)?,
            mapping_rules,
            allows_other_subject: is("ssl.allow.dn.changes"),
            allows_other_names: is("ssl.allow.san.changes"),
        })
    }

    /// The files that the settings name.
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let sources = [&self.keystore, &self.key, &self.truststore, &self.crl];
        sources.into_iter().filter_map(|source| match source {
            Source::File(path) => Some(path),
            Source::Unset | Source::Text(_) => None,
        })
    }
}

pub(super) const KEYSTORE: &str = "ssl.keystore.location";
pub(super) const KEY: &str = "milena.ssl.key.location";
pub(super) const TRUSTSTORE: &str = "ssl.truststore.location";
pub(super) const CRL: &str = "milena.ssl.crl.location";

/// Rejects a key that was given in place of a path, because paths appear in error messages.
fn file(key: &str, path: &str) -> Result<Source, TlsError> {
    if is_key_material(path) {
        return Err(TlsError::setting(format!("{key}: {KEY_INSTEAD_OF_PATH}")));
    }
    Ok(Source::File(path.trim().into()))
}

fn keystore(text: impl Fn(&str) -> Option<String>) -> Result<Source, TlsError> {
    let key = "ssl.keystore.key";
    let chain = "ssl.keystore.certificate.chain";
    match (text(key), text(chain), text(KEYSTORE)) {
        (None, None, None) => Ok(Source::Unset),
        (None, None, Some(path)) => file(KEYSTORE, &path),
        (Some(_), _, Some(_)) => Err(conflict(key, KEYSTORE)),
        (_, Some(_), Some(_)) => Err(conflict(chain, KEYSTORE)),
        (Some(key), Some(chain), None) => Ok(Source::Text(format!("{key}\n{chain}"))),
        _ => Err(TlsError::setting(format!(
            "only one of {key} and {chain} is set; set both, or use {KEYSTORE}"
        ))),
    }
}

fn client_auth(text: impl Fn(&str) -> Option<String>) -> Result<ClientAuth, TlsError> {
    let key = "ssl.client.auth";
    let value = text(key).unwrap_or_default().trim().to_ascii_lowercase();
    match value.as_str() {
        "" | "none" => Ok(ClientAuth::None),
        "requested" => Ok(ClientAuth::Requested),
        "required" => Ok(ClientAuth::Required),
        _ => Err(TlsError::setting(format!(
            "{key}={value} is invalid; use none, requested or required"
        ))),
    }
}

/// Host name verification is on unless the key is explicitly set to an empty value.
fn checks_names(value: impl Fn(&str) -> Option<String>) -> Result<bool, TlsError> {
    let key = "ssl.endpoint.identification.algorithm";
    let default = "https";
    match value(key).as_deref().unwrap_or(default).trim() {
        "" => Ok(false),
        value if value.eq_ignore_ascii_case(default) => Ok(true),
        value => Err(TlsError::setting(format!(
            "{key}={value} is invalid; use https, or an empty value to disable host name verification"
        ))),
    }
}

fn entries(text: Option<String>) -> Vec<String> {
    text.unwrap_or_default()
        .split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Returns whether TLS 1.2 and TLS 1.3 are enabled. As in Kafka, `ssl.protocol` caps the version.
fn versions(text: impl Fn(&str) -> Option<String>) -> Result<(bool, bool), TlsError> {
    let newest = "ssl.protocol";
    let key = "ssl.enabled.protocols";
    let enabled = entries(text(key));
    if let Some(other) = enabled
        .iter()
        .find(|name| !["TLSv1.2", "TLSv1.3"].contains(&name.as_str()))
    {
        return Err(TlsError::setting(format!(
            "{key} contains {other}, which is not supported; use TLSv1.2 or TLSv1.3"
        )));
    }
    let has = |name: &str| enabled.is_empty() || enabled.iter().any(|other| other == name);
    let tls12 = has("TLSv1.2");
    let mut tls13 = has("TLSv1.3");
    match text(newest).as_deref().map(str::trim) {
        None | Some("TLS" | "TLSv1.3") => {}
        Some("TLSv1.2") => tls13 = false,
        Some(other) => {
            return Err(TlsError::setting(format!(
                "{newest}={other} is not supported; use TLSv1.2 or TLSv1.3"
            )));
        }
    }
    if !tls12 && !tls13 {
        return Err(TlsError::setting(format!(
            "{newest}=TLSv1.2 and {key}=TLSv1.3 have no version in common; remove {newest}"
        )));
    }
    Ok((tls12, tls13))
}

/// Returns the name that Java uses for a cipher suite.
fn java_name(suite: CipherSuite) -> String {
    let name = suite.as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

fn cipher_suites(text: impl Fn(&str) -> Option<String>) -> Result<Vec<CipherSuite>, TlsError> {
    let key = "ssl.cipher.suites";
    let all = || ALL_CIPHER_SUITES.iter().map(|suite| suite.suite());
    let find = |name: String| {
        all()
            .find(|suite| java_name(*suite).eq_ignore_ascii_case(&name))
            .ok_or_else(|| {
                let names: Vec<String> = all().map(java_name).collect();
                let names = names.join(", ");
                TlsError::setting(format!(
                    "{key} contains the unknown suite {name}; use {names}"
                ))
            })
    };
    entries(text(key)).into_iter().map(find).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<TlsSettings, String> {
        let value = |key: &str| {
            pairs
                .iter()
                .find(|(name, _)| *name == key)
                .map(|(_, value)| (*value).to_owned())
        };
        TlsSettings::read(value).map_err(|error| error.to_string())
    }

    #[test]
    fn suites_and_versions_use_java_names() {
        let suites = "TLS_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
        let settings = read(&[("ssl.cipher.suites", suites), ("ssl.protocol", "TLSv1.2")]).unwrap();
        assert_eq!(settings.cipher_suites.len(), 2);
        assert_eq!(
            (settings.allows_tls12, settings.allows_tls13),
            (true, false)
        );
        let all = read(&[]).unwrap();
        assert_eq!((all.allows_tls12, all.allows_tls13), (true, true));
        assert!(all.checks_names, "host names are verified by default");
    }

    #[test]
    fn unsupported_settings_are_rejected_with_a_remedy() {
        for (pairs, expected) in [
            (
                &[("ssl.enabled.protocols", "TLSv1.1")][..],
                "use TLSv1.2 or TLSv1.3",
            ),
            (
                &[("ssl.cipher.suites", "TLS_RSA_WITH_NULL_SHA")],
                "use TLS_AES_256_GCM_SHA384",
            ),
            (
                &[("ssl.client.auth", "maybe")],
                "none, requested or required",
            ),
            (&[("ssl.keystore.key", "k")], "set both"),
            (
                &[("ssl.truststore.certificates", "c"), (TRUSTSTORE, "f")],
                "remove one of them",
            ),
            (
                &[("ssl.principal.mapping.rules", "RULE:x")],
                "is not a valid rule",
            ),
            (
                &[("ssl.endpoint.identification.algorithm", "LDAPS")],
                "use https, or an empty value",
            ),
        ] {
            let error = read(pairs).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_key_given_as_a_location_is_not_repeated() {
        for key in [KEYSTORE, KEY, TRUSTSTORE, CRL] {
            let error = read(&[(key, "-----BEGIN PRIVATE KEY----- hush")]).unwrap_err();
            assert!(error.contains(key) && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn debug_output_contains_no_secrets() {
        let settings = read(&[
            ("ssl.keystore.key", "hush"),
            ("ssl.keystore.certificate.chain", "c"),
            ("ssl.key.password", "hush"),
        ]);
        let shown = format!("{:?}", settings.unwrap());
        assert!(!shown.contains("hush"), "{shown}");
    }
}
