//! The handlers' interface to this broker's log directories.

use std::sync::Arc;

use actix::prelude::*;

use milena_actors::log_dir::LogDir;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::mover::{MoveReplicas, Mover, NotMoved, RequestedDirectory};
use milena_net::LocalBoxFuture;

/// A replica in a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirReplica {
    pub topic: Arc<str>,
    pub partition: i32,
    /// The total size of its segments.
    pub size_bytes: i64,
    /// How far its log end offset is behind the high watermark or, for a future replica, behind the
    /// current log.
    pub offset_lag: i64,
    /// Whether it is being moved here from another directory.
    pub is_future: bool,
}

/// The state of a log directory and its replicas.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirReport {
    pub path: String,
    /// Whether it has failed. The fields below then have placeholder values.
    pub is_offline: bool,
    /// The size of its file system, -1 when unknown.
    pub total_bytes: i64,
    /// The free space of its file system, -1 when unknown.
    pub usable_bytes: i64,
    /// Whether it takes no new replicas (KIP-1066).
    pub is_cordoned: bool,
    pub replicas: Vec<LogDirReplica>,
}

/// Describes this broker's log directories and moves replicas between them.
pub trait LogDirClient {
    /// Returns every directory with its replicas.
    fn log_dirs(&self) -> LocalBoxFuture<'_, Vec<LogDirReport>>;

    /// Starts moving replicas to other directories. Returns one result per request, in order, once
    /// the moves have started.
    fn move_replicas(
        &self,
        requested: Vec<RequestedDirectory>,
    ) -> LocalBoxFuture<'_, Vec<Result<(), NotMoved>>>;
}

/// This broker's log directories.
pub struct Directories {
    pub dirs: Arc<LogDirs>,
    /// Moves replicas between them.
    pub mover: Addr<Mover>,
}

fn bytes(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// Returns the report of a failed directory.
fn offline(path: String) -> LogDirReport {
    LogDirReport {
        path,
        is_offline: true,
        total_bytes: -1,
        usable_bytes: -1,
        is_cordoned: false,
        replicas: Vec::new(),
    }
}

async fn report(dirs: &LogDirs, dir: &Arc<LogDir>) -> LogDirReport {
    let path = dir.device.path().display().to_string();
    if dir.device.is_offline() {
        return offline(path);
    }
    let space = {
        let dir = Arc::clone(dir);
        let threads = dir.device.threads().clone();
        threads
            .run(move || dir.device.disk().space(dir.device.path()))
            .await
    };
    let (total_bytes, usable_bytes) = match space {
        Ok(Ok(space)) => (bytes(space.total), bytes(space.free)),
        _ => (-1, -1),
    };
    let mut replicas: Vec<LogDirReplica> = dir
        .logs
        .list()
        .into_iter()
        .map(|(name, log)| LogDirReplica {
            topic: name.topic,
            partition: name.partition,
            size_bytes: bytes(log.reader.size()),
            offset_lag: (log.gauges.high_watermark() - log.reader.log_end_offset()).max(0),
            is_future: false,
        })
        .collect();
    for (name, copy) in dir.logs.list_future() {
        let Some((_, log)) = dirs.open_log(&name) else {
            continue;
        };
        replicas.push(LogDirReplica {
            topic: name.topic,
            partition: name.partition,
            size_bytes: bytes(copy.size()),
            offset_lag: log.reader.log_end_offset() - copy.log_end_offset(),
            is_future: true,
        });
    }
    LogDirReport {
        path,
        is_offline: false,
        total_bytes,
        usable_bytes,
        is_cordoned: dir.device.is_cordoned(),
        replicas,
    }
}

impl LogDirClient for Directories {
    fn log_dirs(&self) -> LocalBoxFuture<'_, Vec<LogDirReport>> {
        Box::pin(async move {
            // Start all reports before awaiting the first.
            let tasks: Vec<_> = self
                .dirs
                .all()
                .iter()
                .map(|dir| {
                    let dirs = Arc::clone(&self.dirs);
                    let dir = Arc::clone(dir);
                    milena_net::spawn(async move { report(&dirs, &dir).await })
                })
                .collect();
            let mut reports = Vec::new();
            for task in tasks {
                // A task that panicked is skipped. Its panic has already been reported.
                reports.extend(task.await);
            }
            let unusable = self.dirs.unusable().iter();
            reports.extend(unusable.map(|path| offline(path.display().to_string())));
            reports
        })
    }

    fn move_replicas(
        &self,
        requested: Vec<RequestedDirectory>,
    ) -> LocalBoxFuture<'_, Vec<Result<(), NotMoved>>> {
        Box::pin(async move {
            let count = requested.len();
            let begun = self.mover.send(MoveReplicas(requested)).await;
            begun.unwrap_or_else(|_| vec![Err(NotMoved::DirectoryOffline); count])
        })
    }
}
