//! Verifies that a connection has reached the node that it is meant for.
//!
//! A stale name can resolve to another node of the cluster, or to a node of another cluster. The
//! connector closes such a connection and, after its backoff, resolves the name again.

use milena_wire::model::{BrokerId, ClusterId};

/// How a [`Connector`](super::Connector) recognizes a connection to the wrong node.
#[derive(Debug, Clone)]
pub enum PeerCheck {
    /// The ApiVersions request that opens the connection names the expected broker, and any other
    /// broker rejects it (KIP-1242). No further request reaches the wrong broker.
    Broker {
        /// The expected cluster.
        cluster_id: ClusterId,
        /// The expected `node.id`.
        node_id: BrokerId,
    },
    /// Every request names its recipient. The function returns whether a response, given from
    /// behind its correlation id, is the rejection by another node.
    Responses(fn(&[u8]) -> bool),
}

impl PeerCheck {
    /// Expects this broker of this cluster.
    pub fn broker(cluster_id: &str, node_id: BrokerId) -> PeerCheck {
        PeerCheck::Broker {
            cluster_id: cluster_id.to_owned(),
            node_id,
        }
    }

    /// The identity to send in ApiVersions, if any.
    pub(super) fn identity(&self) -> Option<(&str, BrokerId)> {
        match self {
            PeerCheck::Broker {
                cluster_id,
                node_id,
            } => Some((cluster_id, *node_id)),
            PeerCheck::Responses(_) => None,
        }
    }

    /// Whether a response frame shows that the connection has reached the wrong node.
    pub(super) fn is_from_wrong_node(&self, frame: &[u8]) -> bool {
        match self {
            PeerCheck::Broker { .. } => false,
            PeerCheck::Responses(is_rejection) => {
                frame.get(size_of::<i32>()..).is_some_and(is_rejection)
            }
        }
    }
}
