//! Explains why a certificate was rejected or a handshake failed, and what to do about it.
//!
//! The errors of rustls and `webpki` print as Rust identifiers, and often name a symptom: a CA with
//! a short key is reported as a bad signature. Nothing here influences whether a peer is accepted.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::{AlertDescription, CertificateError, Error, OtherError, PeerIncompatible};

use milena_security::certificate::Certificate;
use milena_security::public_key::PublicKey;
use milena_wire::model::shown;

/// The remedy for a key that cannot be used.
pub(super) const SUPPORTED_KEYS: &str = "create a new key and certificate with RSA (2048, 3072 or 4096 bits), EC P-256, EC P-384 or Ed25519";
/// The number of issuers that are examined for an explanation.
const CHAIN_LENGTH_MAX: usize = 8;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejection(String);

/// Wraps an explanation so that it passes through rustls to [`describe_certificate_error`].
pub(super) fn reject(explanation: impl Into<String>) -> Error {
    CertificateError::Other(OtherError(Arc::new(Rejection(explanation.into())))).into()
}

/// The subject in a form that is safe for a log line.
pub(super) fn subject(certificate: &Certificate<'_>) -> String {
    shown(certificate.subject().unwrap_or_default()).to_string()
}

/// Explains the key of a certificate if its type or size is not supported.
pub(super) fn unsupported_key(certificate: &Certificate<'_>) -> Option<String> {
    let key_type = PublicKey::parse(certificate.public_key()).ok()?.key_type;
    (!key_type.is_supported()).then(|| {
        let subject = subject(certificate);
        format!(
            "the key type of \"{subject}\" is {key_type}, which is not supported; {SUPPORTED_KEYS}"
        )
    })
}

/// Converts a path validation error. Standard variants are kept where they select a specific TLS
/// alert.
pub(super) fn explain(
    error: webpki::Error,
    leaf: &Certificate<'_>,
    intermediates: &[CertificateDer<'_>],
    trusted: &[CertificateDer<'_>],
) -> Error {
    use webpki::Error as Path;
    match error {
        Path::CertExpired { .. } | Path::InvalidCertValidity => CertificateError::Expired.into(),
        Path::CertNotValidYet { .. } => CertificateError::NotValidYet.into(),
        Path::CertRevoked => CertificateError::Revoked.into(),
        Path::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose.into(),
        _ if leaf.is_root() => reject(format!(
            "\"{}\" is self-signed and not in the truststore; add it to ssl.truststore.location",
            subject(leaf)
        )),
        Path::CaUsedAsEndEntity => reject(format!(
            "\"{}\" is a CA certificate, which cannot identify a client or server; reissue it with basicConstraints=CA:FALSE, or add it to the truststore",
            subject(leaf)
        )),
        error => match chain_problem(*leaf, intermediates, trusted) {
            Some(problem) => reject(problem),
            None => explain_other(error),
        },
    }
}

fn explain_other(error: webpki::Error) -> Error {
    use webpki::Error as Path;
    match error {
        // A version error comes from an untrusted version 1 root at the end of the chain.
        Path::UnknownIssuer | Path::UnsupportedCertVersion => {
            CertificateError::UnknownIssuer.into()
        }
        Path::InvalidSignatureForPublicKey
        | Path::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            CertificateError::BadSignature.into()
        }
        Path::UnsupportedSignatureAlgorithmContext(_) => reject(
            "a signature algorithm in its chain is not supported; reissue the certificate with SHA-256 or SHA-384",
        ),
        Path::UnsupportedCriticalExtension => CertificateError::UnhandledCriticalExtension.into(),
        Path::NameConstraintViolation => {
            reject("it contains a name that the name constraints of its CA do not permit")
        }
        Path::PathLenConstraintViolated | Path::MaximumPathDepthExceeded => {
            reject("its chain has more intermediate CAs than permitted")
        }
        _ => CertificateError::BadEncoding.into(),
    }
}

/// Follows the issuer names from `certificate` and returns the first thing that is refused on
/// purpose.
fn chain_problem<'a>(
    mut certificate: Certificate<'a>,
    intermediates: &'a [CertificateDer<'_>],
    trusted: &'a [CertificateDer<'_>],
) -> Option<String> {
    for _ in 0..CHAIN_LENGTH_MAX {
        let name = subject(&certificate);
        if let Some(digest) = certificate.weak_signature_digest() {
            return Some(format!(
                "\"{name}\" is signed with {digest}, which is insecure; reissue it with SHA-256"
            ));
        }
        let find_issuer = |candidates: &'a [CertificateDer<'_>]| {
            candidates
                .iter()
                .filter_map(|der| Certificate::read(der).ok())
                .filter(|issuer| certificate.is_issued_by(issuer))
                .max_by_key(Certificate::is_ca)
        };
        let trusted_issuer = find_issuer(trusted);
        let issuer = trusted_issuer.or_else(|| find_issuer(intermediates))?;
        if !issuer.is_ca() {
            return Some(format!(
                "\"{name}\" is issued by \"{}\", which is not a CA certificate; an issuer needs basicConstraints=CA:TRUE and, if it has a key usage, keyCertSign",
                subject(&issuer)
            ));
        }
        let problem = unsupported_key(&issuer);
        if problem.is_some() || trusted_issuer.is_some() || issuer.is_root() {
            return problem;
        }
        certificate = issuer;
    }
    None
}

/// Describes why the peer's certificate was rejected.
pub(super) fn describe_certificate_error(error: &CertificateError) -> String {
    let reason = match error {
        CertificateError::Other(other) if other.0.is::<Rejection>() => return other.0.to_string(),
        CertificateError::UnknownIssuer => {
            "it is not issued by a trusted CA; add the CA to ssl.truststore.location, and any intermediate CAs to the peer's keystore"
        }
        CertificateError::BadSignature => {
            "a signature is invalid; check that the truststore has the CA that issued it and not another of the same name"
        }
        CertificateError::Expired => "it or one of its issuers has expired; renew it",
        CertificateError::NotValidYet => {
            "it or one of its issuers is not valid yet; check the clocks"
        }
        CertificateError::Revoked => {
            "it or one of its issuers is revoked (milena.ssl.crl.location)"
        }
        CertificateError::InvalidPurpose => {
            "its extended key usage does not permit this role; clients need clientAuth, servers serverAuth, and brokers both"
        }
        CertificateError::UnhandledCriticalExtension => {
            "it has a critical extension that is not supported; reissue it without"
        }
        _ => "it is malformed",
    };
    reason.to_owned()
}

/// Describes a failed handshake, other than a rejected peer certificate.
pub(super) fn describe_handshake_error(error: &Error) -> String {
    use PeerIncompatible as Incompatible;
    let reason = match error {
        Error::AlertReceived(AlertDescription::HandshakeFailure) => format!(
            "the peer found no common cipher suite or signature algorithm; if it has a DSA or EC P-521 key, {SUPPORTED_KEYS}"
        ),
        Error::AlertReceived(alert) => format!("the peer sent the alert \"{}\"", alert_name(*alert)),
        Error::PeerIncompatible(
            Incompatible::NoCipherSuitesInCommon
            | Incompatible::NoSignatureSchemesInCommon
            | Incompatible::NoKxGroupsInCommon,
        ) => "there is no common cipher suite, key exchange or signature algorithm; check ssl.cipher.suites on both sides".to_owned(),
        Error::PeerIncompatible(_) => {
            "the peer lacks a required TLS version or extension; check ssl.enabled.protocols on both sides".to_owned()
        }
        Error::DecryptError => "a TLS record could not be decrypted".to_owned(),
        Error::InvalidMessage(_)
        | Error::PeerMisbehaved(_)
        | Error::InappropriateMessage { .. }
        | Error::InappropriateHandshakeMessage { .. } => {
            "the peer sent a malformed or unexpected TLS message".to_owned()
        }
        other => other.to_string(),
    };
    format!("the TLS handshake failed: {reason}")
}

/// Whether the peer sends this alert when it rejects our certificate.
pub(super) fn is_certificate_alert(alert: AlertDescription) -> bool {
    use AlertDescription as Alert;
    matches!(
        alert,
        Alert::CertificateRequired
            | Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateUnknown
            | Alert::CertificateExpired
            | Alert::CertificateRevoked
            | Alert::UnsupportedCertificate
    )
}

/// The name of an alert in lowercase words, such as `unknown ca`.
pub(super) fn alert_name(alert: AlertDescription) -> String {
    let Some(identifier) = alert.as_str() else {
        return format!("number {}", u8::from(alert));
    };
    let mut name = String::new();
    let mut previous = ' ';
    for next in identifier.chars() {
        if next.is_uppercase() && previous.is_lowercase() {
            name.push(' ');
        }
        name.push(next.to_ascii_lowercase());
        previous = next;
    }
    name
}
