//! Tracks which controllers reject this node, and decides whether that must end its start.
//!
//! A stale name can lead to any node of any cluster. So a response from the wrong node is never
//! fatal, and one from another cluster only after it has persisted for a timeout.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::node_messages::Purpose;
use crate::node_request::{Refused, read_node_response};
use milena_config::Address;
use milena_wire::model::ErrorCode;

/// Marks the rejection of a request that was meant for another node. It shares its error code with
/// a fatal rejection, so these words are part of the protocol between releases and must not change.
pub(super) const WRONG_NODE: &str = "answers at the address of node";

/// How long an earlier incarnation of this node may appear to be alive.
const EARLIER_INCARNATION: Duration = Duration::from_secs(3);

/// Whether a rejection means that the request reached a node other than its recipient.
pub(super) fn is_wrong_node(refused: &Refused) -> bool {
    refused.code == ErrorCode::InconsistentVoterSet && refused.reason.contains(WRONG_NODE)
}

/// Whether a response shows that its connection leads to the wrong node or the wrong cluster.
pub(super) fn is_from_wrong_node(body: &[u8]) -> bool {
    let is_success = body.starts_with(&ErrorCode::None.code().to_be_bytes());
    !is_success
        && read_node_response(Bytes::copy_from_slice(body)).is_err_and(|refused| {
            refused.code == ErrorCode::InconsistentClusterId || is_wrong_node(&refused)
        })
}

/// Why a request to another node failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum PeerError {
    /// The request was not sent, or was rejected without effect.
    #[error("{0}")]
    NotSent(String),
    /// The peer cannot decode the request, as an older release cannot decode a new kind.
    #[error("{0}")]
    Unsupported(String),
    /// The request may have taken effect.
    #[error("{0}")]
    Unknown(String),
    /// A node of another cluster rejected the request, perhaps only because a name is stale.
    #[error("{0}")]
    OtherCluster(String),
    /// The peer definitely rejects this node, because of its cluster, id or role.
    #[error("{0}")]
    Refused(String),
}

struct Rejection {
    refused: Refused,
    since: Instant,
    /// When it was last repeated.
    last_seen: Instant,
    is_logged: bool,
    /// Whether a stale name cannot explain it.
    is_definite: bool,
}

/// The current rejections by address and purpose. A controller may accept one kind of request and
/// reject another.
#[derive(Default)]
pub(super) struct Rejections {
    stale_name_timeout: Duration,
    current: BTreeMap<(String, Purpose), Rejection>,
}

impl Rejections {
    pub(super) fn new(stale_name_timeout: Duration) -> Rejections {
        Rejections {
            stale_name_timeout,
            current: BTreeMap::new(),
        }
    }

    /// Records a response, logs a rejection that is new, and classifies it for the caller.
    pub(super) fn record(
        &mut self,
        address: &Address,
        purpose: Purpose,
        response: Result<Bytes, Refused>,
    ) -> Result<Bytes, PeerError> {
        let key = (address.to_string(), purpose);
        let refused = match response {
            Ok(body) => {
                self.current.remove(&key);
                return Ok(body);
            }
            Err(refused) => refused,
        };
        let known = self.current.get(&key);
        let since = known
            .filter(|known| known.refused == refused)
            .map(|known| known.since);
        let has_persisted = since.is_some_and(|since| since.elapsed() >= self.stale_name_timeout);
        let reason = refused.reason.clone();
        let error = match refused.code {
            ErrorCode::InconsistentVoterSet if is_wrong_node(&refused) => {
                PeerError::NotSent(reason)
            }
            ErrorCode::InconsistentClusterId if !has_persisted => PeerError::OtherCluster(reason),
            ErrorCode::InconsistentClusterId
            | ErrorCode::InconsistentVoterSet
            | ErrorCode::DuplicateBrokerRegistration => PeerError::Refused(reason),
            ErrorCode::InvalidRequest => return Err(PeerError::Unsupported(reason)),
            _ => return Err(PeerError::NotSent(reason)),
        };
        // A last request of this node's previous process can cause one rejection of its id.
        let is_due = since.is_some() || refused.code != ErrorCode::DuplicateBrokerRegistration;
        if is_due && !known.is_some_and(|known| since.is_some() && known.is_logged) {
            log::warn!("{address} refuses this node: {}", refused.reason);
        }
        let rejection = Rejection {
            refused,
            since: since.unwrap_or_else(Instant::now),
            last_seen: Instant::now(),
            is_logged: is_due,
            is_definite: matches!(error, PeerError::Refused(_)),
        };
        self.current.insert(key, rejection);
        Err(error)
    }

    /// The reason to give up starting: a controller keeps reporting another node with this
    /// `node.id`, or a majority of the `contacts` definitely rejects this node.
    pub(super) fn fatal_reason(&self, contacts: usize) -> Option<String> {
        let definite = || self.current.iter().filter(|(_, one)| one.is_definite);
        let (in_use, foreign): (Vec<_>, Vec<_>) = definite()
            .map(|(_, one)| one)
            .partition(|one| one.refused.code == ErrorCode::DuplicateBrokerRegistration);
        let mut addresses: Vec<&String> = definite().map(|((address, _), _)| address).collect();
        addresses.dedup();
        let is_majority = addresses.len() > contacts / 2;
        in_use
            .into_iter()
            .find(|one| one.last_seen - one.since >= EARLIER_INCARNATION)
            .or_else(|| foreign.first().copied().filter(|_| is_majority))
            .map(|one| one.refused.reason.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_duplicate_id_is_fatal_only_if_the_rejection_is_repeated_later() {
        let mut rejections = Rejections::default();
        let address = Address::read("controller-1:9093").unwrap();
        let reject = |rejections: &mut Rejections| {
            let refused = Refused {
                code: ErrorCode::DuplicateBrokerRegistration,
                reason: "in use".to_owned(),
            };
            rejections
                .record(&address, Purpose::Votes, Err(refused))
                .unwrap_err();
        };
        reject(&mut rejections);
        // The controller may have become unreachable right after it saw the previous incarnation.
        tokio::time::sleep(2 * EARLIER_INCARNATION).await;
        assert_eq!(rejections.fatal_reason(3), None);
        reject(&mut rejections);
        assert_eq!(rejections.fatal_reason(3).as_deref(), Some("in use"));
    }
}
