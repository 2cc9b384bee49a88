//! Limits the concurrency of an expensive HTTP route, and lets further requests wait.
//!
//! Invariant: the requests in all queues together cannot take every connection of the port, so a
//! probe always gets one.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use milena_net::http::{Response, StatusCode, header, text};

/// How long a request waits for its turn.
const WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// The permission to run. Dropping it admits the next request.
pub(super) struct Turn {
    _place: OwnedSemaphorePermit,
    _running: OwnedSemaphorePermit,
}

/// The queue of one kind of request.
pub(super) struct RequestQueue {
    /// The name of the requests, for the response.
    name: &'static str,
    places: Arc<Semaphore>,
    running: Arc<Semaphore>,
}

impl RequestQueue {
    /// `places` limits the running and the waiting requests together.
    pub(super) fn new(name: &'static str, running_max: usize, places: usize) -> RequestQueue {
        RequestQueue {
            name,
            places: Arc::new(Semaphore::new(places)),
            running: Arc::new(Semaphore::new(running_max)),
        }
    }

    /// Waits for a turn. Returns `None` if the queue is full, or after the timeout.
    pub(super) async fn turn(&self) -> Option<Turn> {
        let place = Arc::clone(&self.places).try_acquire_owned().ok()?;
        let running = Arc::clone(&self.running).acquire_owned();
        Some(Turn {
            _place: place,
            _running: tokio::time::timeout(WAIT_TIMEOUT, running)
                .await
                .ok()?
                .ok()?,
        })
    }

    /// Returns the response to a request that got no turn.
    pub(super) fn busy(&self) -> Response {
        let message = format!("too many {} are in progress; retry later\n", self.name);
        let mut response = text(StatusCode::SERVICE_UNAVAILABLE, message);
        response.headers_mut().insert(header::RETRY_AFTER, 1.into());
        response
    }
}
