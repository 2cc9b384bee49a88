//! The side of TLS that connects: a [`TlsNetwork`] around any other, whose connections are under TLS.
//!
//! Clients have one, and brokers for each other. It opens ports as the network below it does.

use std::fmt;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use rustls::pki_types::ServerName;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, InvalidMessage};

use super::error::TlsError;
use super::rejection::{
    alert_name, describe_certificate_error, describe_handshake_error, is_certificate_alert,
};
use super::settings::TlsSettings;
use super::stores::{LastRead, own_key, trusted, trusted_by_system};
use super::stream::{Below, TlsStream};
use super::trust::TrustStore;
use super::verifying::ServerVerifier;
use super::{provider, versions};
use crate::error::NetError;
use crate::listener::{ListenOptions, Listener};
use crate::network::{Connecting, Network};
use crate::transport::Transport;

/// See the module.
pub struct TlsNetwork {
    below: Arc<dyn Network>,
    current: ArcSwap<Current>,
    last: LastRead,
}

/// What the next connection goes by.
struct Current {
    /// Without anybody who is trusted, why there is none: a broker alone needs nobody.
    config: Result<Arc<ClientConfig>, TlsError>,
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
        let config = match trusted {
            Ok(trusted) => Ok(Arc::new(client_config(&settings, key, trusted)?)),
            Err(nobody) => Err(nobody),
        };
        Ok(Current { config, settings })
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
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder
        .with_protocol_versions(&versions(settings))
        .map_err(|error| TlsError::setting(format!("ssl.cipher.suites: {error}")))?;
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(verifier);
    Ok(match key {
        Some(key) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key))),
        None => builder.with_no_client_auth(),
    })
}

impl TlsNetwork {
    /// Reads the files that the settings name. A keystore is the certificate that is shown to servers which
    /// ask for one; without a truststore the certificates count that this machine trusts.
    ///
    /// # Errors
    /// If they cannot be used.
    pub fn new(below: Arc<dyn Network>, settings: TlsSettings) -> Result<TlsNetwork, TlsError> {
        let last = LastRead::new(&settings);
        let current = ArcSwap::from_pointee(Current::load(settings)?);
        Ok(TlsNetwork {
            below,
            current,
            last,
        })
    }

    /// Checks that [`TlsNetwork::renew`] would accept these settings.
    pub fn check(settings: TlsSettings) -> Result<(), TlsError> {
        Current::load(settings).map(drop)
    }

    /// Goes by these settings and their files from the next connection on. Answers whether they were others
    /// than before.
    ///
    /// # Errors
    /// As [`TlsNetwork::new`]. Nothing has changed then, and it is not tried again before something is different.
    pub fn renew(&self, settings: TlsSettings) -> Result<bool, TlsError> {
        let is_new = self.last.is_new(&settings);
        if is_new {
            self.current.store(Arc::new(Current::load(settings)?));
        }
        Ok(is_new)
    }
}

impl Network for TlsNetwork {
    fn resolve(&self, host: &str, port: u16) -> io::Result<SocketAddr> {
        self.below.resolve(host, port)
    }

    fn listen(&self, address: SocketAddr, options: &ListenOptions) -> Result<Listener, NetError> {
        self.below.listen(address, options)
    }

    fn connect(&self, host: &str, port: u16) -> Connecting {
        let config = self.current.load().config.clone();
        let connecting = self.below.connect(host, port);
        let name = ServerName::try_from(host.to_owned());
        Box::pin(async move {
            let config = config.map_err(io::Error::other)?;
            let transport = connecting.await?;
            let name = name.map_err(io::Error::other)?;
            let connector = tokio_rustls::TlsConnector::from(config);
            let connected = connector.connect(name, Below::new(transport)).await;
            let stream = connected.map_err(|error| io::Error::new(error.kind(), reason(&error)))?;
            let stream = TlsStream::new(stream.into(), reason);
            Ok(Transport::Stream(Box::new(stream)))
        })
    }
}

/// What is wrong with a server, and what helps.
fn reason(error: &io::Error) -> String {
    let cause = error
        .get_ref()
        .and_then(|cause| cause.downcast_ref::<Error>());
    match cause {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "it speaks without TLS there; security.protocol=PLAINTEXT, or another port".to_owned()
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
            "it left during the TLS handshake; perhaps it speaks without TLS there".to_owned()
        }
        None => error.to_string(),
    }
}
