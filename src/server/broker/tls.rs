//! A broker's TLS state: an acceptor for each TLS listener, and the networks for connections to
//! other nodes.
//!
//! It is loaded before any port is bound. From then on, [`Tls::follow`] reloads changed files and
//! settings for new connections; existing ones are unaffected. Invariant: if new certificates are
//! unusable, the old ones stay in use.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::errors::StartError;
use super::world::World;
use crate::monitoring::CertificateWatch;
use milena_actors::runtime::clock::Clock;
use milena_api::gateway::ListenerSettings;
use milena_config::{SecurityProtocol, ServerConfig};
use milena_metadata::{ConfigValues, Image, ResourceKind};
use milena_net::Network;
use milena_net::tls::{Lifetime, TlsAcceptor, TlsError, TlsNetwork};
use milena_telemetry::metrics::Metrics;

/// How often files and settings are checked for changes.
const INTERVAL: Duration = Duration::from_secs(1);

/// The TLS acceptors and client networks of one node.
pub(super) struct Tls {
    config: ServerConfig,
    acceptors: BTreeMap<String, Arc<TlsAcceptor>>,
    to_brokers: Option<ClientNetwork>,
    to_controllers: Option<ClientNetwork>,
}

/// A listener name, and the TLS network for connecting to that listener on other nodes.
type ClientNetwork = (String, Arc<TlsNetwork>);

impl Tls {
    /// Loads the key and trust material of all TLS listeners.
    pub(super) fn load(config: &ServerConfig, world: &World) -> Result<Arc<Tls>, StartError> {
        let mut acceptors = BTreeMap::new();
        let listeners = config.listeners.open.iter();
        for listener in listeners.chain(&config.listeners.controller) {
            if listener.protocol.is_tls() {
                let acceptor = config
                    .tls_settings(&listener.name, None)
                    .and_then(TlsAcceptor::new)
                    .map_err(|error| listener_error(&listener.name, error))?;
                acceptors.insert(listener.name.clone(), Arc::new(acceptor));
            }
        }
        let between = config.listeners.inter_broker.clone();
        let to_brokers = (between, config.inter_broker_protocol());
        Ok(Arc::new(Tls {
            to_brokers: client_network(config, to_brokers, world)?,
            to_controllers: client_network(config, config.controller_listener_protocol(), world)?,
            config: config.clone(),
            acceptors,
        }))
    }

    /// Returns the acceptor of a listener, or `None` if it has no TLS.
    pub(super) fn acceptor(&self, listener: &str) -> Option<Arc<TlsAcceptor>> {
        self.acceptors.get(listener).cloned()
    }

    /// Returns `world` with the network for connections to other brokers.
    pub(super) fn to_brokers(&self, world: &World) -> World {
        with_network(&self.to_brokers, world)
    }

    /// Returns `world` with the network for connections to controllers.
    pub(super) fn to_controllers(&self, world: &World) -> World {
        with_network(&self.to_controllers, world)
    }

    /// Reloads changed files and settings, and watches the certificates, until the broker is gone.
    /// A node that waits for its cluster may need a renewed certificate to join it.
    pub(super) fn follow(
        self: &Arc<Tls>,
        image: &Arc<ArcSwap<Image>>,
        metrics: &Metrics,
        clock: Clock,
    ) {
        let is_clustered = self.config.quorum_nodes().is_ok_and(|it| !it.is_alone());
        let between_nodes = || {
            self.networks()
                .map(|(name, _)| name)
                .filter(|_| is_clustered)
        };
        let mut watches = BTreeMap::new();
        for name in self.acceptors.keys().chain(between_nodes()) {
            let is_between_nodes = between_nodes().any(|it| it == name);
            watches.insert(
                name.clone(),
                CertificateWatch::new(name, is_between_nodes, metrics, clock),
            );
        }
        if watches.is_empty() {
            return;
        }
        self.watch(&mut watches, &image.load());
        let tls = Arc::downgrade(self);
        let image = Arc::clone(image);
        milena_net::spawn(async move {
            loop {
                tokio::time::sleep(INTERVAL).await;
                let Some(tls) = tls.upgrade() else { return };
                tls.renew(&image.load());
                tls.watch(&mut watches, &image.load());
            }
        });
    }

    fn watch(&self, watches: &mut BTreeMap<String, CertificateWatch>, image: &Image) {
        for (name, watch) in watches {
            // A node must reach the controllers before it knows its dynamic settings.
            let is_needed_first = self.to_controllers.iter().any(|it| it.0 == *name);
            let changed = self.changed(image).filter(|_| !is_needed_first);
            if let Ok(at_restart) = self.config.tls_settings(name, changed) {
                watch.update(&self.lifetimes(name), &at_restart);
            }
        }
    }

    fn lifetimes(&self, listener: &str) -> Vec<Lifetime> {
        let of_client = || Some(self.networks().find(|it| it.0 == listener)?.1.lifetimes());
        let of_server = self.acceptors.get(listener).map(|it| it.lifetimes());
        of_server.or_else(of_client).unwrap_or_default()
    }

    fn networks(&self) -> impl Iterator<Item = &ClientNetwork> {
        self.to_brokers.iter().chain(&self.to_controllers)
    }

    /// Applies the dynamic settings of `image` and reloads the files that have changed.
    pub(super) fn renew(&self, image: &Image) {
        let changed = self.changed(image);
        let settings = |listener: &str| self.config.tls_settings(listener, changed);
        let log_outcome = |listener: &str, renewed: Result<bool, TlsError>| match renewed {
            Ok(false) => {}
            Ok(true) => log::info!("listener {listener} reloaded its TLS certificates or settings"),
            Err(error) => {
                log::warn!(
                    "listener {listener} keeps its previous TLS certificates and settings: {error}"
                );
            }
        };
        let mut failed = Vec::new();
        for (name, acceptor) in &self.acceptors {
            let renewed = settings(name).and_then(|settings| acceptor.renew(settings));
            if renewed.is_err() {
                failed.push(name);
            }
            log_outcome(name, renewed);
        }
        for (name, network) in self.networks() {
            let renewed = settings(name).and_then(|settings| network.renew(settings));
            if !self.acceptors.contains_key(name) {
                log_outcome(name, renewed);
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
        image
            .config(ResourceKind::Broker, &broker)
            .map(|values| &**values)
    }
}

/// Creates the network for connecting to a listener, if it uses TLS.
fn client_network(
    config: &ServerConfig,
    (name, protocol): (String, SecurityProtocol),
    world: &World,
) -> Result<Option<ClientNetwork>, StartError> {
    if !protocol.is_tls() {
        return Ok(None);
    }
    let below = Arc::clone(&world.network);
    let network = config
        .tls_settings(&name, None)
        .and_then(|settings| TlsNetwork::new(below, settings))
        .map_err(|error| listener_error(&name, error))?;
    Ok(Some((name, Arc::new(network))))
}

fn with_network(network: &Option<ClientNetwork>, world: &World) -> World {
    let network: Arc<dyn Network> = match network {
        Some((_, network)) => Arc::clone(network) as Arc<dyn Network>,
        None => Arc::clone(&world.network),
    };
    World {
        network,
        ..world.clone()
    }
}

fn listener_error(listener: &str, source: TlsError) -> StartError {
    StartError::Listener {
        listener: listener.to_owned(),
        source: source.into(),
    }
}

/// Validates dynamic changes of listener TLS settings for the AlterConfigs handlers.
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
                settings(name)
                    .and_then(|settings| acceptor.check(settings))
                    .map_err(|error| error.to_string())?;
            }
        }
        // Connections to other nodes read the truststore and the revocation lists even if the
        // listener does not.
        for (name, _) in self.tls.networks() {
            if is_changed(name) {
                settings(name)
                    .and_then(TlsNetwork::check)
                    .map_err(|error| error.to_string())?;
            }
        }
        Ok(())
    }
}
