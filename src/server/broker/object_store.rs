//! Opens the object store of the remote tier, and owns the threads that serve it.
//!
//! Opening does not contact the store, so a broker starts and serves local data while the store is
//! unavailable.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock, Weak};

use super::data_threads::DataThreads;
use super::{Environment, World};
use crate::threads::blocking;
use milena_actors::runtime::disk_threads::DiskThreads;
use milena_actors::runtime::placement::Placement;
use milena_actors::tiering::{Surveys, Tiering};
use milena_config::ServerConfig;
use milena_tier::{CloudStore, DirectoryStore, ObjectStore, Spawn, StoreConfig, Tier, TierError};

/// The remote tier and its threads. Without tiered storage it has neither.
#[derive(Default)]
pub struct TierRuntime {
    tier: Option<Tier>,
    pub(super) surveys: Arc<Surveys>,
    /// The write side, once it has been created.
    pub(super) tiering: OnceLock<Weak<Tiering>>,
    blocking_threads: Option<DiskThreads>,
    request_threads: Mutex<Option<DataThreads>>,
}

impl TierRuntime {
    /// Opens the configured store for a broker, and creates it if it is a directory. Changes are
    /// refused until the `TierGuard` allows them.
    pub(super) fn start(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        cluster_id: &str,
    ) -> io::Result<TierRuntime> {
        let is_read_only = config.is_tier_read_only();
        if let Some(StoreConfig::Directory(root)) = config.object_store()
            && !is_read_only
            && world.object_store.is_none()
            && let Err(error) = environment.disk.create_dir_all(&root)
        {
            log::error!("tiered storage is unavailable: {error}; correct milena.tier.directory");
        }
        let runtime = TierRuntime::open(config, environment, world, cluster_id)?;
        match &runtime.tier {
            Some(tier) if is_read_only => tier.refuse_changes(TierError::ReadOnly),
            Some(tier) => tier.refuse_changes(TierError::CheckingWriters),
            None => {}
        }
        Ok(runtime)
    }

    /// Opens the configured store without changing it. Requires an actix `System`.
    pub fn open(
        config: &ServerConfig,
        environment: &Environment,
        world: &World,
        cluster_id: &str,
    ) -> io::Result<TierRuntime> {
        let Some(store_config) = config.object_store() else {
            return Ok(TierRuntime::default());
        };
        let count = config.tier_threads();
        let threads = world.threads.start_low_priority("tier", 2 * count)?;
        let blocking = blocking(threads.clone());
        let mut request_threads = None;
        let store: Arc<dyn ObjectStore> = match (&world.object_store, store_config) {
            (Some(store), _) => Arc::clone(store),
            (None, StoreConfig::Directory(root)) => {
                let disk = Arc::clone(&environment.disk);
                Arc::new(DirectoryStore::new(disk, root, blocking.clone()))
            }
            (None, StoreConfig::Cloud(cloud)) => {
                let spawn = round_robin(request_threads.insert(world.data_threads(Some(count))));
                let network = Arc::clone(&world.outside);
                let variables = |name: &str| std::env::var(name).ok();
                let store = CloudStore::new(&cloud, network, &variables, spawn);
                Arc::new(store.map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?)
            }
        };
        let random = Arc::clone(&environment.random);
        Ok(TierRuntime {
            tier: Some(Tier::new(store, cluster_id.to_owned(), blocking, random)),
            surveys: Arc::default(),
            tiering: OnceLock::new(),
            blocking_threads: Some(threads),
            request_threads: Mutex::new(request_threads),
        })
    }

    /// Returns the tier, or `None` if tiered storage is disabled.
    pub fn get(&self) -> Option<Tier> {
        self.tier.clone()
    }

    /// Stops the threads. Pending and later requests fail.
    pub async fn end(&self) {
        let request_threads = self
            .request_threads
            .lock()
            .ok()
            .and_then(|mut it| it.take());
        if let Some(mut threads) = request_threads {
            threads.end().await;
        }
        if let Some(threads) = &self.blocking_threads {
            threads.end().await;
        }
    }
}

/// Spreads requests over the threads, which yield the CPU to those that serve clients.
fn round_robin(threads: &DataThreads) -> Spawn {
    let placements = threads.list();
    for placement in placements
        .iter()
        .filter(|it| matches!(it, Placement::On(_)))
    {
        placement.run(milena_platform::process::lower_thread_priority);
    }
    let next = AtomicUsize::new(0);
    Arc::new(move |task| {
        let index = next.fetch_add(1, Ordering::Relaxed) % placements.len();
        placements[index].run(move || drop(milena_net::spawn(task)));
    })
}
