//! The client's metadata cache: brokers, topics and partition leaders.
//!
//! Updated from Metadata responses and from the leader hints in other responses (KIP-951). A leader
//! is never replaced by one with a lower leader epoch (KIP-320).

use std::collections::BTreeMap;

use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, TopicId};
use milena_wire::protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use milena_wire::protocol::messages::{DescribeClusterResponse, MetadataResponse, model_uuid};

/// The cluster metadata that one client has cached.
#[derive(Debug, Default, Clone)]
pub(crate) struct ClusterView {
    /// `None` if the cluster does not report an id.
    pub(crate) cluster_id: Option<String>,
    /// A broker that accepts admin requests.
    pub(crate) controller: Option<BrokerId>,
    /// The live brokers.
    pub(crate) brokers: BTreeMap<BrokerId, Node>,
    /// The topics that the client has requested, by name.
    pub(crate) topics: BTreeMap<String, TopicView>,
}

/// The advertised address and rack of a broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) rack: Option<String>,
}

/// The cached metadata of a topic.
#[derive(Debug, Default, Clone)]
pub(crate) struct TopicView {
    /// The topic-level error of the last Metadata response.
    pub(crate) error: ErrorCode,
    /// Zero if the broker does not support topic ids.
    pub(crate) id: TopicId,
    pub(crate) is_internal: bool,
    /// The partitions by index.
    pub(crate) partitions: BTreeMap<i32, PartitionView>,
}

/// The cached metadata of a partition.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct PartitionView {
    /// The reason why the partition has no leader, if it has none.
    pub(crate) error: ErrorCode,
    pub(crate) leader: Option<BrokerId>,
    /// [`LeaderEpoch::NONE`] if the broker does not report it.
    pub(crate) leader_epoch: LeaderEpoch,
    /// All replicas, the preferred leader first.
    pub(crate) replicas: Vec<BrokerId>,
    pub(crate) isr: Vec<BrokerId>,
    /// The offline replicas.
    pub(crate) offline: Vec<BrokerId>,
}

impl ClusterView {
    /// Applies a Metadata response. If it covers all topics (`is_complete`), topics that it omits
    /// are removed.
    pub(crate) fn update_metadata(&mut self, response: MetadataResponse, is_complete: bool) {
        self.cluster_id = response.cluster_id.map(|id| id.to_string());
        self.controller = broker(response.controller_id);
        let brokers = response.brokers.into_iter().filter_map(|found| {
            let node = Node {
                host: found.host.to_string(),
                port: u16::try_from(found.port).ok()?,
                rack: found.rack.map(|rack| rack.to_string()),
            };
            Some((BrokerId(found.node_id), node))
        });
        self.brokers = brokers.collect_tree();
        let mut before = if is_complete {
            std::mem::take(&mut self.topics)
        } else {
            BTreeMap::new()
        };
        for topic in response.topics {
            let Some(name) = topic.name.as_ref().map(ToString::to_string) else {
                continue;
            };
            let known = before.remove(&name).or_else(|| self.topics.remove(&name));
            if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                self.topics.insert(name, TopicView::new(topic, known));
            }
        }
    }

    /// Replaces the brokers with the controllers of a DescribeCluster response.
    pub(crate) fn update_controllers(&mut self, response: DescribeClusterResponse) {
        self.cluster_id = Some(response.cluster_id.to_string());
        self.controller = broker(response.controller_id);
        let controllers = response.brokers.into_iter().filter_map(|found| {
            let node = Node {
                host: found.host.to_string(),
                port: u16::try_from(found.port).ok()?,
                rack: None,
            };
            Some((BrokerId(found.broker_id), node))
        });
        self.brokers = controllers.collect_tree();
    }

    /// Records a broker's address, keeping its known rack.
    pub(crate) fn update_broker(&mut self, id: BrokerId, node: Node) {
        let rack = self.brokers.get(&id).and_then(|known| known.rack.clone());
        self.brokers.insert(id, Node { rack, ..node });
    }

    /// Returns the leader of a partition if it is known and is a live broker.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<(BrokerId, LeaderEpoch)> {
        let partition = self.topics.get(topic)?.partitions.get(&partition)?;
        let leader = partition.leader?;
        let is_alive = self.brokers.contains_key(&leader);
        is_alive.then_some((leader, partition.leader_epoch))
    }

    /// Clears a stale leader, so that the next request refreshes the metadata.
    pub(crate) fn forget_leader(&mut self, topic: &str, partition: i32) {
        if let Some(found) = self.partition(topic, partition) {
            found.leader = None;
        }
    }

    /// Applies a leader hint and, if given, the leader's address (KIP-951). Returns whether the
    /// hint was newer than the cached leader.
    pub(crate) fn apply_leader_hint(
        &mut self,
        topic: &str,
        partition: i32,
        (leader, epoch): (BrokerId, LeaderEpoch),
        node: Option<Node>,
    ) -> bool {
        if let Some(node) = node {
            self.brokers.insert(leader, node);
        }
        if leader == BrokerId::NONE || !self.brokers.contains_key(&leader) {
            return false;
        }
        let found = self.partition(topic, partition);
        let Some(found) = found.filter(|found| found.leader_epoch < epoch) else {
            return false;
        };
        found.leader = Some(leader);
        found.leader_epoch = epoch;
        found.error = ErrorCode::None;
        true
    }

    fn partition(&mut self, topic: &str, partition: i32) -> Option<&mut PartitionView> {
        self.topics.get_mut(topic)?.partitions.get_mut(&partition)
    }
}

impl TopicView {
    fn new(topic: MetadataResponseTopic, before: Option<TopicView>) -> TopicView {
        let id = model_uuid(topic.topic_id);
        let mut before = before
            .filter(|before| before.id == id)
            .map_or_else(BTreeMap::new, |before| before.partitions);
        let partitions = topic.partitions.into_iter().map(|found| {
            let index = found.partition_index;
            (index, PartitionView::new(found, before.remove(&index)))
        });
        TopicView {
            error: code(topic.error_code),
            id,
            is_internal: topic.is_internal,
            partitions: partitions.collect_tree(),
        }
    }
}

impl PartitionView {
    fn new(found: MetadataResponsePartition, before: Option<PartitionView>) -> PartitionView {
        let brokers = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
        let received = PartitionView {
            error: code(found.error_code),
            leader: broker(found.leader_id),
            leader_epoch: LeaderEpoch(found.leader_epoch),
            replicas: brokers(found.replica_nodes),
            isr: brokers(found.isr_nodes),
            offline: brokers(found.offline_replicas),
        };
        // Keep the cached leader if the response came from a broker with stale metadata. Unknown
        // epochs compare equal, so without epochs the response always wins.
        match before {
            Some(before) if before.leader_epoch > received.leader_epoch => PartitionView {
                leader: before.leader,
                leader_epoch: before.leader_epoch,
                error: before.error,
                ..received
            },
            _ => received,
        }
    }
}

fn broker(id: i32) -> Option<BrokerId> {
    (id >= 0).then_some(BrokerId(id))
}

fn code(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::message;
    use milena_wire::protocol::messages::metadata_response::MetadataResponseBroker;

    /// A cluster of brokers 1 and 2 with one topic of one partition.
    fn response(topic: &str, leader: i32, epoch: i32) -> MetadataResponse {
        let broker = |id: i32| {
            message!(MetadataResponseBroker {
                node_id: id,
                host: "here".into(),
                port: 9092
            })
        };
        let partition = message!(MetadataResponsePartition {
            leader_id: leader,
            leader_epoch: epoch,
        });
        let topic = message!(MetadataResponseTopic {
            name: Some(topic.into()),
            partitions: vec![partition],
        });
        message!(MetadataResponse {
            brokers: vec![broker(1), broker(2)],
            controller_id: 1,
            topics: vec![topic],
        })
    }

    fn leader(id: i32, epoch: i32) -> Option<(BrokerId, LeaderEpoch)> {
        Some((BrokerId(id), LeaderEpoch(epoch)))
    }

    #[test]
    fn stale_metadata_does_not_restore_an_earlier_leader() {
        let mut view = ClusterView::default();
        view.update_metadata(response("t", 2, 5), false);
        view.update_metadata(response("t", 1, 4), false);
        assert_eq!(view.leader("t", 0), leader(2, 5));
        view.update_metadata(response("t", 1, 6), true);
        assert_eq!(view.leader("t", 0), leader(1, 6));
    }

    #[test]
    fn leader_hint_is_applied_only_with_a_higher_epoch() {
        let mut view = ClusterView::default();
        view.update_metadata(response("t", 1, 5), false);
        let received = |id, epoch| (BrokerId(id), LeaderEpoch(epoch));
        assert!(!view.apply_leader_hint("t", 0, received(2, 5), None));
        assert!(
            !view.apply_leader_hint("t", 0, received(3, 6), None),
            "the address of broker 3 is unknown"
        );
        let node = Node {
            host: "there".to_owned(),
            port: 1,
            rack: None,
        };
        assert!(view.apply_leader_hint("t", 0, received(3, 6), Some(node)));
        assert_eq!(view.leader("t", 0), leader(3, 6));
        view.forget_leader("t", 0);
        assert_eq!(view.leader("t", 0), None);
    }

    #[test]
    fn full_metadata_response_removes_deleted_topics() {
        let mut view = ClusterView::default();
        view.update_metadata(response("a", 1, 1), false);
        view.update_metadata(response("b", 1, 1), false);
        assert_eq!(view.topics.len(), 2);
        view.update_metadata(response("b", 1, 1), true);
        assert_eq!(view.topics.keys().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn leader_that_is_not_a_live_broker_is_ignored() {
        let mut view = ClusterView::default();
        view.update_metadata(response("t", 7, 1), false);
        assert_eq!(view.leader("t", 0), None);
    }
}
