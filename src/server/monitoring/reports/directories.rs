//! Collects the state and the free space of a node's directories, for its status.

use std::sync::{Arc, PoisonError};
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
        directories
    }

    /// On a slow disk, the measurement ends after the deadline, and the next status has its result.
    async fn online_directory(&self, dir: &Arc<LogDir>, deadline: Instant) -> DirectoryStatus {
        let path = dir.device.path().display().to_string();
        let measured = Arc::clone(dir);
        let trends = Arc::clone(&self.disk_trends);
        let known = Arc::clone(&self.directories);
        let key = path.clone();
        let now = self.clock.now();
        let update = move || {
            let space = measure(&measured, &trends, now);
            let device = &measured.device;
            let truncated = truncated::list(device.disk().as_ref(), device.path());
            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            let status = known.entry(key).or_default();
            let committed_truncations = truncated
                .as_ref()
                .map_or(status.committed_truncations, |all| {
                    all.iter().filter(|it| it.is_committed).count()
                });
            *status = DirectoryStatus {
                committed_truncations,
                ..space.as_ref().unwrap_or(status).clone()
            };
            space.and(truncated).map(drop)
        };
        // Without a result, the last one applies.
        let _ = timeout_at(deadline, dir.device.run(update)).await;
        let known = self
            .directories
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let status = known.get(&path).cloned().unwrap_or_default();
        drop(known);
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
            ..status
        }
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
        scarce_inodes: level.scarce_inodes(),
        forecast: forecast.unwrap_or_default(),
        ..DirectoryStatus::default()
    })
}
