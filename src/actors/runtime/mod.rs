//! What every actor stands on: threads, timers, the clock, and who notices a panic.

pub mod alarm;
pub mod clock;
pub mod connection;
pub mod disk_threads;
pub mod gather;
pub mod panic_watch;
pub mod placement;
pub mod probe;
pub mod unfinished;
