//! Client-side TLS: a [`Network`] wrapper that encrypts outgoing connections.
//!
//! Used by the Rust clients and between brokers. Listening is delegated to the inner network
//! unchanged.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, InvalidMessage};

use super::error::TlsError;
use super::lifetimes::{Lifetime, lifetimes};
use super::rejection::{
    alert_name, describe_certificate_error, describe_handshake_error, is_certificate_alert,
};
use super::settings::TlsSettings;
use super::stores::{LastRead, own_key, trusted, trusted_by_system};
use super::stream::{ReadAhead, TlsStream};
use super::trust::TrustStore;
use super::verifiers::ServerVerifier;
use super::{provider, versions};
use crate::error::NetError;
use crate::listener::{ListenOptions, Listener};
use crate::network::{Connecting, Network};
use crate::transport::Transport;

/// A [`Network`] whose outgoing connections use TLS.
pub struct TlsNetwork {
    inner: Arc<dyn Network>,
    current: ArcSwap<Current>,
    last: LastRead,
}

/// The configuration for new connections.
struct Current {
    /// An error if there are no trusted certificates. It is deferred to `connect`, because a
    /// standalone broker never connects.
    config: Result<Arc<ClientConfig>, TlsError>,
    lifetimes: Vec<Lifetime>,
    settings: TlsSettings,
}

impl fmt::Debug for TlsNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.current.load().settings.fmt(f)
    }
}

impl Current {
    fn load(settings: TlsSettings) -> Result<Current, TlsError> {
        let key = own_key(&settings)?;
        let trusted = match trusted(&settings)? {
            Some(trusted) => Ok(trusted),
            None => trusted_by_system(&settings),
        };
        let lifetimes = key
            .as_ref()
            .map_or(Vec::new(), |key| lifetimes(key, trusted.as_ref().ok()));
        let config = match trusted {
            Ok(trusted) => Ok(Arc::new(client_config(&settings, key, trusted)?)),
            Err(error) => Err(error),
        };
        Ok(Current {
            config,
            lifetimes,
            settings,
        })
    }
}

fn client_config(
    settings: &TlsSettings,
    key: Option<Arc<CertifiedKey>>,
    trusted: TrustStore,
) -> Result<ClientConfig, TlsError> {
    let provider = provider(settings);
    let verifier = Arc::new(ServerVerifier::new(
        trusted,
        settings.checks_names,
        &provider,
    ));
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions(settings))
        .map_err(|error| TlsError::setting(format!("ssl.cipher.suites: {error}")))?
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    Ok(match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    })
}

impl TlsNetwork {
    /// Loads the files that the settings name. The keystore provides the client certificate for
    /// servers that request one. Without a truststore, the operating system's CA certificates are
    /// used.
    ///
    /// # Errors
    /// If the files are unusable.
    pub fn new(inner: Arc<dyn Network>, settings: TlsSettings) -> Result<TlsNetwork, TlsError> {
        let last = LastRead::new(&settings);
        let current = ArcSwap::from_pointee(Current::load(settings)?);
        Ok(TlsNetwork {
            inner,
            current,
            last,
        })
    }

    /// Returns the lifetimes of the certificate in use and of its issuers.
    pub fn lifetimes(&self) -> Vec<Lifetime> {
        self.current.load().lifetimes.clone()
    }

    /// Checks that [`TlsNetwork::renew`] would accept these settings.
    pub fn check(settings: TlsSettings) -> Result<(), TlsError> {
        Current::load(settings).map(drop)
    }

    /// Reloads the settings and their files for new connections. Returns whether anything had
    /// changed.
    ///
    /// # Errors
    /// As for [`TlsNetwork::new`]. The old configuration then stays in effect, and the reload is
    /// not retried until the settings or files change again.
    pub fn renew(&self, settings: TlsSettings) -> Result<bool, TlsError> {
        let is_new = self.last.is_new(&settings);
        if is_new {
            self.current.store(Arc::new(Current::load(settings)?));
        }
        Ok(is_new)
    }
}

impl Network for TlsNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
        self.inner.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.inner.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let config = self.current.load().config.clone();
        let connecting = self.inner.connect(host, port);
        let name = ServerName::try_from(host.to_owned());
        Box::pin(async move {
            let config = config.map_err(io::Error::other)?;
            let transport = connecting.await?;
            let name = name.map_err(io::Error::other)?;
            let connector = tokio_rustls::TlsConnector::from(config);
            let connected = connector.connect(name, ReadAhead::new(transport)).await;
            let stream = connected.map_err(|error| io::Error::new(error.kind(), reason(&error)))?;
            let stream = TlsStream::new(stream.into(), reason);
            Ok(Transport::Stream(Box::new(stream)))
        })
    }
}

/// Describes a TLS error on an outgoing connection, with the remedy if one is known.
fn reason(error: &io::Error) -> String {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<Error>());
    match cause {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "the server does not use TLS on this port; set security.protocol=PLAINTEXT, or connect to a TLS port".to_owned()
        }
        Some(Error::InvalidCertificate(error)) => format!(
            "the server's certificate was rejected: {}",
            describe_certificate_error(error)
        ),
        Some(Error::AlertReceived(alert)) if is_certificate_alert(*alert) => format!(
            "the server rejected this client's certificate (alert \"{}\"); check ssl.keystore.location and the server's log",
            alert_name(*alert)
        ),
        Some(error) => describe_handshake_error(error),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            "the server disconnected during the TLS handshake; it may not use TLS on this port".to_owned()
        }
        None => error.to_string(),
    }
}
