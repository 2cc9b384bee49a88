//! Detects actor panics. Every actor that owns state holds a [`PanicWatch`].
//!
//! actix does not restart an actor after a panic: its mailbox closes and pending reply slots are
//! dropped. The watch logs the panic and runs a callback, which counts it in a metric and, for the
//! controller, quorum and metadata actors, shuts the broker down.

use std::sync::Arc;

/// A callback that receives the name of the actor that panicked.
pub type OnPanic = Arc<dyn Fn(&str) + Send + Sync>;

/// A field of an actor that reports when it is dropped during a panic.
pub struct PanicWatch {
    name: String,
    on_panic: OnPanic,
}

impl PanicWatch {
    /// Creates a watch for the actor `name`.
    pub fn new(name: impl Into<String>, on_panic: OnPanic) -> PanicWatch {
        PanicWatch {
            name: name.into(),
            on_panic,
        }
    }
    /// Reports a panic of the actor, or of a job that it ran on another thread.
    pub fn report(&self) {
        log::error!(
            "actor {} stopped after a panic; see the panic message above",
            self.name
        );
        (self.on_panic)(&self.name);
    }
}

impl Drop for PanicWatch {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.report();
        }
    }
}
