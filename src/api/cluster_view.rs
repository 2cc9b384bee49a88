//! The client's view of brokers and partitions. Metadata, DescribeCluster and
//! DescribeTopicPartitions share it, so that they always agree.
//!
//! Invariant: a broker is shown only with its endpoint on the listener that received the request.

use std::sync::Arc;

use milena_actors::partition::leader_lease::LeaderLease;
use milena_metadata::{BrokerImage, Endpoint, Image, PartitionImage};
use milena_wire::model::{BrokerId, ErrorCode};

/// One partition as a client of one listener sees it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct PartitionView {
    /// `LeaderNotAvailable` or `ListenerNotFound` if the leader is unreachable.
    pub(super) error: ErrorCode,
    /// The leader's id, or -1 if it is unreachable.
    pub(super) leader_id: i32,
    pub(super) leader_epoch: i32,
    /// All replicas, the preferred leader first.
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
    /// The replicas that are unreachable or in an offline log directory.
    pub(super) offline: Vec<i32>,
}

/// The cluster as clients of one listener see it.
#[derive(Clone, Copy)]
pub(super) struct ClusterView<'a> {
    image: &'a Image,
    listener: &'a str,
    lease: Option<&'a LeaderLease>,
}

impl<'a> ClusterView<'a> {
    pub(super) fn new(image: &'a Image, listener: &'a str) -> ClusterView<'a> {
        ClusterView {
            image,
            listener,
            lease: None,
        }
    }

    /// Shows the partitions that this broker's lease suspends as having no leader.
    pub(super) fn with_lease(self, lease: &'a LeaderLease) -> ClusterView<'a> {
        ClusterView {
            lease: Some(lease),
            ..self
        }
    }

    /// The unfenced brokers that have the listener, ordered by id.
    pub(super) fn brokers(self) -> impl Iterator<Item = (&'a Arc<BrokerImage>, &'a Endpoint)> {
        let listener = self.listener;
        self.image
            .alive_brokers()
            .filter_map(move |broker| Some((broker, broker.endpoint(listener)?)))
    }

    /// Brokers that are registered but fenced, with their endpoint.
    pub(super) fn fenced_brokers(
        self,
    ) -> impl Iterator<Item = (&'a Arc<BrokerImage>, &'a Endpoint)> {
        let listener = self.listener;
        self.image
            .brokers
            .values()
            .filter(|broker| broker.fenced)
            .filter_map(move |broker| Some((broker, broker.endpoint(listener)?)))
    }

    /// The controller id to report. As in KRaft, any live broker will do, because brokers forward
    /// admin requests. This broker is preferred.
    pub(super) fn controller(self, myself: BrokerId) -> i32 {
        if self.is_alive(myself) {
            return myself.0;
        }
        self.image
            .alive_brokers()
            .next()
            .map_or(BrokerId::NONE.0, |broker| broker.id.0)
    }

    pub(super) fn partition(self, partition: &PartitionImage) -> PartitionView {
        let is_suspended = self.lease.is_some_and(|lease| lease.suspends(partition));
        let leader = if is_suspended {
            BrokerId::NONE
        } else {
            partition.leader
        };
        let reachable = self.can_reach(leader);
        let error = match (reachable, self.is_alive(leader)) {
            (true, _) => ErrorCode::None,
            (false, true) => ErrorCode::ListenerNotFound,
            (false, false) => ErrorCode::LeaderNotAvailable,
        };
        PartitionView {
            error,
            leader_id: if reachable {
                leader.0
            } else {
                BrokerId::NONE.0
            },
            leader_epoch: partition.leader_epoch.0,
            replicas: ids(&partition.replicas),
            isr: ids(&partition.isr),
            offline: partition
                .replicas
                .iter()
                .filter(|replica| {
                    let lost = self.image.is_in_offline_directory(partition, **replica);
                    lost || !self.can_reach(**replica)
                })
                .map(|replica| replica.0)
                .collect(),
        }
    }

    fn is_alive(self, broker: BrokerId) -> bool {
        self.image
            .brokers
            .get(&broker)
            .is_some_and(|broker| !broker.fenced)
    }

    fn can_reach(self, broker: BrokerId) -> bool {
        self.image
            .brokers
            .get(&broker)
            .is_some_and(|broker| !broker.fenced && broker.endpoint(self.listener).is_some())
    }
}

/// Converts broker ids to their wire form.
pub(super) fn ids(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|broker| broker.0).collect()
}
