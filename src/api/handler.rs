//! The signature of a request handler, and the helpers that handlers of all kinds share.

use std::collections::HashSet;
use std::hash::Hash;
use std::rc::Rc;
use std::time::Duration;

use super::gateway::Gateway;
use super::request_context::RequestContext;
use milena_net::{LocalBoxFuture, Reply};
use milena_wire::model::truncate_utf8;
use milena_wire::protocol::messages::{Answer, Message, StrBytes};
use milena_wire::protocol::{
    ProtocolError, RequestHead, STRING_BYTES_MAX, api_key, decode_body, encode_response,
};

/// Decodes a request, handles it and encodes the response.
pub type Serve = fn(Rc<Gateway>, RequestContext, RequestHead) -> LocalBoxFuture<'static, Reply>;

/// One served request type.
pub struct Row {
    /// The API key.
    pub key: i16,
    /// The name in Kafka's protocol, such as `MetadataRequest`.
    pub name: &'static str,
    /// The lowest supported version.
    pub min: i16,
    /// The highest supported version.
    pub max: i16,
    pub serve: Serve,
}

/// The version of InitProducerId with two-phase commit (KIP-939), which Kafka 4.4 calls unstable.
const INIT_PRODUCER_ID_IN_TWO_PHASES: i16 = 6;

impl Row {
    /// The highest supported version, which for InitProducerId depends on two-phase commit.
    pub fn max_with(&self, has_two_phase_commit: bool) -> i16 {
        match self.key {
            api_key::INIT_PRODUCER_ID if has_two_phase_commit => INIT_PRODUCER_ID_IN_TWO_PHASES,
            _ => self.max,
        }
    }
}

/// Decodes the request body. The error closes the connection.
pub(crate) fn decode<R: Message>(head: RequestHead) -> Result<R, Reply> {
    decode_body(head.body, head.api_version).map_err(|error| refused(&error))
}

/// Encodes a response. If the version cannot represent it, which is a broker bug, the connection is
/// closed so that the client does not wait.
pub(crate) fn respond<A: Answer>(correlation_id: i32, version: i16, response: &A) -> Reply {
    match encode_response(correlation_id, version, response) {
        Ok(response) => Reply::Respond(response),
        Err(error) => refused(&error),
    }
}

pub(crate) fn refused(error: &ProtocolError) -> Reply {
    Reply::Close(error.to_string())
}

/// Converts stored text to a string of a response. Earlier releases stored strings that are longer
/// than clients can read. Those are shortened, and end in an ellipsis.
pub(crate) fn stored_text(text: &str) -> StrBytes {
    const ELLIPSIS: &str = "…";
    if text.len() <= STRING_BYTES_MAX {
        return text.into();
    }
    let start = truncate_utf8(text, STRING_BYTES_MAX - ELLIPSIS.len());
    format!("{start}{ELLIPSIS}").into()
}

/// How long a request without a timeout field waits for the controller: the default of Kafka's
/// `request.timeout.ms`.
pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Converts a request's timeout field. A negative value counts as zero.
pub(crate) fn timeout(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}

/// Returns the items that occur more than once.
pub(crate) fn repeated<'a, T: Hash + Eq + Clone + 'a>(
    items: impl Iterator<Item = &'a T>,
) -> HashSet<T> {
    let mut seen = HashSet::new();
    items.filter(|item| !seen.insert(*item)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_text_is_shortened_only_beyond_what_clients_can_read() {
        let longest = "a".repeat(STRING_BYTES_MAX);
        assert_eq!(stored_text(&longest).as_str(), longest);
        let shortened = stored_text(&"€".repeat(STRING_BYTES_MAX));
        assert!(shortened.len() <= STRING_BYTES_MAX && shortened.ends_with("€…"));
    }
}
