//! Server-side TLS. Each TLS listener has a [`TlsAcceptor`].
//!
//! A handshake has a single deadline, and occupies no thread while it waits, so a slow or silent
//! client blocks no other connection.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::sign::SingleCertAndKey;
use rustls::{Error, InvalidMessage, ServerConfig, ServerConnection};
use tokio::time::timeout;

use super::error::TlsError;
use super::lifetimes::{Lifetime, lifetimes};
use super::rejection::{
    alert_name, describe_certificate_error, describe_handshake_error, is_certificate_alert,
};
use super::settings::{ClientAuth, KEYSTORE, TRUSTSTORE, TlsSettings};
use super::stores::{CertificateChange, LastRead, own_key, trusted};
use super::stream::{ReadAhead, TlsStream};
use super::verifiers::ClientVerifier;
use super::{provider, versions};
use crate::connection::ConnectionContext;
use crate::transport::Transport;
use milena_security::Principal;
use milena_security::certificate::Certificate;
use milena_security::principal_mapping::PrincipalMapping;

/// A handshake in progress. Its error describes the cause for the log.
type Handshake = Pin<Box<dyn Future<Output = Result<(Transport, Principal), String>> + Send>>;

/// Performs TLS handshakes for all connections of a listener.
pub struct TlsAcceptor {
    current: ArcSwap<Current>,
    last: LastRead,
}

/// The configuration for new handshakes.
struct Current {
    config: Arc<ServerConfig>,
    mapping: PrincipalMapping,
    owner: CertificateChange,
    lifetimes: Vec<Lifetime>,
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
                "a TLS listener needs a key and a certificate; set {KEYSTORE}"
            ))
        })?;
        // Only client authentication needs the truststore.
        let trusted = trusted(&settings);
        let lifetimes = lifetimes(&key, trusted.as_ref().ok().and_then(Option::as_ref));
        let provider = provider(&settings);
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&versions(&settings))
            .map_err(|error| TlsError::setting(format!("ssl.cipher.suites: {error}")))?;
        let builder = match settings.client_auth {
            ClientAuth::None => builder.with_no_client_auth(),
            auth => {
                let trusted = trusted?.ok_or_else(|| {
                    TlsError::setting(format!(
                        "ssl.client.auth requires a truststore to verify client certificates; set {TRUSTSTORE}"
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
            lifetimes,
            settings,
        })
    }

    /// Returns the principal of the client's certificate, or the anonymous one if it presented
    /// none.
    fn principal(&self, session: &ServerConnection) -> Result<Principal, String> {
        let Some(leaf) = session.peer_certificates().and_then(<[_]>::first) else {
            return Ok(Principal::anonymous());
        };
        let name = Certificate::read(leaf)
            .and_then(|certificate| certificate.subject())
            .map_err(|_| "the client's certificate has no readable subject".to_owned())?;
        self.mapping.principal(&name).ok_or_else(|| {
            format!(
                "ssl.principal.mapping.rules has no rule for {}",
                milena_wire::model::shown(&name)
            )
        })
    }
}

impl TlsAcceptor {
    /// Loads the keystore and truststore that the settings name.
    ///
    /// # Errors
    /// If the files are unusable or inconsistent with the settings.
    pub fn new(settings: TlsSettings) -> Result<TlsAcceptor, TlsError> {
        let last = LastRead::new(&settings);
        let current = ArcSwap::from_pointee(Current::load(settings)?);
        Ok(TlsAcceptor { current, last })
    }

    /// Returns the lifetimes of the certificate in use and of its issuers.
    pub fn lifetimes(&self) -> Vec<Lifetime> {
        self.current.load().lifetimes.clone()
    }

    /// Checks that [`renew`](TlsAcceptor::renew) would accept these settings.
    ///
    /// # Errors
    /// The error that `renew` would return.
    pub fn check(&self, settings: TlsSettings) -> Result<(), TlsError> {
        self.next(settings).map(drop)
    }

    /// Reloads the settings and their files for new connections. Returns whether anything had
    /// changed.
    ///
    /// # Errors
    /// As for [`TlsAcceptor::new`], and if the certificate's subject or names change without
    /// permission. The old configuration then stays in effect, and the reload is not retried until
    /// the settings or files change again.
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
        owner.check_replacement(&next.owner, &next.settings)?;
        Ok(next)
    }

    /// Performs the handshake and returns the encrypted transport and the client's principal.
    /// Returns `None` on shutdown, or if the handshake fails or times out; such failures are
    /// counted and logged.
    pub async fn accept(
        &self,
        transport: Transport,
        context: &ConnectionContext,
    ) -> Option<(Transport, Principal)> {
        self.accept_with(transport, context, |handshake| handshake)
            .await
    }

    /// Like [`accept`](TlsAcceptor::accept). `run` completes the handshake, on any thread.
    pub async fn accept_with<F: Future<Output = Result<(Transport, Principal), String>>>(
        &self,
        transport: Transport,
        context: &ConnectionContext,
        run: impl FnOnce(Handshake) -> F,
    ) -> Option<(Transport, Principal)> {
        let peer = transport.peer_address();
        let deadline = context.limits.frame_stall;
        let reason = tokio::select! {
            biased;
            () = context.shutdown.begun() => return None,
            done = timeout(deadline, run(self.handshake(transport))) => match done {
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

    /// Returns the handshake, without a deadline.
    pub(crate) fn handshake(&self, transport: Transport) -> Handshake {
        let current = self.current.load_full();
        Box::pin(async move {
            let acceptor = tokio_rustls::TlsAcceptor::from(Arc::clone(&current.config));
            let accepted = acceptor.accept(ReadAhead::new(transport)).await;
            let stream = accepted.map_err(|error| reason(&error))?;
            let principal = current.principal(stream.get_ref().1)?;
            let stream = TlsStream::new(stream.into(), reason);
            Ok((Transport::Stream(Box::new(stream)), principal))
        })
    }
}

/// Describes a TLS error on an accepted connection, with the remedy if one is known.
fn reason(error: &std::io::Error) -> String {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<Error>());
    match cause {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the client sent plaintext to a TLS listener; set security.protocol=SSL on the client"
                .to_owned()
        }
        Some(Error::NoCertificatesPresented) => {
            "the client presented no certificate, but ssl.client.auth=required; it needs a keystore whose certificate is issued by a trusted CA and whose key is RSA, EC P-256, EC P-384 or Ed25519"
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
            "the client disconnected during the TLS handshake".to_owned()
        }
        None => format!("the TLS handshake failed: {error}"),
    }
}
