//! Several brokers in one program that are one cluster.
//!
//! For host programs and, through `testing`, for their tests. Each broker has threads, an environment and
//! two ports of its own. Invariant: a broker that is started again is reached where it was before.

use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::task::Poll;

use super::own_thread::Starting;
use super::{BrokerHandle, Environment, StartError, StopError};
use crate::config::{ConfigError, ServerConfig};
use milena_net::ReservedPort;

/// Replicas of each topic, where there are as many brokers.
const REPLICAS: usize = 3;

/// Why there is no cluster.
#[derive(Debug, thiserror::Error)]
pub enum EmbeddedClusterError {
    /// A setting is refused.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The system gives no port.
    #[error("no port can be reserved: {0}")]
    Port(#[from] io::Error),
    /// A broker did not start.
    #[error("broker {broker}: {source}")]
    Start {
        /// Its `node.id`.
        broker: i32,
        /// Why.
        source: StartError,
    },
}

/// Brokers 1, 2, 3 … of one cluster; dropping it stops them, and nobody waits for that.
///
/// Clients of Kafka on this machine reach it. Topics have three replicas unless something else is asked
/// for, and an acknowledged record is on two of them.
///
/// ```
/// use milena::broker::{EmbeddedCluster, Environment};
/// use milena::model::Offset;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// // `Environment::system` keeps data in a directory for each broker inside `log.dirs`.
/// let cluster = EmbeddedCluster::spawn(3, &[], Environment::in_memory).await?;
/// println!("bootstrap.servers={}", cluster.bootstrap_servers());
/// let broker = cluster.broker(2).ok_or("it runs")?;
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

/// One broker, whether it runs or not.
struct Member {
    config: ServerConfig,
    environment: Environment,
    running: Option<BrokerHandle>,
    _ports: Ports,
}

impl std::fmt::Debug for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.running.fmt(f)
    }
}

/// Where a broker is reached by clients, and by the others.
struct Ports {
    clients: ReservedPort,
    controllers: ReservedPort,
}

impl Ports {
    fn reserve() -> io::Result<Ports> {
        Ok(Ports {
            clients: ReservedPort::on_loopback()?,
            controllers: ReservedPort::on_loopback()?,
        })
    }
}

impl EmbeddedCluster {
    /// Starts so many brokers with these keys of `server.properties`, each in an environment of its own,
    /// for example [`Environment::in_memory`]; returns when all of them serve.
    ///
    /// # Errors
    /// When a setting is refused or a broker does not start. Those that have started are stopped.
    pub async fn spawn(
        brokers: usize,
        settings: &[(&str, &str)],
        environment: impl Fn() -> Environment,
    ) -> Result<EmbeddedCluster, EmbeddedClusterError> {
        let ports: Vec<Ports> = (0..brokers.max(1))
            .map(|_| Ports::reserve())
            .collect::<io::Result<_>>()?;
        let (mut voters, mut clients) = (Vec::new(), Vec::new());
        for (id, ports) in (1..).zip(&ports) {
            voters.push(format!("{id}@{}", ports.controllers.address()?));
            clients.push(ports.clients.address()?.to_string());
        }
        let voters = voters.join(",");
        let mut members = Vec::new();
        for (id, ports) in (1..).zip(ports) {
            members.push(Member {
                config: config(id, &ports, &voters, brokers, settings)?,
                environment: environment(),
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

    /// Each waits for the others, so that all are begun before any is waited for, and the first that fails
    /// ends all.
    async fn start_all(&mut self) -> Result<(), EmbeddedClusterError> {
        let failed = |broker| move |source| EmbeddedClusterError::Start { broker, source };
        let begun = (1..).zip(&self.members);
        let begun = begun.map(|(broker, member)| member.begin().map_err(failed(broker)));
        let mut begun = begun.collect::<Result<Vec<_>, _>>()?;
        let starting = (1..).zip(&mut self.members).zip(&mut begun);
        let starting = starting.map(|((broker, member), begun)| async move {
            member.running = Some(begun.finish().await.map_err(failed(broker))?);
            Ok(())
        });
        let outcome = all(starting.collect()).await;
        if outcome.is_err() {
            for begun in &mut begun {
                begun.end().await;
            }
            // Why there is no cluster is known already.
            let _ = self.stop_all().await;
        }
        outcome
    }

    /// Where clients reach it, for their `bootstrap.servers`: all brokers, whether they run or not.
    pub fn bootstrap_servers(&self) -> &str {
        &self.bootstrap_servers
    }

    /// A broker by its `node.id`, which begins with 1; none while it does not run.
    pub fn broker(&self, id: i32) -> Option<&BrokerHandle> {
        self.place(id)
            .and_then(|place| self.members[place].running.as_ref())
    }

    /// The brokers that run.
    pub fn running(&self) -> impl Iterator<Item = &BrokerHandle> {
        self.members
            .iter()
            .filter_map(|member| member.running.as_ref())
    }

    fn place(&self, id: i32) -> Option<usize> {
        let place = usize::try_from(id).ok()?.checked_sub(1)?;
        (place < self.members.len()).then_some(place)
    }

    fn take(&mut self, id: i32) -> Option<BrokerHandle> {
        let place = self.place(id)?;
        self.members[place].running.take()
    }

    /// Stops one broker as [`BrokerHandle::stop`] does; one that does not run has stopped.
    ///
    /// # Errors
    /// As [`BrokerHandle::stop`].
    pub async fn stop_broker(&mut self, id: i32) -> Result<(), StopError> {
        match self.take(id) {
            Some(broker) => broker.stop().await,
            None => Ok(()),
        }
    }

    /// Ends one broker as `kill -9` does: it tells nobody, and its connections break.
    pub async fn kill_broker(&mut self, id: i32) {
        if let Some(broker) = self.take(id) {
            broker.kill().await;
        }
    }

    /// Starts a broker again that was stopped or killed, with the data it had and on the same port.
    ///
    /// # Errors
    /// As [`Broker::start`](super::Broker::start).
    pub async fn start_broker(&mut self, id: i32) -> Result<(), StartError> {
        let Some(place) = self.place(id) else {
            return Ok(());
        };
        let member = &mut self.members[place];
        if member.running.is_none() {
            member.running = Some(member.begin()?.finish().await?);
        }
        Ok(())
    }

    /// Stops all of them.
    ///
    /// # Errors
    /// The first that [`BrokerHandle::stop`] gives.
    pub async fn stop(mut self) -> Result<(), StopError> {
        self.stop_all().await
    }

    /// As [`EmbeddedCluster::stop`], for owners who are dropped.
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

/// Waits until all are done, or the first has failed.
async fn all<E>(tasks: Vec<impl Future<Output = Result<(), E>>>) -> Result<(), E> {
    let mut tasks: Vec<_> = tasks.into_iter().map(Box::pin).collect();
    poll_fn(|context| {
        let mut outcome = Ok(());
        tasks.retain_mut(|task| match task.as_mut().poll(context) {
            Poll::Pending => true,
            Poll::Ready(ended) => {
                if outcome.is_ok() {
                    outcome = ended;
                }
                false
            }
        });
        match tasks.is_empty() || outcome.is_err() {
            true => Poll::Ready(outcome),
            false => Poll::Pending,
        }
    })
    .await
}

impl Member {
    fn begin(&self) -> Result<Starting, StartError> {
        Starting::begin(self.config.clone(), self.environment.clone())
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
        ports.clients.address()?,
        ports.controllers.address()?
    );
    let replicas = brokers.clamp(1, REPLICAS);
    let in_sync = replicas.saturating_sub(1).max(1);
    let given = settings.iter().rev().find(|(name, _)| *name == "log.dirs");
    let directories = given.map_or("./milena-cluster", |(_, directories)| directories);
    let of_broker = directories.split(',').map(|directory| {
        let directory = Path::new(directory.trim()).join(format!("broker-{id}"));
        directory.display().to_string()
    });
    let directories = of_broker.collect::<Vec<_>>().join(",");
    let (id, replicas, in_sync) = (id.to_string(), replicas.to_string(), in_sync.to_string());
    let first = [
        ("default.replication.factor", replicas.as_str()),
        ("min.insync.replicas", &in_sync),
    ];
    let last = [
        ("node.id", id.as_str()),
        ("listeners", &listeners),
        ("controller.quorum.voters", voters),
        ("log.dirs", &directories),
    ];
    Ok(ServerConfig::of(&[&first, settings, &last].concat())?)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::Arc;

    use super::*;
    use milena_storage::disk::{Disk, MemoryDisk};

    /// A disk whose directory for this broker is another one's.
    fn disk_of_another(id: usize) -> Arc<dyn Disk> {
        let disk = MemoryDisk::volatile();
        let directory = format!("/data/broker-{id}");
        let directory = Path::new(&directory);
        disk.create_dir_all(directory).unwrap();
        let text = b"version=1\ncluster.id=other\nnode.id=9\n";
        let written = disk.write_file_atomically(&directory.join("meta.properties"), text);
        written.unwrap();
        Arc::new(disk)
    }

    #[tokio::test]
    async fn a_broker_that_cannot_start_ends_the_others_which_wait_for_it() {
        for unusable in [1, 2] {
            let disks = RefCell::new(Vec::new());
            let environment = || {
                let mut disks = disks.borrow_mut();
                let disk = match disks.len() + 1 == unusable {
                    true => disk_of_another(unusable),
                    false => Arc::new(MemoryDisk::volatile()),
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
