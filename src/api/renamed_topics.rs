//! Keeps clients of a deleted topic from changing it after it was restored under another name.
//!
//! The topic keeps its id, and a client can still have that id for the old name. Invariant: a renamed
//! topic accepts only those records and offset commits that name it. While one exists, new
//! connections are therefore offered only the versions of these requests that have names.

use std::cell::Cell;

use milena_metadata::Image;
use milena_net::Reply;
use milena_wire::model::{ErrorCode, TopicId};
use milena_wire::protocol::api_key;

const REASON: &str =
    "a topic was restored under another name, so the client must reconnect and name it";

/// What one connection knows of the versions with topic ids.
#[derive(Debug, Clone, Default)]
pub(crate) struct VersionOffer {
    has_ids: Cell<bool>,
    /// Whether the client must reconnect to learn the lower versions.
    is_outdated: Cell<bool>,
}

impl VersionOffer {
    /// Returns the highest version of a request for ApiVersions.
    pub(crate) fn limit(&self, image: &Image, key: i16, supported: i16) -> i16 {
        self.has_ids.set(image.deleted.renamed().is_empty());
        match key {
            _ if self.has_ids.get() => supported,
            api_key::PRODUCE => 12,
            api_key::OFFSET_COMMIT => 9,
            api_key::TXN_OFFSET_COMMIT => 5,
            _ => supported,
        }
    }

    /// Checks whether a write may address a topic by its id.
    pub(crate) fn admit(&self, image: &Image, id: &TopicId) -> Result<(), ErrorCode> {
        if !image.deleted.renamed().contains(id) {
            return Ok(());
        }
        self.is_outdated.set(self.has_ids.get());
        Err(ErrorCode::UnknownTopicId)
    }

    /// Closes the connection after a response, if its client must reconnect.
    pub(crate) fn conclude(&self, reply: Reply) -> Reply {
        match reply {
            Reply::Respond(response) | Reply::RespondAndPause(response, _)
                if self.is_outdated.get() =>
            {
                Reply::RespondAndClose(response, REASON.to_owned())
            }
            reply => reply,
        }
    }

    /// Returns the reply to a Produce request with these topic ids, if its client must reconnect. None of
    /// its batches may then be written, so that a retry is safe.
    pub(crate) fn refuse_produce<'a>(
        &self,
        image: &Image,
        mut ids: impl Iterator<Item = &'a TopicId>,
    ) -> Option<Reply> {
        let is_refused = self.has_ids.get() && ids.any(|id| self.admit(image, id).is_err());
        is_refused.then(|| Reply::Close(REASON.to_owned()))
    }
}
