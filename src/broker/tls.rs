//! TLS of a broker: an acceptor for each listener that has it, and the networks over which other nodes are
//! reached.
//!
//! Made before any port is opened. While the broker runs, [`Tls::follow`] looks whether files or settings are
//! other ones by now, and the next connections go by them; those that are open stay as they are. Invariant: new
//! certificates that cannot be used change nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::errors::StartError;
use super::world::World;
use crate::config::{SecurityProtocol, ServerConfig};
use milena_api::gateway::ListenerSettings;
use milena_metadata::{ConfigValues, Image, ResourceKind};
use milena_net::tls::{TlsAcceptor, TlsError, TlsNetwork};
use milena_net::{Network, Shutdown};

/// How often files and settings are looked at.
const INTERVAL: Duration = Duration::from_secs(1);

/// See the module.
pub(super) struct Tls {
    config: ServerConfig,
    acceptors: BTreeMap<String, Arc<TlsAcceptor>>,
    to_brokers: Option<Way>,
    to_controllers: Option<Way>,
}

/// The name of a listener, and the network over which those with this name are reached.
type Way = (String, Arc<TlsNetwork>);

impl Tls {
    /// Reads the files of all listeners that have TLS.
    pub(super) fn load(config: &ServerConfig, world: &World) -> Result<Arc<Tls>, StartError> {
        let mut acceptors = BTreeMap::new();
        let listeners = config.listeners.open.iter();
        for listener in listeners.chain(&config.listeners.controller) {
            if listener.protocol.is_tls() {
                let settings = config.tls_settings(&listener.name, None);
                let acceptor = settings.and_then(TlsAcceptor::new);
                let acceptor = acceptor.map_err(|error| refused(&listener.name, error))?;
                acceptors.insert(listener.name.clone(), Arc::new(acceptor));
            }
        }
        let between = config.listeners.inter_broker.clone();
        let to_brokers = (between, config.protocol_between_brokers());
        Ok(Arc::new(Tls {
            to_brokers: way(config, to_brokers, world)?,
            to_controllers: way(config, config.way_to_controllers(), world)?,
            config: config.clone(),
            acceptors,
        }))
    }

    /// Who does the handshakes of a listener; nobody if it has no TLS.
    pub(super) fn acceptor(&self, listener: &str) -> Option<Arc<TlsAcceptor>> {
        self.acceptors.get(listener).cloned()
    }

    /// The world of what talks to other brokers.
    pub(super) fn to_brokers(&self, world: &World) -> World {
        around(&self.to_brokers, world)
    }

    /// The world of what talks to controllers.
    pub(super) fn to_controllers(&self, world: &World) -> World {
        around(&self.to_controllers, world)
    }

    /// Looks after files and settings until the broker stops.
    pub(super) async fn follow(self: Arc<Tls>, image: Arc<ArcSwap<Image>>, shutdown: Shutdown) {
        if self.acceptors.is_empty() && self.to_brokers.is_none() && self.to_controllers.is_none() {
            return;
        }
        loop {
            tokio::select! {
                biased;
                () = shutdown.begun() => return,
                () = tokio::time::sleep(INTERVAL) => self.renew(&image.load()),
            }
        }
    }

    /// Applies the dynamic settings of `image` and reloads the files that have changed.
    pub(super) fn renew(&self, image: &Image) {
        let changed = self.changed(image);
        let settings = |listener: &str| self.config.tls_settings(listener, changed);
        let tell = |listener: &str, renewed: Result<bool, TlsError>| match renewed {
            Ok(false) => {}
            Ok(true) => log::info!("listener {listener} has new certificates or settings of TLS"),
            Err(error) => {
                log::warn!(
                    "listener {listener} keeps its certificates and settings of TLS: {error}"
                );
            }
        };
        let mut failed = Vec::new();
        for (name, acceptor) in &self.acceptors {
            let renewed = settings(name).and_then(|settings| acceptor.renew(settings));
            if renewed.is_err() {
                failed.push(name);
            }
            tell(name, renewed);
        }
        for (name, network) in self.to_brokers.iter().chain(&self.to_controllers) {
            let renewed = settings(name).and_then(|settings| network.renew(settings));
            if !self.acceptors.contains_key(name) {
                tell(name, renewed);
            } else if let Err(error) = renewed
                && !failed.contains(&name)
            {
                log::warn!(
                    "connections to listener {name} of other nodes keep their TLS settings: {error}"
                );
            }
        }
    }

    fn changed<'a>(&self, image: &'a Image) -> Option<&'a ConfigValues> {
        let broker = self.config.node.id.to_string();
        let values = image.config(ResourceKind::Broker, &broker);
        values.map(|values| &**values)
    }
}

/// The way to listeners that have TLS.
fn way(
    config: &ServerConfig,
    (name, protocol): (String, SecurityProtocol),
    world: &World,
) -> Result<Option<Way>, StartError> {
    if !protocol.is_tls() {
        return Ok(None);
    }
    let settings = config.tls_settings(&name, None);
    let below = Arc::clone(&world.network);
    let network = settings.and_then(|settings| TlsNetwork::new(below, settings));
    let network = network.map_err(|error| refused(&name, error))?;
    Ok(Some((name, Arc::new(network))))
}

fn around(network: &Option<Way>, world: &World) -> World {
    let network: Arc<dyn Network> = match network {
        Some((_, network)) => Arc::clone(network) as Arc<dyn Network>,
        None => Arc::clone(&world.network),
    };
    World {
        network,
        ..world.clone()
    }
}

fn refused(listener: &str, source: TlsError) -> StartError {
    StartError::Listener {
        listener: listener.to_owned(),
        source: source.into(),
    }
}

/// Settings of listeners as requests ask for them.
pub(super) struct ChangedListeners {
    pub(super) tls: Arc<Tls>,
    pub(super) image: Arc<ArcSwap<Image>>,
}

impl ListenerSettings for ChangedListeners {
    fn check(&self, changes: &[(&str, Option<&str>)]) -> Result<(), String> {
        let image = self.image.load();
        let mut values = self.tls.changed(&image).cloned().unwrap_or_default();
        for (key, value) in changes {
            match value {
                Some(value) => values.insert((*key).to_owned(), (*value).to_owned()),
                None => values.remove(*key),
            };
        }
        let is_changed = |name: &str| {
            let prefix = format!("listener.name.{}.", name.to_ascii_lowercase());
            changes.iter().any(|(key, _)| key.starts_with(&prefix))
        };
        let settings = |name: &str| self.tls.config.tls_settings(name, Some(&values));
        for (name, acceptor) in &self.tls.acceptors {
            if is_changed(name) {
                let checked = settings(name).and_then(|settings| acceptor.check(settings));
                checked.map_err(|error| error.to_string())?;
            }
        }
        // Connections to other nodes read the truststore and the revocation lists even if the listener does not.
        for (name, _) in self.tls.to_brokers.iter().chain(&self.tls.to_controllers) {
            if is_changed(name) {
                let checked = settings(name).and_then(TlsNetwork::check);
                checked.map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}
