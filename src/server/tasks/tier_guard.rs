//! The task that decides whether this broker may change the object store.
//!
//! It claims a store only if nothing shows that the cluster has used one: an unmounted directory
//! looks like a new store. Afterwards it watches for copies of the cluster.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::{sleep, timeout};

use crate::handles::Handles;
use milena_config::ServerConfig;
use milena_metadata::{EffectiveConfig, Image};
use milena_net::Shutdown;
use milena_settings::key;
use milena_storage::disk::Disk;
use milena_storage::own_file::OwnFile;
use milena_telemetry::problems::Alarm;
use milena_tier::{Tier, TierError, WriterWatch};
use milena_wire::model::health::{Kind, Problem, Severity};

const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// A failure that the next retry ends is no problem.
const FAILURE_TIME_MAX: Duration = Duration::from_secs(8);
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(15);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(1);

/// The dependencies of the task.
pub(super) struct TierGuard {
    tier: Tier,
    watch: WriterWatch,
    image: Arc<ArcSwap<Image>>,
    disk: Arc<dyn Disk>,
    metadata_dir: PathBuf,
    /// `milena.tier.claim`.
    is_claim_forced: bool,
    alarm: Alarm,
}

impl TierGuard {
    pub(super) fn new(tier: Tier, handles: &Handles, config: &ServerConfig) -> TierGuard {
        let tables = config.tables();
        let file = EffectiveConfig::of_file(&tables);
        let interval = file.millis(key!("remote.log.manager.task.interval.ms"));
        let incarnation = handles.incarnation;
        TierGuard {
            watch: WriterWatch::new(tier.clone(), config.node.id, incarnation, interval),
            tier,
            image: Arc::clone(&handles.image),
            disk: Arc::clone(&handles.disk),
            metadata_dir: config.log_dirs.absolute_metadata(),
            is_claim_forced: file.read(key!("milena.tier.claim")),
            alarm: handles.metrics.problems.alarm(),
        }
    }

    /// Runs until the broker stops.
    pub(super) async fn run(mut self, shutdown: Shutdown) {
        tokio::select! {
            biased;
            () = shutdown.begun() => {}
            () = self.guard() => {}
        }
        // Otherwise the next process waits until the announcement has expired.
        let _ = timeout(LEAVE_TIMEOUT, self.watch.leave()).await;
    }

    async fn guard(&mut self) {
        let retry_interval = self.watch.interval().min(RETRY_INTERVAL_MAX);
        self.expect_response();
        while let Err(error) = self.claim().await {
            report(&mut self.alarm, Some(&error));
            self.tier.refuse_changes(error);
            sleep(retry_interval).await;
        }
        let image = Arc::clone(&self.image);
        let registered = |id| Some(image.load().brokers.get(&id)?.incarnation);
        let mut has_rival = false;
        loop {
            self.expect_response();
            let result = self.watch.poll(&registered).await;
            report(&mut self.alarm, result.as_ref().err());
            match &result {
                Err(error @ TierError::OtherWriter { .. }) if !has_rival => {
                    log::error!("{error}");
                    has_rival = true;
                }
                Ok(()) if has_rival => {
                    log::info!(
                        "no copy of this cluster uses {} any more",
                        self.tier.location()
                    );
                    has_rival = false;
                }
                _ => {}
            }
            sleep(result.map_or(retry_interval, |()| self.watch.interval())).await;
        }
    }

    /// Reports a store that hangs, whose requests fail only after minutes.
    fn expect_response(&mut self) {
        if !self.alarm.is_raised() {
            let message = format!("{} does not respond", self.tier.location());
            let advice = "check the store and the network; the broker retries by itself";
            let problem = Problem::new(Severity::Warning, Kind::ObjectStore, message, advice);
            self.alarm
                .raise_after(RESPONSE_TIME_MAX, problem.about("access"));
        }
    }

    /// Checks the owner marker, or writes it into a new store, and remembers the store.
    async fn claim(&self) -> Result<(), TierError> {
        let location = self.tier.location();
        let (disk, path) = (Arc::clone(&self.disk), self.metadata_dir.clone());
        let read = move || OwnFile::TierStore.read(&*disk, &path);
        let used = self.tier.blocking().run(read).await?;
        let is_known = matches!(&used, Ok(Some(used)) if used == location.as_bytes());
        // A damaged file may have named this store.
        let is_new = used.is_ok() && !is_known && !has_manifests(&self.image.load());
        self.tier
            .check_marker(is_new || self.is_claim_forced)
            .await?;
        if !is_known {
            let (disk, path) = (Arc::clone(&self.disk), self.metadata_dir.clone());
            let write = move || OwnFile::TierStore.write(&*disk, &path, location.as_bytes());
            if let Err(error) = self.tier.blocking().run(write).await? {
                log::warn!("cannot record which object store this node uses: {error}");
            }
        }
        Ok(())
    }
}

/// Reports the result of a request. The guard notices a failed store before any client needs it.
fn report(alarm: &mut Alarm, error: Option<&TierError>) {
    match error {
        None | Some(TierError::CheckingWriters | TierError::Stopped) => alarm.clear(),
        Some(error) => {
            let message = format!("the object store cannot be used: {error}");
            let advice =
                "correct what the error names; new credentials in the configuration need a restart";
            let problem = Problem::new(Severity::Warning, Kind::ObjectStore, message, advice);
            alarm.raise_after(FAILURE_TIME_MAX, problem.about("access"));
        }
    }
}

fn has_manifests(image: &Image) -> bool {
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    partitions.any(|it| it.remote().is_some_and(|remote| remote.manifest.is_some()))
}
