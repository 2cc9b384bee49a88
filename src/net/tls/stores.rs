//! Loads the keystores, truststores and revocation lists that the settings name.
//!
//! The files are small and are read synchronously: at startup, for an admin request, and when they
//! change.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use super::TlsError;
use super::rejection::{SUPPORTED_KEYS, unsupported_key};
use super::settings::{CRL, KEY, KEYSTORE, Source, TRUSTSTORE, TlsSettings};
use super::trust::TrustStore;
use milena_security::certificate::Certificate;
use milena_security::keystore::{KeyEntry, Keystore, Passwords, PrivateKey};
use milena_security::public_key::{KeyType, PublicKey};
use milena_security::revocation::RevokedCertificates;

const KEY_MISMATCH: &str = "its first certificate does not belong to its private key";
/// Larger files are rejected.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// The usual locations of the operating system's CA bundle.
const SYSTEM_CA_BUNDLES: [&str; 3] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/cert.pem",
];

/// The modification time and length of each file, for detecting changes.
type Stamps = Vec<Option<(SystemTime, u64)>>;

fn stamps(settings: &TlsSettings) -> Stamps {
    let stamp = |path: &PathBuf| {
        let metadata = std::fs::metadata(path).ok()?;
        Some((metadata.modified().ok()?, metadata.len()))
    };
    settings.files().map(stamp).collect()
}

/// The settings and files of the last load attempt, so that an unusable file is tried only once.
pub(super) struct LastRead(Mutex<(TlsSettings, Stamps)>);

impl LastRead {
    pub(super) fn new(settings: &TlsSettings) -> LastRead {
        LastRead(Mutex::new((settings.clone(), stamps(settings))))
    }

    /// Records the settings and file stamps, and returns whether they differ from the previous
    /// ones. Call it before reading the files.
    pub(super) fn is_new(&self, settings: &TlsSettings) -> bool {
        let now = (settings.clone(), stamps(settings));
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = *last != now;
        *last = now;
        is_new
    }
}

/// The subject and alternative names of a certificate, for comparison with its replacement.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CertificateChange {
    subject: String,
    names: Vec<Vec<u8>>,
}

impl CertificateChange {
    pub(super) fn of(key: &CertifiedKey) -> CertificateChange {
        let shown = key
            .cert
            .first()
            .and_then(|first| Certificate::read(first).ok());
        shown.map_or_else(CertificateChange::default, |shown| CertificateChange {
            subject: shown.subject().unwrap_or_default(),
            names: shown.alternative_names().map(<[u8]>::to_vec).collect(),
        })
    }

    /// Rejects `next` if it changes the subject or drops a name that the settings protect, as Kafka
    /// does.
    pub(super) fn check_replacement(
        &self,
        next: &CertificateChange,
        settings: &TlsSettings,
    ) -> Result<(), TlsError> {
        if !settings.allows_other_subject && self.subject != next.subject {
            return Err(TlsError::setting(format!(
                "the new certificate has the subject {}, but the previous one had {}; set ssl.allow.dn.changes=true to allow this",
                next.subject, self.subject
            )));
        }
        if !settings.allows_other_names && self.names.iter().any(|name| !next.names.contains(name))
        {
            return Err(TlsError::setting(
                "the new certificate lacks alternative names of the previous one; set ssl.allow.san.changes=true to allow this",
            ));
        }
        Ok(())
    }
}

/// Loads the private key and its certificate chain; `None` if no keystore is configured.
pub(super) fn own_key(settings: &TlsSettings) -> Result<Option<Arc<CertifiedKey>>, TlsError> {
    let refuse = |reason: String| refused(KEYSTORE, &settings.keystore, reason);
    key_entry(settings)?
        .map(certified)
        .transpose()
        .map_err(refuse)
}

/// Returns the first entry of the keystore; `None` if none is configured.
pub(super) fn key_entry(settings: &TlsSettings) -> Result<Option<KeyEntry>, TlsError> {
    let passwords = Passwords {
        store: settings.keystore_password.as_deref(),
        key: settings.key_password.as_deref(),
    };
    let Some(chain) = read(KEYSTORE, &settings.keystore)? else {
        return Ok(None);
    };
    let refuse = |reason: String| refused(KEYSTORE, &settings.keystore, reason);
    let mut store = Keystore::open(&chain, passwords).map_err(|error| refuse(error.to_string()))?;
    if store.keys.is_empty()
        && let Some(key) = read(KEY, &settings.key)?
    {
        store = Keystore::open(&[key, chain].join(&b'\n'), passwords)
            .map_err(|error| refused(KEY, &settings.key, error.to_string()))?;
    }
    let entry = store.keys.into_iter().next().ok_or_else(|| {
        refuse(format!(
            "it has no private key; add one, or name its file in {KEY}"
        ))
    })?;
    Ok(Some(entry))
}

/// Converts a keystore entry for rustls, after checking that the key matches the certificate.
fn certified(entry: KeyEntry) -> Result<Arc<CertifiedKey>, String> {
    let first = entry
        .chain
        .first()
        .ok_or("it has no certificate for its key")?;
    let certificate = Certificate::read(first).map_err(|_| "its certificate is damaged")?;
    if let Some(problem) = unsupported_key(&certificate) {
        return Err(problem);
    }
    let public_key =
        PublicKey::parse(certificate.public_key()).map_err(|_| "its certificate is damaged")?;
    let key = match (public_key.complete_ec_key(&entry.key), entry.key) {
        (Some(key), _) | (None, PrivateKey::Sec1(key)) => PrivateKeyDer::Sec1(key.into()),
        (None, PrivateKey::Pkcs8(key)) => PrivateKeyDer::Pkcs8(key.into()),
        (None, PrivateKey::Pkcs1(key)) => PrivateKeyDer::Pkcs1(key.into()),
    };
    let key = ring::sign::any_supported_type(&key).map_err(|_| match public_key.key_type {
        key_type @ KeyType::Rsa { .. } => format!(
            "its private key cannot be used for the certificate's {key_type} key; {SUPPORTED_KEYS}"
        ),
        _ => KEY_MISMATCH.to_owned(),
    })?;
    if key
        .public_key()
        .is_some_and(|public| *public != *certificate.public_key())
    {
        return Err(KEY_MISMATCH.to_owned());
    }
    let chain = entry
        .chain
        .iter()
        .map(|one| CertificateDer::from(one.clone()));
    Ok(Arc::new(CertifiedKey::new(chain.collect(), key)))
}

/// Reads the configured truststore; `None` if there is none.
pub(super) fn truststore(settings: &TlsSettings) -> Result<Option<Keystore>, TlsError> {
    let passwords = Passwords {
        store: settings.truststore_password.as_deref(),
        key: None,
    };
    let Some(bytes) = read(TRUSTSTORE, &settings.truststore)? else {
        return Ok(None);
    };
    Keystore::open(&bytes, passwords)
        .map(Some)
        .map_err(|error| refused(TRUSTSTORE, &settings.truststore, error.to_string()))
}

/// Loads the certificates of the configured truststore; `None` if there is none.
pub(super) fn trusted(settings: &TlsSettings) -> Result<Option<TrustStore>, TlsError> {
    let revoked = revoked(settings)?;
    let Some(store) = truststore(settings)? else {
        return Ok(None);
    };
    let trusted = TrustStore::new(store.anchors(), revoked);
    if trusted.is_empty() {
        let reason = "it contains no usable certificate".to_owned();
        return Err(refused(TRUSTSTORE, &settings.truststore, reason));
    }
    Ok(Some(trusted))
}

fn revoked(settings: &TlsSettings) -> Result<Arc<RevokedCertificates>, TlsError> {
    let Source::File(path) = &settings.crl else {
        return Ok(Arc::default());
    };
    let refuse = |reason: String| refused(CRL, &settings.crl, reason);
    let file = read_file(path).map_err(|error| refuse(error.to_string()))?;
    RevokedCertificates::parse(&file)
        .map(Arc::new)
        .map_err(|error| refuse(error.to_string()))
}

/// Loads the operating system's CA certificates, for clients without a truststore.
pub(super) fn trusted_by_system(settings: &TlsSettings) -> Result<TrustStore, TlsError> {
    let revoked = revoked(settings)?;
    SYSTEM_CA_BUNDLES
        .iter()
        .filter_map(|path| read_file(Path::new(path)).ok())
        .filter_map(|bytes| Keystore::open(&bytes, Passwords::default()).ok())
        .map(|store| TrustStore::new(store.anchors(), Arc::clone(&revoked)))
        .find(|trusted| !trusted.is_empty())
        .ok_or_else(|| {
            TlsError::setting(format!(
                "the operating system has no CA certificates; set {TRUSTSTORE}"
            ))
        })
}

fn refused(key: &'static str, source: &Source, reason: String) -> TlsError {
    let file = format!("{source:?}").trim_matches('"').to_owned();
    TlsError::File { key, file, reason }
}

fn read(key: &'static str, source: &Source) -> Result<Option<Vec<u8>>, TlsError> {
    match source {
        Source::Unset => Ok(None),
        Source::Text(text) => Ok(Some(text.clone().into_bytes())),
        Source::File(path) => read_file(path)
            .map(Some)
            .map_err(|error| refused(key, source, error.to_string())),
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    match std::fs::metadata(path)? {
        metadata if !metadata.is_file() => Err(io::Error::other("it is not a regular file")),
        metadata if metadata.len() > FILE_BYTES_MAX => Err(io::Error::other("it is too large")),
        _ => std::fs::read(path),
    }
}
