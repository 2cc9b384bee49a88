//! The open listeners of a broker, as its handle reports them.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The names and addresses of the open listeners, shared with the broker's handle.
#[derive(Debug, Clone, Default)]
pub(crate) struct ListenerAddresses(Arc<Mutex<Vec<(String, SocketAddr)>>>);

impl ListenerAddresses {
    /// Returns the listeners in the order in which they were opened.
    pub(crate) fn list(&self) -> Vec<(String, SocketAddr)> {
        self.lock().clone()
    }

    pub(crate) fn add(&self, name: &str, address: SocketAddr) {
        self.lock().push((name.to_owned(), address));
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(String, SocketAddr)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an unused listener name: `PLAINTEXT`, then `PLAINTEXT_2` and so on.
    pub(crate) fn new_name(&self) -> String {
        let taken = self.lock();
        (1..)
            .map(|number: u32| match number {
                1 => "PLAINTEXT".to_owned(),
                number => format!("PLAINTEXT_{number}"),
            })
            .find(|name| !taken.iter().any(|(other, _)| other == name))
            .unwrap_or_default()
    }
}
