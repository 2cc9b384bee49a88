//! The side of TLS that accepts connections: a listener has a [`TlsAcceptor`].
//!
//! The handshake is part of its connection's own task, with a deadline for all of it, so that nobody waits for a
//! client that is slow or says nothing.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::sign::SingleCertAndKey;
use rustls::{Error, InvalidMessage, ServerConfig, ServerConnection};
use tokio::time::timeout;

use super::error::TlsError;
use super::rejection::{
    alert_name, describe_certificate_error, describe_handshake_error, is_certificate_alert,
};
use super::settings::{ClientAuth, KEYSTORE, TRUSTSTORE, TlsSettings};
use super::stores::{CertificateChange, LastRead, own_key, trusted};
use super::stream::{Below, TlsStream};
use super::verifying::ClientVerifier;
use super::{provider, versions};
use crate::connection::ConnectionContext;
use crate::transport::Transport;
use milena_security::Principal;
use milena_security::certificate::Certificate;
use milena_security::principal_mapping::PrincipalMapping;

/// See the module. Shared by all connections of a listener.
pub struct TlsAcceptor {
    current: ArcSwap<Current>,
    last: LastRead,
}

/// What the next handshake goes by.
struct Current {
    config: Arc<ServerConfig>,
    mapping: PrincipalMapping,
    owner: CertificateChange,
    settings: TlsSettings,
}

impl fmt::Debug for TlsAcceptor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current.load().settings.fmt(f)
    }
}

impl Current {
    fn load(settings: TlsSettings) -> Result<Current, TlsError> {
        let key = own_key(&settings)?.ok_or_else(|| {
            TlsError::setting(format!(
                "a listener with TLS needs a key and a certificate; set {KEYSTORE}"
            ))
        })?;
        let provider = provider(&settings);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider));
        let builder = builder
            .with_protocol_versions(&versions(&settings))
            .map_err(|error| TlsError::setting(format!("ssl.cipher.suites: {error}")))?;
        let builder = match settings.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            auth => {
                let trusted = trusted(&settings)?.ok_or_else(|| {
                    TlsError::setting(format!(
                        "ssl.client.auth asks clients for certificates, and none is trusted; set {TRUSTSTORE}"
                    ))
                })?;
                let verifier =
                    ClientVerifier::new(trusted, auth == ClientAuth::Required, &provider);
                builder.with_client_cert_verifier(Arc::new(verifier))
            }
        };
        let owner = CertificateChange::of(&key);
        let config = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
        let mapping = PrincipalMapping::read(&settings.mapping_rules);
        Ok(Current {
            config: Arc::new(config),
            mapping: mapping.map_err(|error| TlsError::setting(error.to_string()))?,
            owner,
            settings,
        })
    }

    /// Whom the certificate names that a client has shown.
    fn principal(&self, session: &ServerConnection) -> Result<Principal, String> {
        let shown = session.peer_certificates().and_then(<[_]>::first);
        let Some(shown) = shown else {
            return Ok(Principal::anonymous());
        };
        let certificate = Certificate::read(shown);
        let name = certificate.and_then(|certificate| certificate.subject());
        let name = name.map_err(|_| "its certificate has no readable subject".to_owned())?;
        let principal = self.mapping.principal(&name);
        principal.ok_or_else(|| {
            format!(
                "ssl.principal.mapping.rules has no rule for {}",
                milena_wire::model::shown(&name)
            )
        })
    }
}

impl TlsAcceptor {
    /// Reads the files that the settings name.
    ///
    /// # Errors
    /// If they cannot be used, or do not go together.
    pub fn new(settings: TlsSettings) -> Result<TlsAcceptor, TlsError> {
        let last = LastRead::new(&settings);
        let current = ArcSwap::from_pointee(Current::load(settings)?);
        Ok(TlsAcceptor { current, last })
    }

    /// Whether [`renew`](TlsAcceptor::renew) would take these.
    ///
    /// # Errors
    /// As that.
    pub fn check(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.next(settings).map(drop)
    }

    /// Goes by these settings and their files from the next connection on. Answers whether they were others
    /// than before.
    ///
    /// # Errors
    /// As [`TlsAcceptor::new`], and for the certificate of somebody else. Nothing has changed then, and it is not
    /// tried again before something is different.
    pub fn renew(&self, settings: TlsSettings) -> Result<bool, TlsError> {
        let is_new = self.last.is_new(&settings);
        if is_new {
            self.current.store(Arc::new(self.next(settings)?));
        }
        Ok(is_new)
    }

    fn next(&self, settings: TlsSettings) -> Result<Current, TlsError> {
        let next = Current::load(settings)?;
        let owner = &self.current.load().owner;
        owner.judge(&next.owner, &next.settings)?;
        Ok(next)
    }

    /// Does the handshake, and answers who the client is. `None` if there is no connection: the client is
    /// none of this listener, is too slow, or the broker stops. That is counted and, but for the last, told.
    pub async fn accept(
        &self,
        transport: Transport,
        context: &ConnectionContext,
    ) -> Option<(Transport, Principal)> {
        let peer = transport.peer_address();
        let deadline = context.limits.frame_stall;
        let reason = tokio::select! {
            biased;
            () = context.shutdown.begun() => return None,
            done = timeout(deadline, self.shake_hands(transport)) => match done {
                Ok(Ok(connected)) => return Some(connected),
                Ok(Err(reason)) => reason,
                Err(_) => "its TLS handshake took longer than milena.frame.stall.ms".to_owned(),
            },
        };
        context.metrics.closed("handshake failed");
        let peer = peer.map_or_else(|| "this process".to_owned(), |peer| peer.to_string());
        context
            .warnings
            .warn(format_args!("closed the connection of {peer}: {reason}"));
        None
    }

    /// The error is a sentence about the client.
    pub(super) async fn shake_hands(
        &self,
        transport: Transport,
    ) -> Result<(Transport, Principal), String> {
        let current = self.current.load_full();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::clone(&current.config));
        let accepted = acceptor.accept(Below::new(transport)).await;
        let stream = accepted.map_err(|error| reason(&error))?;
        let principal = current.principal(stream.get_ref().1)?;
        let stream = TlsStream::new(stream.into(), reason);
        Ok((Transport::Stream(Box::new(stream)), principal))
    }
}

/// What is wrong with a client, and what helps.
fn reason(error: &std::io::Error) -> String {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<Error>());
    match cause {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "it speaks without TLS on a listener with TLS; its configuration needs security.protocol=SSL"
                .to_owned()
        }
        Some(Error::NoCertificatesPresented) => {
            "it shows no certificate, and ssl.client.auth=required; it needs a keystore whose certificate is issued by a trusted CA and whose key is RSA, EC P-256, EC P-384 or Ed25519"
                .to_owned()
        }
        Some(Error::AlertReceived(alert)) if is_certificate_alert(*alert) => format!(
            "the client rejected this broker's certificate (alert \"{}\"); check that it trusts the issuer, and that the certificate is valid and contains the host name that it connects to",
            alert_name(*alert)
        ),
        Some(Error::InvalidCertificate(error)) => format!(
            "the client's certificate was rejected: {}",
            describe_certificate_error(error)
        ),
        Some(error) => describe_handshake_error(error),
        None if error.kind() == std::io::ErrorKind::UnexpectedEof => {
            "it left during the TLS handshake".to_owned()
        }
        None => format!("the TLS handshake failed: {error}"),
    }
}
