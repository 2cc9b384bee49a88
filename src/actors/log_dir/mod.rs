//! The log directories of a running broker.
//!
//! [`LogDir`] is one that was taken into use, shared by all who have to do with it: what it lies on
//! (`device`), which logs are in it (`open_logs`, `checkpoints`), and what the last broker left
//! (`startup`). [`LogDirActor`] (`rounds`) has its timers. `assignment` knows which partition is in
//! which directory, `reporter` tells the controller.

pub mod assignment;
mod checkpoints;
pub mod device;
pub mod open_logs;
pub mod opening;
pub(crate) mod opening_progress;
mod presence;
pub mod reporter;
mod rounds;
pub mod scrubber;
pub mod startup;
mod strays;
mod survey;
mod suspects;

use std::sync::Arc;

pub use checkpoints::write_checkpoints;
pub use rounds::{EndRounds, LastCheckpoint, LogDirActor, LogDirIntervals};

use self::device::{Device, DeviceParts};
use self::open_logs::OpenLogs;
use self::startup::{LastRun, Startup};

/// A log directory in use.
pub struct LogDir {
    /// What it lies on, and whether that works.
    pub device: Arc<Device>,
    /// The logs in it.
    pub logs: Arc<OpenLogs>,
    /// What the last broker left, and this one leaves.
    pub startup: Startup,
}

impl LogDir {
    /// A directory that was taken into use.
    pub fn new(parts: DeviceParts, last_run: LastRun) -> LogDir {
        let device = Arc::new(Device::new(parts));
        LogDir {
            logs: Arc::new(OpenLogs::new(Arc::clone(&device), &last_run.checkpoints)),
            startup: Startup::new(Arc::clone(&device), last_run),
            device,
        }
    }
}
