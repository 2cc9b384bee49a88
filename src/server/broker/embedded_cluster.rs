//! A cluster of several brokers within one process.
//!
//! Used by host programs and, through `testing`, by their tests. Each broker has its own threads,
//! environment and ports. Invariant: a restarted broker keeps its ports.

use std::io;
use std::path::Path;

use futures_util::future::{join_all, try_join_all};

use super::broker_thread::BrokerThread;
use super::{BrokerHandle, Environment, StartError, StopError, World};
use milena_api::faults::Faults;
use milena_config::{ConfigError, ServerConfig};
use milena_net::ReservedPort;

/// The default replication factor, if there are enough brokers.
const REPLICAS: usize = 3;

/// Why an embedded cluster did not start.
#[derive(Debug, thiserror::Error)]
pub enum EmbeddedClusterError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// No loopback port could be reserved.
    #[error("no port can be reserved: {0}")]
    Port(#[from] io::Error),
    /// A broker did not start.
    #[error("broker {broker}: {source}")]
    Start {
        /// Its `node.id`.
        broker: i32,
        /// The cause.
        source: StartError,
    },
}

/// A cluster of embedded brokers with the ids 1, 2, 3 and so on. Dropping it stops them in the
/// background.
///
/// Kafka clients on the same machine can connect to it. With three or more brokers, topics default
/// to three replicas and `min.insync.replicas=2`.
///
/// ```
/// # use milena_server as milena;
/// use milena::broker::{EmbeddedCluster, Environment};
/// use milena::model::Offset;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // `Environment::system` keeps data in a directory for each broker inside `log.dirs`.
/// let cluster = EmbeddedCluster::spawn(3, &[], Environment::in_memory).await?;
/// println!("bootstrap.servers={}", cluster.bootstrap_servers());
/// let broker = cluster.broker(2).ok_or("broker 2 is not running")?;
/// broker.create_topic("letters", 1, &[]).await?;
/// cluster.stop().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct EmbeddedCluster {
    members: Vec<Member>,
    bootstrap_servers: String,
}

/// One broker, running or stopped.
struct Member {
    config: ServerConfig,
    environment: Environment,
    faults: Option<Faults>,
    running: Option<BrokerHandle>,
    _ports: Ports,
}

impl std::fmt::Debug for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.running.fmt(f)
    }
}

/// The ports of a broker's listeners.
struct Ports {
    clients: ReservedPort,
    controllers: ReservedPort,
    /// Those of the web console and the APIs, with their keys.
    http: Vec<(&'static str, ReservedPort)>,
}

impl Ports {
    fn reserve(settings: &[(&str, &str)]) -> io::Result<Ports> {
        let http = [
            EmbeddedCluster::CONSOLE_ON_FREE_PORT,
            EmbeddedCluster::REGISTRY_ON_FREE_PORT,
            EmbeddedCluster::HTTP_API_ON_FREE_PORT,
        ]
        .into_iter()
        .filter(|free| settings.iter().rfind(|(key, _)| *key == free.0) == Some(free))
        .map(|(key, _)| Ok((key, ReservedPort::on_loopback()?)));
        Ok(Ports {
            clients: ReservedPort::on_loopback()?,
            controllers: ReservedPort::on_loopback()?,
            http: http.collect::<io::Result<_>>()?,
        })
    }

    /// Loads the settings with the reserved HTTP ports.
    fn configure(
        &self,
        settings: &[(&str, &str)],
        load: impl Fn(&[(&str, &str)]) -> Result<ServerConfig, ConfigError>,
    ) -> Result<ServerConfig, ConfigError> {
        let addresses = Vec::from_iter(
            self.http
                .iter()
                .map(|(key, port)| (*key, port.address().to_string())),
        );
        let reserved = addresses.iter().map(|(key, it)| (*key, it.as_str()));
        load(&Vec::from_iter(settings.iter().copied().chain(reserved)))
    }
}

impl EmbeddedCluster {
    /// The setting that gives each broker a web console on a port of its own.
    #[doc(hidden)]
    pub const CONSOLE_ON_FREE_PORT: (&str, &str) = ("milena.console.listener", "127.0.0.1:0");
    /// The same for the schema registry, if it is enabled.
    #[doc(hidden)]
    pub const REGISTRY_ON_FREE_PORT: (&str, &str) = ("milena.registry.listener", "127.0.0.1:0");
    /// The same for the HTTP API.
    #[doc(hidden)]
    pub const HTTP_API_ON_FREE_PORT: (&str, &str) = ("milena.http.api.listener", "127.0.0.1:0");

    /// Starts `brokers` brokers with these `server.properties` settings, and returns once all of
    /// them serve requests and list each other. `environment` is called once per broker, for
    /// example [`Environment::in_memory`].
    ///
    /// # Errors
    /// Fails if a setting is invalid or a broker does not start. Brokers that did start are
    /// stopped.
    pub async fn spawn(
        brokers: usize,
        settings: &[(&str, &str)],
        environment: impl Fn() -> Environment,
    ) -> Result<EmbeddedCluster, EmbeddedClusterError> {
        EmbeddedCluster::spawn_with_faults(brokers, settings, environment, None).await
    }

    /// Starts one in-memory broker without a controller listener. Unlike a member of a cluster, it
    /// takes its `listeners` from the settings, and by default keeps one port across restarts.
    #[doc(hidden)]
    pub async fn spawn_standalone(
        settings: &[(&str, &str)],
        faults: &Faults,
    ) -> Result<EmbeddedCluster, EmbeddedClusterError> {
        let ports = Ports::reserve(settings)?;
        let listeners = format!("PLAINTEXT://{}", ports.clients.address());
        let settings = [&[("listeners", listeners.as_str())], settings].concat();
        let mut cluster = EmbeddedCluster {
            members: vec![Member {
                config: ports.configure(&settings, ServerConfig::embedded)?,
                environment: Environment::in_memory(),
                faults: Some(faults.clone()),
                running: None,
                _ports: ports,
            }],
            bootstrap_servers: String::new(),
        };
        cluster.start_all().await?;
        let first = cluster.running().flat_map(BrokerHandle::listening).next();
        cluster.bootstrap_servers = first.map(|(_, at)| at.to_string()).unwrap_or_default();
        Ok(cluster)
    }

    /// Returns the notices about the configuration of the first broker.
    #[doc(hidden)]
    pub fn notices(&self) -> &[milena_config::Notice] {
        let first = self.members.first();
        first.map_or(&[], |member| &member.config.notices)
    }

    /// Like [`EmbeddedCluster::spawn`], subject to a test's faults.
    pub(crate) async fn spawn_with_faults(
        brokers: usize,
        settings: &[(&str, &str)],
        environment: impl Fn() -> Environment,
        faults: Option<&Faults>,
    ) -> Result<EmbeddedCluster, EmbeddedClusterError> {
        let ports: Vec<Ports> = (0..brokers.max(1))
            .map(|_| Ports::reserve(settings))
            .collect::<io::Result<_>>()?;
        let mut voters = Vec::new();
        let mut clients = Vec::new();
        for (id, ports) in (1..).zip(&ports) {
            voters.push(format!("{id}@{}", ports.controllers.address()));
            clients.push(ports.clients.address().to_string());
        }
        let voters = voters.join(",");
        let mut members = Vec::new();
        for (id, ports) in (1..).zip(ports) {
            members.push(Member {
                config: config(id, &ports, &voters, brokers, settings)?,
                environment: environment(),
                faults: faults.cloned(),
                running: None,
                _ports: ports,
            });
        }
        let mut cluster = EmbeddedCluster {
            members,
            bootstrap_servers: clients.join(","),
        };
        cluster.start_all().await?;
        Ok(cluster)
    }

    /// Starts the brokers that are not running. They start concurrently, because each waits for the
    /// others. The first failure stops all brokers.
    #[doc(hidden)]
    pub async fn start_all(&mut self) -> Result<(), EmbeddedClusterError> {
        let failed = |broker| move |source| EmbeddedClusterError::Start { broker, source };
        let mut pending = (1..)
            .zip(&self.members)
            .filter(|(_, member)| member.running.is_none())
            .map(|(broker, member)| member.begin().map_err(failed(broker)))
            .collect::<Result<Vec<_>, _>>()?;
        let starting = (1..)
            .zip(&mut self.members)
            .filter(|(_, member)| member.running.is_none())
            .zip(&mut pending)
            .map(|((broker, member), pending)| async move {
                member.running = Some(pending.finish().await.map_err(failed(broker))?);
                Ok(())
            });
        let outcome = try_join_all(starting).await.map(drop);
        if outcome.is_err() {
            for pending in &mut pending {
                pending.end().await;
            }
            // The start error is the one to report.
            let _ = self.stop_all().await;
        }
        self.wait_until_listed().await;
        outcome
    }

    /// Waits until the brokers that are not isolated list each other. A broker is ready when it sees
    /// itself unfenced, which the others may learn later.
    async fn wait_until_listed(&self) {
        let reachable = || self.members.iter().filter_map(Member::reachable);
        let images = reachable().map(BrokerHandle::image);
        let Some(newest) = images.max_by_key(|image| image.version) else {
            return;
        };
        let nodes = reachable().map(|node| node.in_process.broker);
        let brokers = Vec::from_iter(nodes.filter(|id| newest.brokers.contains_key(id)));
        join_all(reachable().map(|it| it.wait_for_brokers(newest.version, brokers.clone()))).await;
    }

    /// Returns the value for a client's `bootstrap.servers`. It lists all brokers, including
    /// stopped ones.
    pub fn bootstrap_servers(&self) -> &str {
        &self.bootstrap_servers
    }

    /// Returns the broker with this `node.id` (starting at 1), or `None` if it is not running.
    pub fn broker(&self, id: i32) -> Option<&BrokerHandle> {
        self.index_of(id)
            .and_then(|index| self.members[index].running.as_ref())
    }

    /// Returns the URL of a running broker's web console, if it serves one.
    #[doc(hidden)]
    pub fn console_url(&self, id: i32) -> Option<String> {
        let console = self.members[self.index_of(id)?].config.console()?;
        Some(console.url(self.broker(id)?.console_address()?))
    }

    /// Returns the URL of a running broker's schema registry, if it serves one.
    #[doc(hidden)]
    pub fn registry_url(&self, id: i32) -> Option<String> {
        let registry = self.members[self.index_of(id)?].config.registry()?;
        Some(
            registry
                .endpoint
                .https
                .url(self.broker(id)?.registry_address()?),
        )
    }

    /// Returns the URL of a running broker's HTTP API, if it serves one.
    #[doc(hidden)]
    pub fn http_api_url(&self, id: i32) -> Option<String> {
        let api = self.members[self.index_of(id)?].config.http_api()?;
        Some(api.endpoint.https.url(self.broker(id)?.http_api_address()?))
    }

    /// Returns the running brokers.
    pub fn running(&self) -> impl Iterator<Item = &BrokerHandle> {
        self.members
            .iter()
            .filter_map(|member| member.running.as_ref())
    }

    fn index_of(&self, id: i32) -> Option<usize> {
        let index = usize::try_from(id).ok()?.checked_sub(1)?;
        (index < self.members.len()).then_some(index)
    }

    fn take(&mut self, id: i32) -> Option<BrokerHandle> {
        let index = self.index_of(id)?;
        self.members[index].running.take()
    }

    /// Stops one broker, like [`BrokerHandle::stop`]. Does nothing if it is not running.
    ///
    /// # Errors
    /// The same as for [`BrokerHandle::stop`].
    pub async fn stop_broker(&mut self, id: i32) -> Result<(), StopError> {
        match self.take(id) {
            Some(broker) => broker.stop().await,
            None => Ok(()),
        }
    }

    /// Kills one broker, like `kill -9`: there is no controlled shutdown, and its connections
    /// break.
    pub async fn kill_broker(&mut self, id: i32) {
        if let Some(broker) = self.take(id) {
            broker.kill().await;
        }
    }

    /// Restarts a stopped or killed broker with its previous data and ports.
    ///
    /// # Errors
    /// The same as for [`Broker::start`](super::Broker::start).
    pub async fn start_broker(&mut self, id: i32) -> Result<(), StartError> {
        let Some(index) = self.index_of(id) else {
            return Ok(());
        };
        let member = &mut self.members[index];
        if member.running.is_none() {
            member.running = Some(member.begin()?.finish().await?);
            self.wait_until_listed().await;
        }
        Ok(())
    }

    /// Stops all brokers.
    ///
    /// # Errors
    /// Returns the first error of [`BrokerHandle::stop`].
    pub async fn stop(mut self) -> Result<(), StopError> {
        self.stop_all().await
    }

    /// Like [`EmbeddedCluster::stop`], but usable from `Drop`.
    pub(crate) async fn stop_all(&mut self) -> Result<(), StopError> {
        self.running().for_each(BrokerHandle::begin_stop);
        let mut outcome = Ok(());
        for member in &mut self.members {
            if let Some(broker) = member.running.take() {
                outcome = outcome.and(broker.stop().await);
            }
        }
        outcome
    }
}

impl Member {
    /// Returns the broker if it is running and not isolated.
    fn reachable(&self) -> Option<&BrokerHandle> {
        let id = self.config.node.id.0;
        let is_isolated = self.faults.as_ref().is_some_and(|it| it.is_isolated(id));
        self.running.as_ref().filter(|_| !is_isolated)
    }

    fn begin(&self) -> Result<BrokerThread, StartError> {
        let world = match &self.faults {
            Some(faults) => World::with_faults(faults.of_node(self.config.node.id.0)),
            None => World::system(),
        };
        BrokerThread::begin_in(world, self.config.clone(), self.environment.clone())
    }
}

fn config(
    id: usize,
    ports: &Ports,
    voters: &str,
    brokers: usize,
    settings: &[(&str, &str)],
) -> Result<ServerConfig, EmbeddedClusterError> {
    let listeners = format!(
        "PLAINTEXT://{},CONTROLLER://{}",
        ports.clients.address(),
        ports.controllers.address()
    );
    let replicas = brokers.clamp(1, REPLICAS);
    let min_isr = replicas.saturating_sub(1).max(1);
    let given = settings.iter().rev().find(|(name, _)| *name == "log.dirs");
    let directories = given.map_or("./milena-cluster", |(_, directories)| directories);
    let directories = directories
        .split(',')
        .map(|directory| {
            let directory = Path::new(directory.trim()).join(format!("broker-{id}"));
            directory.display().to_string()
        })
        .collect::<Vec<_>>()
        .join(",");
    let id = id.to_string();
    let replicas = replicas.to_string();
    let min_isr = min_isr.to_string();
    let first = [
        ("default.replication.factor", replicas.as_str()),
        ("min.insync.replicas", &min_isr),
    ];
    let last = [
        ("node.id", id.as_str()),
        ("listeners", &listeners),
        ("controller.quorum.voters", voters),
        ("log.dirs", &directories),
    ];
    Ok(ports.configure(&[&first, settings, &last].concat(), ServerConfig::of)?)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use super::*;
    use milena_storage::disk::{Disk, MemoryDisk};

    /// Returns a disk on which this broker's directory belongs to another node.
    fn foreign_disk(id: usize) -> Arc<dyn Disk> {
        let disk = MemoryDisk::volatile();
        let directory = format!("/data/broker-{id}");
        let directory = Path::new(&directory);
        disk.create_dir_all(directory).unwrap();
        let text = b"version=1\ncluster.id=other\nnode.id=9\n";
        disk.write_file_atomically(&directory.join("meta.properties"), text)
            .unwrap();
        Arc::new(disk)
    }

    #[tokio::test]
    async fn a_failed_start_stops_the_other_brokers() {
        for unusable in [1, 2] {
            let disks = RefCell::new(Vec::new());
            let environment = || {
                let mut disks = disks.borrow_mut();
                let disk = if disks.len() + 1 == unusable {
                    foreign_disk(unusable)
                } else {
                    Arc::new(MemoryDisk::volatile())
                };
                disks.push(Arc::downgrade(&disk));
                Environment {
                    disk,
                    ..Environment::system()
                }
            };
            let settings = [("log.dirs", "/data")];
            let spawned = EmbeddedCluster::spawn(2, &settings, environment).await;
            let error = spawned.unwrap_err().to_string();
            assert!(
                error.starts_with(&format!("broker {unusable}: ")),
                "{error}"
            );
            assert!(disks.borrow().iter().all(|disk| disk.strong_count() == 0));
        }
    }
}
