//! The client of the group coordinator: discovery, offset commits, offset fetches and leaving the
//! group.
//!
//! Owned by the consumer's actor and cloned into its tasks. The coordinator is looked up again
//! after any error that suggests it has moved. Commits are sent one at a time, each with the member
//! identity from when it was requested, so that a delayed commit cannot move an offset backwards.

mod membership;

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use super::settings::{GroupProtocol, GroupSettings};
use crate::cluster::{Cluster, CoordinatorType, Purpose, send_with_versions};
use crate::{ClientError, ConsumerGroupMetadata, OffsetAndMetadata};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, LeaderEpoch, Offset, TopicPartition};
use milena_wire::protocol::messages::leave_group_request::MemberIdentity;
use milena_wire::protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use milena_wire::protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use milena_wire::protocol::messages::{
    ConsumerGroupHeartbeatRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetFetchRequest,
    RequestResponsePair,
};

/// The upper bounds keep topic names in the requests, and the lower bounds select the layouts that
/// are built here.
const COMMIT_VERSIONS: (i16, i16) = (7, 9);
const COMMITTED_VERSIONS: (i16, i16) = (8, 9);
const LEAVE_VERSIONS: (i16, i16) = (3, 5);
const HEARTBEAT_VERSIONS: (i16, i16) = (0, 1);
/// The member epochs with which a KIP-848 member leaves: permanently, or temporarily as a static
/// member.
const LEAVING: i32 = -1;
const LEAVING_STATIC: i32 = -2;

/// Committed offsets by partition. `None` means that the group has no offset for it.
pub(super) type Committed = BTreeMap<TopicPartition, Option<OffsetAndMetadata>>;

/// A handle to one group's coordinator. Clones share the same state.
#[derive(Clone)]
pub(super) struct Coordinator(Rc<Shared>);

struct Shared {
    cluster: Cluster,
    settings: Rc<GroupSettings>,
    broker: Cell<Option<BrokerId>>,
    /// The member identity sent in requests.
    member: RefCell<ConsumerGroupMetadata>,
    /// The number of memberships that have ended, which identifies the current one.
    ended: Cell<u64>,
    committing: tokio::sync::Mutex<()>,
}

/// The member identity at the time a commit was requested.
#[derive(Debug)]
pub(super) struct Committer {
    member: ConsumerGroupMetadata,
    /// The value of `Shared::ended` at that time.
    ended: u64,
}

impl Coordinator {
    /// Creates the handle. The coordinator is discovered on the first request.
    pub(super) fn new(cluster: Cluster, settings: Rc<GroupSettings>) -> Coordinator {
        let member = ConsumerGroupMetadata::new(settings.id.clone());
        Coordinator(Rc::new(Shared {
            cluster,
            settings,
            broker: Cell::new(None),
            member: RefCell::new(member),
            ended: Cell::new(0),
            committing: tokio::sync::Mutex::default(),
        }))
    }

    /// Sets the member identity for subsequent requests.
    pub(super) fn set_member(&self, member: &ConsumerGroupMetadata) {
        let is_another = {
            let before = self.member();
            if *before == *member {
                return;
            }
            before.member_id != member.member_id || member.generation < before.generation
        };
        if is_another {
            self.0.ended.set(self.0.ended.get() + 1);
        }
        self.0.member.replace(member.clone());
    }

    /// Clears the member identity, so that subsequent requests are sent as a non-member.
    pub(super) fn forget_member(&self) {
        self.set_member(&ConsumerGroupMetadata::new(self.0.settings.id.clone()));
    }

    /// Captures the current member identity for a commit.
    pub(super) fn committer(&self) -> Committer {
        Committer {
            member: self.member().clone(),
            ended: self.0.ended.get(),
        }
    }

    /// Updates `committer` to the current member epoch if the membership is still the same, and
    /// returns whether it did. This is not done in a classic group, where the partitions may belong
    /// to other members in a later generation.
    fn renew(&self, committer: &mut Committer) -> bool {
        let is_same = committer.ended == self.0.ended.get();
        let is_renewed = is_same && self.0.settings.protocol == GroupProtocol::Consumer;
        if is_renewed {
            committer.member.clone_from(&self.member());
        }
        is_renewed
    }

    pub(super) fn member(&self) -> Ref<'_, ConsumerGroupMetadata> {
        self.0.member.borrow()
    }

    /// Sends a request once, discovering the coordinator first if it is unknown.
    async fn send<R>(
        &self,
        purpose: Purpose,
        versions: (i16, i16),
        timeout: Duration,
        build: impl FnOnce(i16) -> R + Send + 'static,
    ) -> Result<R::Response, ClientError>
    where
        R: RequestResponsePair,
    {
        let Shared {
            cluster, broker, ..
        } = &*self.0;
        let known = match broker.get() {
            Some(known) => known,
            None => {
                let now = Instant::now();
                let deadline = now.checked_add(timeout).unwrap_or(now);
                let group = &self.0.settings.id;
                let found = cluster
                    .coordinator(CoordinatorType::Group, group, deadline)
                    .await?;
                broker.set(Some(found));
                found
            }
        };
        let sent = async {
            let connector = cluster.connector_for(known, purpose)?;
            send_with_versions(&connector, versions, timeout, build).await
        };
        sent.await
            .map_err(|error| self.forget_if_moved(error.into()))
    }

    /// Forgets the coordinator if `error` suggests that it has moved.
    fn forget_if_moved(&self, error: ClientError) -> ClientError {
        let has_moved = match &error {
            ClientError::Refused { code, .. } => matches!(
                code,
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable
            ),
            ClientError::Unreachable(_) | ClientError::Undecided(_) => true,
            _ => false,
        };
        if has_moved {
            self.0.broker.set(None);
        }
        error
    }

    fn check_error(&self, code: i16, message: Option<&str>) -> Result<(), ClientError> {
        ClientError::check_response(code, message).map_err(|error| self.forget_if_moved(error))
    }

    /// Commits offsets, retrying transient errors until the deadline.
    pub(super) async fn commit(
        &self,
        mut committer: Committer,
        offsets: Vec<(TopicPartition, OffsetAndMetadata)>,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let _guard = self.0.committing.lock().await;
        let mut retry = self.0.cluster.retry(deadline);
        loop {
            let is_renewed = self.renew(&mut committer);
            let timeout = retry
                .remaining()
                .min(self.0.cluster.settings().request_timeout);
            let request = commit_request(&committer.member, &offsets);
            let response = self.send(Purpose::General, COMMIT_VERSIONS, timeout, |_| request);
            let committed = response.await.and_then(|response| {
                response
                    .topics
                    .iter()
                    .flat_map(|topic| &topic.partitions)
                    .try_for_each(|partition| self.check_error(partition.error_code, None))
            });
            let is_stale = |error: &ClientError| {
                error.code() == Some(ErrorCode::StaleMemberEpoch) && is_renewed
            };
            match committed {
                Err(error) if (should_retry(&error) || is_stale(&error)) && retry.wait().await => {}
                committed => return committed,
            }
        }
    }

    /// Fetches the group's committed offsets for `partitions`.
    pub(super) async fn committed(
        &self,
        partitions: Vec<TopicPartition>,
        deadline: Instant,
    ) -> Result<Committed, ClientError> {
        let mut retry = self.0.cluster.retry(deadline);
        loop {
            let timeout = retry
                .remaining()
                .min(self.0.cluster.settings().request_timeout);
            let request = committed_request(&self.0.settings.id, &partitions);
            let response = self.send(Purpose::General, COMMITTED_VERSIONS, timeout, |_| request);
            let committed = response.await.and_then(|response| {
                let group = response.groups.into_iter().next().unwrap_or_default();
                self.check_error(group.error_code, None)?;
                let mut committed = Committed::new();
                for topic in group.topics {
                    for found in topic.partitions {
                        self.check_error(found.error_code, None)?;
                        let offset = (found.committed_offset >= 0).then(|| OffsetAndMetadata {
                            offset: Offset(found.committed_offset),
                            leader_epoch: LeaderEpoch(found.committed_leader_epoch),
                            metadata: found.metadata.map_or_else(String::new, |m| m.to_string()),
                        });
                        let partition = TopicPartition::new(&*topic.name, found.partition_index);
                        committed.insert(partition, offset);
                    }
                }
                Ok(committed)
            });
            match committed {
                Err(error) if should_retry(&error) && retry.wait().await => {}
                committed => return committed,
            }
        }
    }

    /// Leaves the group, so that it can rebalance without waiting for the session timeout. A static
    /// member of a classic group sends nothing, because it should get the same partitions when it
    /// returns.
    pub(super) async fn leave(&self, member: ConsumerGroupMetadata, timeout: Duration) {
        let is_static = member.instance_id.is_some();
        let left = match self.0.settings.protocol {
            _ if member.member_id.is_empty() => return,
            GroupProtocol::Classic if is_static => return,
            GroupProtocol::Classic => {
                let identity = message!(MemberIdentity {
                    member_id: member.member_id.as_str().into(),
                });
                let request = message!(LeaveGroupRequest {
                    group_id: member.group_id.as_str().into(),
                    members: vec![identity],
                });
                self.send(Purpose::General, LEAVE_VERSIONS, timeout, |_| request)
                    .await
                    .map(drop)
            }
            GroupProtocol::Consumer => {
                let request = message!(ConsumerGroupHeartbeatRequest {
                    group_id: member.group_id.as_str().into(),
                    member_id: member.member_id.as_str().into(),
                    instance_id: member.instance_id.as_deref().map(Into::into),
                    member_epoch: if is_static { LEAVING_STATIC } else { LEAVING },
                });
                self.send(Purpose::General, HEARTBEAT_VERSIONS, timeout, |_| request)
                    .await
                    .map(drop)
            }
        };
        if let Err(error) = left {
            let group = &member.group_id;
            log::debug!(
                "failed to leave group {group}; the member is removed when its session expires: {error}"
            );
        }
    }
}

/// Returns whether an idempotent request should be retried after `error`.
fn should_retry(error: &ClientError) -> bool {
    error.is_retriable() || matches!(error, ClientError::Undecided(_))
}

fn commit_request(
    member: &ConsumerGroupMetadata,
    offsets: &[(TopicPartition, OffsetAndMetadata)],
) -> OffsetCommitRequest {
    let topics = offsets
        .chunk_by(|(a, _), (b, _)| a.topic == b.topic)
        .filter_map(|partitions| {
            let (TopicPartition { topic, .. }, _) = partitions.first()?;
            let partitions = partitions.iter().map(|(partition, next)| {
                message!(OffsetCommitRequestPartition {
                    partition_index: partition.partition,
                    committed_offset: next.offset.0,
                    committed_leader_epoch: next.leader_epoch.0,
                    committed_metadata: Some(next.metadata.as_str().into()),
                })
            });
            Some(message!(OffsetCommitRequestTopic {
                name: (&**topic).into(),
                partitions: partitions.collect(),
            }))
        });
    message!(OffsetCommitRequest {
        group_id: member.group_id.as_str().into(),
        generation_id_or_member_epoch: member.generation,
        member_id: member.member_id.as_str().into(),
        group_instance_id: member.instance_id.as_deref().map(Into::into),
        topics: topics.collect(),
    })
}

fn committed_request(group: &str, partitions: &[TopicPartition]) -> OffsetFetchRequest {
    let topics = partitions
        .chunk_by(|a, b| a.topic == b.topic)
        .filter_map(|partitions| {
            let TopicPartition { topic, .. } = partitions.first()?;
            Some(message!(OffsetFetchRequestTopics {
                name: (&**topic).into(),
                partition_indexes: partitions.iter().map(|item| item.partition).collect(),
            }))
        });
    let group = message!(OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: Some(topics.collect()),
    });
    message!(OffsetFetchRequest {
        groups: vec![group],
        // Wait for pending transactional offset commits (KIP-447).
        require_stable: true,
    })
}
