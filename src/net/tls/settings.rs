//! The keys `ssl.*` of Kafka, which brokers and clients share, read and judged.
//!
//! Invariant: settings that exist can be enforced; files are opened elsewhere.

use std::fmt;
use std::path::PathBuf;

use rustls::CipherSuite;
use rustls::crypto::ring::ALL_CIPHER_SUITES;

use super::TlsError;
use milena_security::principal_mapping::PrincipalMapping;
use milena_security::redaction::{KEY_INSTEAD_OF_PATH, is_key_material};

/// Whether clients show a certificate, `ssl.client.auth`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// They are not asked.
    #[default]
    None,
    /// They are asked, and one who has none is anonymous.
    Requested,
    /// Who has none is not let in.
    Required,
}

/// Where keys or certificates are.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) enum Source {
    /// Nobody said.
    #[default]
    Nowhere,
    /// In a file.
    File(PathBuf),
    /// In the setting itself, in PEM.
    Text(String),
}

/// What a broker's listener or a client says about TLS.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct TlsSettings {
    pub(super) keystore: Source,
    pub(super) keystore_password: Option<String>,
    pub(super) key_password: Option<String>,
    pub(super) truststore: Source,
    pub(super) truststore_password: Option<String>,
    /// Certificate revocation lists.
    pub(super) crl: Source,
    pub(super) client_auth: ClientAuth,
    pub(super) allows_tls12: bool,
    pub(super) allows_tls13: bool,
    /// None are all there are.
    pub(super) cipher_suites: Vec<CipherSuite>,
    /// Whether a server must have the name by which it was called.
    pub(super) checks_names: bool,
    pub(super) mapping_rules: String,
    /// Whether a certificate may be replaced by that of another subject, or of other names.
    pub(super) allows_other_subject: bool,
    pub(super) allows_other_names: bool,
}

/// Where and whether, but never what.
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
            Source::Nowhere => f.write_str("nowhere"),
            Source::File(path) => path.fmt(f),
            Source::Text(_) => f.write_str("in the setting"),
        }
    }
}

/// What is said when PEM in a setting and a file are both given.
fn twice(key: &str, file: &str) -> TlsError {
    TlsError::setting(format!("{key} and {file} are both set; leave one out"))
}

impl TlsSettings {
    /// Reads the settings; `value` gives the value of a key, or its default. An empty text is none.
    ///
    /// # Errors
    /// For what cannot be, or cannot be enforced.
    pub fn read(value: impl Fn(&str) -> Option<String>) -> Result<TlsSettings, TlsError> {
        let text = |key: &str| value(key).filter(|text| !text.trim().is_empty());
        let (allows_tls12, allows_tls13) = versions(text)?;
        let mapping_rules = text("ssl.principal.mapping.rules").unwrap_or_default();
        PrincipalMapping::read(&mapping_rules)
            .map_err(|error| TlsError::setting(format!("ssl.principal.mapping.rules: {error}")))?;
        let keystore = keystore(text)?;
        let truststore = match (text("ssl.truststore.certificates"), text(TRUSTSTORE)) {
            (Some(_), Some(_)) => return Err(twice("ssl.truststore.certificates", TRUSTSTORE)),
            (Some(text), None) => Source::Text(text),
            (None, Some(path)) => file(TRUSTSTORE, &path)?,
            (None, None) => Source::Nowhere,
        };
        let is = |key: &str| text(key).is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        Ok(TlsSettings {
            keystore,
            keystore_password: value("ssl.keystore.password"),
            key_password: value("ssl.key.password"),
            truststore,
            truststore_password: value("ssl.truststore.password"),
            crl: text(CRL).map_or(Ok(Source::Nowhere), |path| file(CRL, &path))?,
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

    /// The files they name.
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let sources = [&self.keystore, &self.truststore, &self.crl];
        sources.into_iter().filter_map(|source| match source {
            Source::File(path) => Some(path),
            Source::Nowhere | Source::Text(_) => None,
        })
    }
}

pub(super) const KEYSTORE: &str = "ssl.keystore.location";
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
    let (key, chain) = ("ssl.keystore.key", "ssl.keystore.certificate.chain");
    match (text(key), text(chain), text(KEYSTORE)) {
        (None, None, None) => Ok(Source::Nowhere),
        (None, None, Some(path)) => file(KEYSTORE, &path),
        (Some(_), _, Some(_)) => Err(twice(key, KEYSTORE)),
        (_, Some(_), Some(_)) => Err(twice(chain, KEYSTORE)),
        (Some(key), Some(chain), None) => Ok(Source::Text(format!("{key}\n{chain}"))),
        _ => Err(TlsError::setting(format!(
            "{key} and {chain} belong together; set both, or {KEYSTORE}"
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
            "{key}={value} is none of none, requested and required"
        ))),
    }
}

/// Who does not want it has to say so.
fn checks_names(value: impl Fn(&str) -> Option<String>) -> Result<bool, TlsError> {
    let (key, usual) = ("ssl.endpoint.identification.algorithm", "https");
    match value(key).as_deref().unwrap_or(usual).trim() {
        "" => Ok(false),
        value if value.eq_ignore_ascii_case(usual) => Ok(true),
        value => Err(TlsError::setting(format!(
            "{key}={value} is neither https nor empty, which is not to look at names"
        ))),
    }
}

fn entries(text: Option<String>) -> Vec<String> {
    let text = text.unwrap_or_default();
    let entries = text.split(',').map(str::trim);
    entries
        .filter(|entry| !entry.is_empty())
        .map(str::to_owned)
        .collect()
}

/// Whether TLS 1.2 and 1.3 are allowed. In Kafka `ssl.protocol` is the newest there can be.
fn versions(text: impl Fn(&str) -> Option<String>) -> Result<(bool, bool), TlsError> {
    let (newest, key) = ("ssl.protocol", "ssl.enabled.protocols");
    let enabled = entries(text(key));
    if let Some(other) = enabled
        .iter()
        .find(|name| !["TLSv1.2", "TLSv1.3"].contains(&name.as_str()))
    {
        return Err(TlsError::setting(format!(
            "{key} holds {other}, which is not spoken; TLSv1.2 and TLSv1.3 are"
        )));
    }
    let has = |name: &str| enabled.is_empty() || enabled.iter().any(|other| other == name);
    let (tls12, mut tls13) = (has("TLSv1.2"), has("TLSv1.3"));
    match text(newest).as_deref().map(str::trim) {
        None | Some("TLS" | "TLSv1.3") => {}
        Some("TLSv1.2") => tls13 = false,
        Some(other) => {
            return Err(TlsError::setting(format!(
                "{newest}={other} is not spoken; TLSv1.2 and TLSv1.3 are"
            )));
        }
    }
    match tls12 || tls13 {
        true => Ok((tls12, tls13)),
        false => Err(TlsError::setting(format!(
            "{newest}=TLSv1.2 and {key}=TLSv1.3 leave no version; leave {newest} out"
        ))),
    }
}

/// Java's name of a suite.
fn java_name(suite: CipherSuite) -> String {
    let name = suite.as_str().unwrap_or_default();
    name.replace("TLS13_", "TLS_")
}

fn cipher_suites(text: impl Fn(&str) -> Option<String>) -> Result<Vec<CipherSuite>, TlsError> {
    let key = "ssl.cipher.suites";
    let all = || ALL_CIPHER_SUITES.iter().map(|suite| suite.suite());
    let find = |name: String| {
        let found = all().find(|suite| java_name(*suite).eq_ignore_ascii_case(&name));
        found.ok_or_else(|| {
            let names: Vec<String> = all().map(java_name).collect();
            let names = names.join(", ");
            TlsError::setting(format!("{key} holds {name}; there are {names}"))
        })
    };
    entries(text(key)).into_iter().map(find).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(pairs: &[(&str, &str)]) -> Result<TlsSettings, String> {
        let value = |key: &str| {
            let found = pairs.iter().find(|(name, _)| *name == key);
            found.map(|(_, value)| (*value).to_owned())
        };
        TlsSettings::read(value).map_err(|error| error.to_string())
    }

    #[test]
    fn suites_and_versions_have_the_names_of_java() {
        let suites = "TLS_AES_128_GCM_SHA256, TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384";
        let settings = read(&[("ssl.cipher.suites", suites), ("ssl.protocol", "TLSv1.2")]).unwrap();
        assert_eq!(settings.cipher_suites.len(), 2);
        assert_eq!(
            (settings.allows_tls12, settings.allows_tls13),
            (true, false)
        );
        let all = read(&[]).unwrap();
        assert_eq!((all.allows_tls12, all.allows_tls13), (true, true));
        assert!(all.checks_names, "who does not want that says so");
    }

    #[test]
    fn what_cannot_be_enforced_is_refused_with_the_way_out() {
        for (pairs, said) in [
            (
                &[("ssl.enabled.protocols", "TLSv1.1")][..],
                "TLSv1.2 and TLSv1.3 are",
            ),
            (
                &[("ssl.cipher.suites", "TLS_RSA_WITH_NULL_SHA")],
                "there are TLS_AES_256_GCM_SHA384",
            ),
            (
                &[("ssl.client.auth", "maybe")],
                "none, requested and required",
            ),
            (&[("ssl.keystore.key", "k")], "set both"),
            (
                &[("ssl.truststore.certificates", "c"), (TRUSTSTORE, "f")],
                "leave one out",
            ),
            (&[("ssl.principal.mapping.rules", "RULE:x")], "is no rule"),
            (
                &[("ssl.endpoint.identification.algorithm", "LDAPS")],
                "neither https nor empty",
            ),
        ] {
            let error = read(pairs).unwrap_err();
            assert!(error.contains(said), "{error}");
        }
    }

    #[test]
    fn a_key_given_as_a_location_is_not_repeated() {
        for key in [KEYSTORE, TRUSTSTORE, CRL] {
            let error = read(&[(key, "-----BEGIN PRIVATE KEY----- hush")]).unwrap_err();
            assert!(error.contains(key) && !error.contains("hush"), "{error}");
        }
    }

    #[test]
    fn nothing_secret_is_shown() {
        let settings = read(&[
            ("ssl.keystore.key", "hush"),
            ("ssl.keystore.certificate.chain", "c"),
            ("ssl.key.password", "hush"),
        ]);
        let shown = format!("{:?}", settings.unwrap());
        assert!(!shown.contains("hush"), "{shown}");
    }
}
