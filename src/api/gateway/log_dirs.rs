//! How handlers ask for the log directories of this broker, and for moves between them.

use std::sync::Arc;

use actix::prelude::*;

use milena_actors::log_dir::LogDir;
use milena_actors::log_dir::assignment::LogDirs;
use milena_actors::moving::{MoveReplicas, Mover, NotMoved, RequestedDirectory};
use milena_net::LocalBoxFuture;

/// A replica in a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirReplica {
    /// Its topic.
    pub topic: Arc<str>,
    /// Its partition.
    pub partition: i32,
    /// The bytes of its segments.
    pub size_bytes: i64,
    /// How far its end lies behind the high watermark.
    pub offset_lag: i64,
    /// Whether it is being moved here from another directory.
    pub is_future: bool,
}

/// A log directory with everything in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogDirReport {
    /// Its path.
    pub path: String,
    /// Whether it has failed; then nothing else is known of it.
    pub is_offline: bool,
    /// The size of its file system, -1 when unknown.
    pub total_bytes: i64,
    /// What is free of it, -1 when unknown.
    pub usable_bytes: i64,
    /// Whether it takes no new replicas (KIP-1066).
    pub is_cordoned: bool,
    /// The replicas in it.
    pub replicas: Vec<LogDirReplica>,
}

/// Asks for the state of this broker's log directories.
pub trait AskLogDirs {
    /// Every directory with its replicas.
    fn log_dirs(&self) -> LocalBoxFuture<'_, Vec<LogDirReport>>;

    /// Puts replicas into other directories; answers when the moves have begun, in the order of
    /// the requests.
    fn move_replicas(
        &self,
        requested: Vec<RequestedDirectory>,
    ) -> LocalBoxFuture<'_, Vec<Result<(), NotMoved>>>;
}

/// This broker's log directories.
pub struct Directories {
    /// All of them.
    pub dirs: Arc<LogDirs>,
    /// Moves replicas between them.
    pub mover: Addr<Mover>,
}

fn bytes(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

/// A directory of which nothing is known but that it has failed.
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
    let present = dir
        .logs
        .list()
        .into_iter()
        .map(|(name, log)| LogDirReplica {
            topic: name.topic,
            partition: name.partition,
            size_bytes: bytes(log.reader.size()),
            offset_lag: (log.gauges.high_watermark() - log.reader.log_end_offset()).max(0),
            is_future: false,
        });
    let mut replicas: Vec<LogDirReplica> = present.collect();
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

impl AskLogDirs for Directories {
    fn log_dirs(&self) -> LocalBoxFuture<'_, Vec<LogDirReport>> {
        Box::pin(async move {
            // All are asked before the first is waited for.
            let asking = self.dirs.all().iter().map(|dir| {
                let (dirs, dir) = (Arc::clone(&self.dirs), Arc::clone(dir));
                actix_rt::spawn(async move { report(&dirs, &dir).await })
            });
            let asking: Vec<_> = asking.collect();
            let mut reports = Vec::new();
            for asked in asking {
                // One that panicked is told where it happened.
                reports.extend(asked.await);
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
