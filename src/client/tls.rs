//! Wraps a client's network in TLS, configured by Kafka's `ssl.*` properties.

use std::sync::Arc;

use super::ClientError;
use super::settings::{PROTOCOLS, SECURITY_PROTOCOL, Settings};
use milena_net::Network;
use milena_net::tls::{TlsNetwork, TlsSettings};

/// Returns `network` wrapped in TLS if `security.protocol` requires it, and unchanged otherwise.
pub(super) fn protected(
    network: Arc<dyn Network>,
    settings: &Settings,
) -> Result<Arc<dyn Network>, ClientError> {
    let (has_tls, _) = settings.choice(SECURITY_PROTOCOL, PROTOCOLS)?;
    if !has_tls {
        return Ok(network);
    }
    let read = TlsSettings::read(|key| settings.text(key).map(str::to_owned));
    let protected = read.and_then(|settings| TlsNetwork::new(network, settings));
    match protected {
        Ok(network) => Ok(Arc::new(network)),
        Err(error) => Err(ClientError::Invalid(error.to_string())),
    }
}
