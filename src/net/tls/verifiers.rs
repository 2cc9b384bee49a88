//! The certificate verifiers that rustls calls. [`TrustStore`] validates the chain; host names are
//! checked here.
//!
//! As in Java, the subject's common name counts as the host name of a certificate without
//! alternative names.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use webpki::KeyUsage;

use super::rejection::{reject, subject};
use super::trust::{PeerChain, TrustStore};
use super::version1::parseable;
use milena_security::certificate::Certificate;

/// Verifies client certificates.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    trust: TrustStore,
    is_required: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ClientVerifier {
    /// Unless `is_required`, a client may connect without a certificate.
    pub(super) fn new(trust: TrustStore, is_required: bool, provider: &CryptoProvider) -> Self {
        ClientVerifier {
            trust,
            is_required,
            algorithms: provider.signature_verification_algorithms,
        }
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let chain = PeerChain {
            leaf,
            intermediates,
        };
        self.trust
            .verify(chain, KeyUsage::client_auth(), self.algorithms.all, now)?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &parseable(leaf), signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &parseable(leaf), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Verifies server certificates.
#[derive(Debug)]
pub(super) struct ServerVerifier {
    trust: TrustStore,
    checks_names: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerVerifier {
    pub(super) fn new(trust: TrustStore, checks_names: bool, provider: &CryptoProvider) -> Self {
        ServerVerifier {
            trust,
            checks_names,
            algorithms: provider.signature_verification_algorithms,
        }
    }
}

fn verify_host_name(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let der = parseable(leaf);
    if rustls::client::verify_server_name(&ParsedCertificate::try_from(&der)?, name).is_ok() {
        return Ok(());
    }
    let host = name.to_str();
    let certificate = Certificate::read(leaf).ok();
    let common_name = certificate.and_then(|certificate| certificate.common_name_of_host());
    if matches!(name, ServerName::DnsName(_))
        && common_name.is_some_and(|common_name| has_name(&common_name, &host))
    {
        return Ok(());
    }
    Err(reject(format!(
        "\"{}\" is not valid for the host {host}; connect by a name that it contains, or add the host to its subjectAltName",
        certificate.as_ref().map(subject).unwrap_or_default()
    )))
}

/// Whether `pattern` matches `host`. A leading `*.` stands for exactly one label.
fn has_name(pattern: &str, host: &str) -> bool {
    let host = host.trim_end_matches('.');
    let of_domain = || {
        let domain = pattern.strip_prefix("*.")?;
        let (_, rest) = host.split_once('.')?;
        Some(domain.contains('.') && rest.eq_ignore_ascii_case(domain))
    };
    pattern.eq_ignore_ascii_case(host) || of_domain() == Some(true)
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let chain = PeerChain {
            leaf,
            intermediates,
        };
        self.trust
            .verify(chain, KeyUsage::server_auth(), self.algorithms.all, now)?;
        if self.checks_names {
            verify_host_name(leaf, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &parseable(leaf), signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &parseable(leaf), signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_wildcard_matches_one_label() {
        assert!(has_name("Broker.example.org", "broker.example.org."));
        assert!(has_name("*.example.org", "broker.example.org"));
        assert!(!has_name("*.example.org", "a.broker.example.org"));
        assert!(!has_name("*.org", "example.org"));
    }
}
