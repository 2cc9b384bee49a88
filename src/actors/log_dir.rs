//! The log directories of a running broker.
//!
//! [`LogDir`] is one opened directory, shared by all its users. It consists of its storage
//! ([`Device`]), its logs (`open_logs`, `checkpoints`) and the state from the previous run
//! (`startup`). [`LogDirActor`] runs its periodic tasks. [`assignment::LogDirs`] maps partitions to
//! directories, and `reporter` sends that mapping to the controller.

pub mod assignment;
mod checkpoints;
pub mod copies;
pub(crate) mod loader;
pub mod log_end_reporter;
mod maintenance;
pub mod open_logs;
mod ownership_check;
mod recovery_progress;
pub mod reporter;
mod requested_scrub;
pub mod scrubber;
pub mod setup;
pub mod stalled;
pub mod startup;
pub mod stray_removal;
mod strays;
mod suspects;

/// The released path of the error that `StartError::Directory` contains.
#[doc(hidden)]
pub mod opening {
    pub use super::setup::DirectoryRefused;
}

use std::sync::Arc;

pub use checkpoints::write_checkpoints;
pub use maintenance::{LastCheckpoint, LogDirActor, LogDirIntervals, StopMaintenance};

use self::open_logs::OpenLogs;
use self::startup::{LastRun, Startup};
use crate::log::device::{Device, DeviceParts};

/// A log directory in use.
pub struct LogDir {
    /// The storage and its health.
    pub device: Arc<Device>,
    pub logs: Arc<OpenLogs>,
    /// The state that one run of the broker passes to the next.
    pub startup: Startup,
    requested_scrub: requested_scrub::RequestedScrub,
}

impl LogDir {
    pub fn new(parts: DeviceParts, last_run: LastRun) -> LogDir {
        let device = Arc::new(Device::new(parts));
        let logs = OpenLogs::new(Arc::clone(&device), last_run.replicas.clone());
        LogDir {
            logs: Arc::new(logs),
            startup: Startup::new(Arc::clone(&device), last_run),
            requested_scrub: Default::default(),
            device,
        }
    }
}
