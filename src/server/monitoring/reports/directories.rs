//! Collects the state and the free space of a node's directories, for its status.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use crate::monitoring::BrokerView;
use crate::monitoring::disk_trend::{DiskTrends, TopicSizes};
use milena_actors::log_dir::LogDir;
use milena_metadata::health::{DirectoryState, DirectoryStatus};
use milena_storage::StorageError;
use milena_storage::log_dir::truncated;
use milena_wire::model::Moment;

/// The timeout for the free space of all directories.
const SPACE_TIMEOUT: Duration = Duration::from_millis(300);
/// A disk with less free space counts as full even if no write has been attempted.
const FREE_BYTES_MIN: u64 = 64 << 10;

impl BrokerView {
    pub(in crate::monitoring) async fn directories(&self) -> Vec<DirectoryStatus> {
        let without_space = |path: &std::path::Path, state| DirectoryStatus {
            path: path.display().to_string(),
            state,
            ..DirectoryStatus::default()
        };
        let stalled = self.stalled.all();
        let mut directories: Vec<DirectoryStatus> = stalled
            .iter()
            .map(|path| without_space(path, DirectoryState::Stalled))
            .collect();
        let deadline = Instant::now() + SPACE_TIMEOUT;
        for dir in self.log_dirs.all() {
            let path = dir.device.path();
            if dir.device.is_offline() {
                directories.push(without_space(path, DirectoryState::Failed));
            } else if !stalled.contains(path) {
                directories.push(self.online_directory(dir, deadline).await);
            }
        }
        let unusable = self.log_dirs.unusable().iter();
        directories.extend(unusable.map(|path| without_space(path, DirectoryState::Failed)));
        self.last_directories().clone_from(&directories);
        directories
    }

    async fn online_directory(&self, dir: &Arc<LogDir>, deadline: Instant) -> DirectoryStatus {
        let measured = Arc::clone(dir);
        let trends = Arc::clone(&self.disk_trends);
        let now = self.clock.now();
        let space = dir.device.run(move || measure(&measured, &trends, now));
        let device = Arc::clone(&dir.device);
        let truncated = dir
            .device
            .run(move || truncated::list(device.disk().as_ref(), device.path()));
        let (space, truncated) =
            tokio::join!(timeout_at(deadline, space), timeout_at(deadline, truncated));
        let space = space.ok().and_then(Result::ok);
        let truncated = truncated.ok().and_then(Result::ok);
        let path = dir.device.path().display().to_string();
        let last = self
            .last_directories()
            .iter()
            .find(|it| it.path == path)
            .cloned()
            .unwrap_or_default();
        let status = space.unwrap_or_else(|| last.clone());
        let is_full = dir.device.rejects_writes(self.clock.now())
            || status.total_bytes > 0 && status.free_bytes < FREE_BYTES_MIN;
        DirectoryStatus {
            id: Some(dir.device.id().to_string()),
            path,
            state: if is_full {
                DirectoryState::Full
            } else {
                DirectoryState::Online
            },
            committed_truncations: truncated.map_or(last.committed_truncations, |all| {
                all.iter().filter(|it| it.is_committed).count()
            }),
            ..status
        }
    }

    fn last_directories(&self) -> MutexGuard<'_, Vec<DirectoryStatus>> {
        self.directories
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns a status with only the space and its forecast. Blocks.
fn measure(
    dir: &LogDir,
    trends: &DiskTrends,
    now: Moment,
) -> Result<DirectoryStatus, StorageError> {
    let level = dir.device.space().measure()?;
    let sizes = || {
        let mut sizes = TopicSizes::new();
        for (name, log) in dir.logs.list() {
            *sizes.entry(name.topic).or_default() += log.reader.size();
        }
        sizes
    };
    let is_full = dir.device.rejects_writes(now);
    let left = if is_full {
        0
    } else {
        level.bytes.free.saturating_sub(level.floor)
    };
    let mut trends = trends.lock().unwrap_or_else(PoisonError::into_inner);
    let trend = trends.entry(dir.device.id()).or_default();
    // Logs that are still being opened would look like growth.
    let forecast = dir
        .startup
        .has_ended()
        .then(|| trend.observe(now, left, level.bytes.total, &sizes));
    Ok(DirectoryStatus {
        total_bytes: level.bytes.total,
        free_bytes: level.bytes.free,
        free_bytes_min: level.floor,
        forecast: forecast.unwrap_or_default(),
        ..DirectoryStatus::default()
    })
}
