//! What a client knows of a cluster: brokers, topics, who leads what.
//!
//! Learns from answers to Metadata and from brokers that name another leader (KIP-951). Decides
//! nothing else. Invariant: the leader of an epoch is never replaced by that of an earlier one (KIP-320).

use std::collections::BTreeMap;

use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, TopicId};
use milena_wire::protocol::messages::metadata_response::{
    MetadataResponsePartition, MetadataResponseTopic,
};
use milena_wire::protocol::messages::{MetadataResponse, model_uuid};

/// See the module.
#[derive(Debug, Default, Clone)]
pub(crate) struct ClusterView {
    /// `None` for a cluster that does not say.
    pub(crate) cluster_id: Option<String>,
    /// A broker that takes administrative requests.
    pub(crate) controller: Option<BrokerId>,
    /// The live brokers.
    pub(crate) brokers: BTreeMap<BrokerId, Node>,
    /// The topics that were asked for, by name.
    pub(crate) topics: BTreeMap<String, TopicView>,
}

/// A broker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Node {
    /// Where it listens.
    pub(crate) host: String,
    /// Its port.
    pub(crate) port: u16,
    /// Its rack, if it has one.
    pub(crate) rack: Option<String>,
}

/// A topic, or why it is none.
#[derive(Debug, Default, Clone)]
pub(crate) struct TopicView {
    /// What the broker said of it.
    pub(crate) error: ErrorCode,
    /// Zero where the broker knows no ids.
    pub(crate) id: TopicId,
    /// Whether Kafka uses it itself.
    pub(crate) is_internal: bool,
    /// The partitions by number.
    pub(crate) partitions: BTreeMap<i32, PartitionView>,
}

/// A partition.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub(crate) struct PartitionView {
    /// Why it has no leader, if it has none.
    pub(crate) error: ErrorCode,
    /// Who leads it.
    pub(crate) leader: Option<BrokerId>,
    /// Since which epoch; [`LeaderEpoch::NONE`] where the broker knows none.
    pub(crate) leader_epoch: LeaderEpoch,
    /// All replicas, the preferred leader first.
    pub(crate) replicas: Vec<BrokerId>,
    /// Those in sync.
    pub(crate) isr: Vec<BrokerId>,
    /// Those that cannot be reached.
    pub(crate) offline: Vec<BrokerId>,
}

impl ClusterView {
    /// Learns from an answer. One about all topics also tells which are gone.
    pub(crate) fn learn(&mut self, answer: MetadataResponse, about_all: bool) {
        self.cluster_id = answer.cluster_id.map(|id| id.to_string());
        self.controller = broker(answer.controller_id);
        let brokers = answer.brokers.into_iter().filter_map(|found| {
            let node = Node {
                host: found.host.to_string(),
                port: u16::try_from(found.port).ok()?,
                rack: found.rack.map(|rack| rack.to_string()),
            };
            Some((BrokerId(found.node_id), node))
        });
        self.brokers = brokers.collect();
        let mut before = match about_all {
            true => std::mem::take(&mut self.topics),
            false => BTreeMap::new(),
        };
        for topic in answer.topics {
            let Some(name) = topic.name.as_ref().map(ToString::to_string) else {
                continue;
            };
            let known = before.remove(&name).or_else(|| self.topics.remove(&name));
            if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                self.topics.insert(name, TopicView::new(topic, known));
            }
        }
    }

    /// A broker listens there.
    pub(crate) fn note_broker(&mut self, id: BrokerId, node: Node) {
        let rack = self.brokers.get(&id).and_then(|known| known.rack.clone());
        self.brokers.insert(id, Node { rack, ..node });
    }

    /// The leader of a partition, if it is known and can be reached.
    pub(crate) fn leader(&self, topic: &str, partition: i32) -> Option<(BrokerId, LeaderEpoch)> {
        let partition = self.topics.get(topic)?.partitions.get(&partition)?;
        let leader = partition.leader?;
        let is_alive = self.brokers.contains_key(&leader);
        is_alive.then_some((leader, partition.leader_epoch))
    }

    /// The leader is not the one that was asked; another one is looked for at the next question.
    pub(crate) fn forget_leader(&mut self, topic: &str, partition: i32) {
        if let Some(found) = self.partition(topic, partition) {
            found.leader = None;
        }
    }

    /// A broker has named the leader, and perhaps where it listens (KIP-951); whether that was news.
    pub(crate) fn note_leader(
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
        (found.leader, found.leader_epoch) = (Some(leader), epoch);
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
            partitions: partitions.collect(),
        }
    }
}

impl PartitionView {
    fn new(found: MetadataResponsePartition, before: Option<PartitionView>) -> PartitionView {
        let brokers = |ids: Vec<i32>| ids.into_iter().map(BrokerId).collect();
        let told = PartitionView {
            error: code(found.error_code),
            leader: broker(found.leader_id),
            leader_epoch: LeaderEpoch(found.leader_epoch),
            replicas: brokers(found.replica_nodes),
            isr: brokers(found.isr_nodes),
            offline: brokers(found.offline_replicas),
        };
        // A broker that lags behind answered; where epochs are not known all count the same.
        match before {
            Some(before) if before.leader_epoch > told.leader_epoch => PartitionView {
                leader: before.leader,
                leader_epoch: before.leader_epoch,
                error: before.error,
                ..told
            },
            _ => told,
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
    fn answer(topic: &str, leader: i32, epoch: i32) -> MetadataResponse {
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
    fn a_broker_that_lags_behind_does_not_bring_back_an_earlier_leader() {
        let mut view = ClusterView::default();
        view.learn(answer("t", 2, 5), false);
        view.learn(answer("t", 1, 4), false);
        assert_eq!(view.leader("t", 0), leader(2, 5));
        view.learn(answer("t", 1, 6), true);
        assert_eq!(view.leader("t", 0), leader(1, 6));
    }

    #[test]
    fn a_leader_that_a_broker_names_counts_if_it_is_newer() {
        let mut view = ClusterView::default();
        view.learn(answer("t", 1, 5), false);
        let told = |id, epoch| (BrokerId(id), LeaderEpoch(epoch));
        assert!(!view.note_leader("t", 0, told(2, 5), None));
        assert!(
            !view.note_leader("t", 0, told(3, 6), None),
            "nobody knows where it is"
        );
        let node = Node {
            host: "there".to_owned(),
            port: 1,
            rack: None,
        };
        assert!(view.note_leader("t", 0, told(3, 6), Some(node)));
        assert_eq!(view.leader("t", 0), leader(3, 6));
        view.forget_leader("t", 0);
        assert_eq!(view.leader("t", 0), None);
    }

    #[test]
    fn an_answer_about_all_topics_tells_which_are_gone() {
        let mut view = ClusterView::default();
        view.learn(answer("a", 1, 1), false);
        view.learn(answer("b", 1, 1), false);
        assert_eq!(view.topics.len(), 2);
        view.learn(answer("b", 1, 1), true);
        assert_eq!(view.topics.keys().collect::<Vec<_>>(), ["b"]);
    }

    #[test]
    fn a_leader_that_is_not_alive_is_none() {
        let mut view = ClusterView::default();
        view.learn(answer("t", 7, 1), false);
        assert_eq!(view.leader("t", 0), None);
    }
}
