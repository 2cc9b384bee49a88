//! Leader hints for Produce and Fetch responses (KIP-951). They let a client switch to the new
//! leader without a Metadata request.

use std::collections::BTreeSet;

use crate::data_path::{current_leader, find_topic};
use crate::gateway::Gateway;
use milena_metadata::Image;
use milena_wire::CollectTree as _;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::{CurrentLeader, NodeEndpoint, TopicKey};

/// Returns the current leader if the error means that the client's leader information is stale.
pub(crate) fn new_leader(
    image: &Image,
    topic: &TopicKey,
    partition: i32,
    error: ErrorCode,
) -> Option<CurrentLeader> {
    if !matches!(
        error,
        ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch
    ) {
        return None;
    }
    let topic = find_topic(image, topic).ok()?;
    topic.partition(partition).map(current_leader)
}

/// Returns the endpoints of the distinct leaders on the request's listener.
pub(crate) fn endpoints(
    gateway: &Gateway,
    listener: &str,
    leaders: impl IntoIterator<Item = CurrentLeader>,
) -> Vec<NodeEndpoint> {
    let ids: BTreeSet<_> = leaders
        .into_iter()
        .map(|leader| leader.leader_id)
        .collect_tree();
    if ids.is_empty() {
        return Vec::new();
    }
    let image = gateway.image.load();
    ids.into_iter()
        .filter_map(|id| {
            let broker = image.brokers.get(&id)?;
            let endpoint = broker.endpoint(listener)?;
            Some(NodeEndpoint {
                node_id: id,
                host: endpoint.host.clone(),
                port: i32::from(endpoint.port),
                rack: broker.rack.clone(),
            })
        })
        .collect()
}
