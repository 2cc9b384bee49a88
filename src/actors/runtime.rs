//! Infrastructure shared by all actors: disk threads, timers, the clock, reply channels and panic
//! detection.

pub mod alarm;
pub mod allocator;
pub mod byte_throttle;
pub mod cancellable;
pub mod clock;
pub mod compute_threads;
pub mod connection;
pub(crate) mod deadline_timer;
pub mod disk_threads;
pub mod gather;
pub mod majority_time;
pub mod panic_watch;
pub mod placement;
pub mod probe;
pub mod unfinished;
