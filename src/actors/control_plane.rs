//! The two messages between this crate's actors and `milena-quorum`: a request to the controller,
//! and a change of the metadata.

use std::sync::Arc;

use actix::prelude::*;

use crate::runtime::unfinished::{Finished, Unfinished, unfinished};
pub use milena_metadata::controller::ControllerUnavailable;
use milena_metadata::controller::{Reply, Request};
use milena_metadata::{Delta, Image};

/// A request from a caller on this node. The caller applies its own timeout; dropping the future
/// does not cancel the request.
#[derive(Debug, Message)]
#[rtype(result = "Result<Reply, ControllerUnavailable>")]
pub struct ControllerRequest(pub Request);

/// A change of the metadata. A listener applies it in its handler, and holds `unfinished` during
/// any work that continues afterwards.
#[derive(Debug, Clone, Message)]
#[rtype(result = "()")]
pub struct MetadataChanged {
    pub image: Arc<Image>,
    pub delta: Arc<Delta>,
    /// Delays the publication of the image while a clone of it is alive.
    pub unfinished: Unfinished,
    /// Dropped with the message, which signals that it was handled.
    _unhandled: Unfinished,
}

impl MetadataChanged {
    /// Returns the message, and a signal that fires when all of its clones have been handled.
    pub fn new(
        image: Arc<Image>,
        delta: Arc<Delta>,
        unfinished: Unfinished,
    ) -> (MetadataChanged, Finished) {
        let (unhandled, handled) = self::unfinished();
        let changed = MetadataChanged {
            image,
            delta,
            unfinished,
            _unhandled: unhandled,
        };
        (changed, handled)
    }
}
