//! Who leads a partition that a client asked for here in vain, and where that broker is reached
//! (KIP-951), so that the client needs not ask for metadata.

use std::collections::BTreeSet;

use super::data_path::{current_leader, find_topic};
use super::gateway::Gateway;
use milena_metadata::Image;
use milena_wire::model::ErrorCode;
use milena_wire::protocol::{CurrentLeader, NodeEndpoint, TopicKey};

/// The leader to go to, when this broker refused because it is not the one the client believes in.
pub(super) fn new_leader(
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

/// The endpoints of leaders, each once, on the listener the request came in on.
pub(super) fn endpoints(
    gateway: &Gateway,
    listener: &str,
    leaders: impl IntoIterator<Item = CurrentLeader>,
) -> Vec<NodeEndpoint> {
    let ids: BTreeSet<_> = leaders.into_iter().map(|leader| leader.leader_id).collect();
    if ids.is_empty() {
        return Vec::new();
    }
    let image = gateway.image.load();
    let reachable = ids.into_iter().filter_map(|id| {
        let broker = image.brokers.get(&id)?;
        let endpoint = broker.endpoint(listener)?;
        Some(NodeEndpoint {
            node_id: id,
            host: endpoint.host.clone(),
            port: i32::from(endpoint.port),
            rack: broker.rack.clone(),
        })
    });
    reachable.collect()
}
