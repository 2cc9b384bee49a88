//! The way to a group's coordinator: which broker it is, and Kafka's requests for what a member asks.
//!
//! Owned by the consumer's actor, whose tasks have clones. Invariants: who was told that the coordinator is
//! elsewhere looks for it anew; commits are sent one after the other, each by who the consumer was when it was
//! to commit, so that a late one never takes an offset back.

mod joining;

use std::cell::{Cell, Ref, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::Instant;

use super::settings::{GroupProtocol, GroupSettings};
use crate::cluster::{Cluster, Coordinated, Purpose, ask_within};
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

/// The versions that name topics by their names, and groups as they are written here.
const COMMIT_VERSIONS: (i16, i16) = (7, 9);
const COMMITTED_VERSIONS: (i16, i16) = (8, 9);
const LEAVE_VERSIONS: (i16, i16) = (3, 5);
const HEARTBEAT_VERSIONS: (i16, i16) = (0, 1);
/// The epochs with which a member of the consumer protocol leaves, for good or to come back.
const LEAVING: i32 = -1;
const LEAVING_FOR_A_WHILE: i32 = -2;

/// Offsets of a group; `None` where it has committed none.
pub(super) type Committed = BTreeMap<TopicPartition, Option<OffsetAndMetadata>>;

/// See the module. Clones are the same.
#[derive(Clone)]
pub(super) struct Coordinator(Rc<Shared>);

struct Shared {
    cluster: Cluster,
    settings: Rc<GroupSettings>,
    broker: Cell<Option<BrokerId>>,
    /// Who asks.
    member: RefCell<ConsumerGroupMetadata>,
    /// How many memberships are over.
    ended: Cell<u64>,
    committing: tokio::sync::Mutex<()>,
}

/// Who commits: the consumer as it was when it was to commit.
#[derive(Debug)]
pub(super) struct Committer {
    member: ConsumerGroupMetadata,
    /// How many memberships were over.
    ended: u64,
}

impl Coordinator {
    /// Of this group. Nobody is asked yet.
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

    /// Who asks from now on.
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

    /// Who asks from now on is no member.
    pub(super) fn forget_member(&self) {
        self.set_member(&ConsumerGroupMetadata::new(self.0.settings.id.clone()));
    }

    /// Who commits what is to be committed now.
    pub(super) fn committer(&self) -> Committer {
        Committer {
            member: self.member().clone(),
            ended: self.0.ended.get(),
        }
    }

    /// Takes the epoch that the member has now, if it still is the same one. The epochs of a classic group
    /// are generations, in which others may have its partitions.
    fn renew(&self, committer: &mut Committer) -> bool {
        let is_same = committer.ended == self.0.ended.get();
        let is_renewed = is_same && self.0.settings.protocol == GroupProtocol::Consumer;
        if is_renewed {
            committer.member.clone_from(&self.member());
        }
        is_renewed
    }

    /// Who asks.
    pub(super) fn member(&self) -> Ref<'_, ConsumerGroupMetadata> {
        self.0.member.borrow()
    }

    /// Asks once, and looks for the coordinator before if it is not known.
    async fn ask<R>(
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
                let found = cluster.coordinator(Coordinated::Group, group, deadline);
                let found = found.await?;
                broker.set(Some(found));
                found
            }
        };
        let asked = async {
            let connector = cluster.connector_for(known, purpose)?;
            ask_within(&connector, versions, timeout, build).await
        };
        asked.await.map_err(|error| self.note(error.into()))
    }

    /// Notes what an error says of the coordinator.
    fn note(&self, error: ClientError) -> ClientError {
        let is_elsewhere = match &error {
            ClientError::Refused { code, .. } => matches!(
                code,
                ErrorCode::NotCoordinator | ErrorCode::CoordinatorNotAvailable
            ),
            ClientError::Unreachable(_) | ClientError::Undecided(_) => true,
            _ => false,
        };
        if is_elsewhere {
            self.0.broker.set(None);
        }
        error
    }

    fn refusal(&self, code: i16, message: Option<&str>) -> Result<(), ClientError> {
        ClientError::of_answer(code, message).map_err(|error| self.note(error))
    }

    /// Commits offsets, again until the deadline where that may help and does no harm.
    pub(super) async fn commit(
        &self,
        mut committer: Committer,
        offsets: Vec<(TopicPartition, OffsetAndMetadata)>,
        deadline: Instant,
    ) -> Result<(), ClientError> {
        if offsets.is_empty() {
            return Ok(());
        }
        let _turn = self.0.committing.lock().await;
        let mut retry = self.0.cluster.retry(deadline);
        loop {
            let is_renewed = self.renew(&mut committer);
            let timeout = retry.rest().min(self.0.cluster.settings().request_timeout);
            let request = commit_request(&committer.member, &offsets);
            let answer = self.ask(Purpose::Questions, COMMIT_VERSIONS, timeout, |_| request);
            let committed = answer.await.and_then(|answer| {
                let topics = answer.topics.iter();
                let mut partitions = topics.flat_map(|topic| &topic.partitions);
                partitions.try_for_each(|partition| self.refusal(partition.error_code, None))
            });
            let is_stale = |error: &ClientError| {
                error.code() == Some(ErrorCode::StaleMemberEpoch) && is_renewed
            };
            match committed {
                Err(error) if (may_help(&error) || is_stale(&error)) && retry.wait().await => {}
                committed => return committed,
            }
        }
    }

    /// What the group has committed of these partitions.
    pub(super) async fn committed(
        &self,
        partitions: Vec<TopicPartition>,
        deadline: Instant,
    ) -> Result<Committed, ClientError> {
        let mut retry = self.0.cluster.retry(deadline);
        loop {
            let timeout = retry.rest().min(self.0.cluster.settings().request_timeout);
            let request = committed_request(&self.0.settings.id, &partitions);
            let answer = self.ask(Purpose::Questions, COMMITTED_VERSIONS, timeout, |_| request);
            let committed = answer.await.and_then(|answer| {
                let group = answer.groups.into_iter().next().unwrap_or_default();
                self.refusal(group.error_code, None)?;
                let mut committed = Committed::new();
                for topic in group.topics {
                    for found in topic.partitions {
                        self.refusal(found.error_code, None)?;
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
                Err(error) if may_help(&error) && retry.wait().await => {}
                committed => return committed,
            }
        }
    }

    /// Tells the group that a member goes, so that it need not wait for the end of its session. A static
    /// member of a classic group says nothing, because it is to find its partitions when it comes back.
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
                let asked = self.ask(Purpose::Questions, LEAVE_VERSIONS, timeout, |_| request);
                asked.await.map(drop)
            }
            GroupProtocol::Consumer => {
                let request = message!(ConsumerGroupHeartbeatRequest {
                    group_id: member.group_id.as_str().into(),
                    member_id: member.member_id.as_str().into(),
                    instance_id: member.instance_id.as_deref().map(Into::into),
                    member_epoch: match is_static {
                        true => LEAVING_FOR_A_WHILE,
                        false => LEAVING,
                    },
                });
                let asked = self.ask(Purpose::Questions, HEARTBEAT_VERSIONS, timeout, |_| request);
                asked.await.map(drop)
            }
        };
        if let Err(error) = left {
            let group = &member.group_id;
            log::debug!("group {group} finds out by itself that this member has gone: {error}");
        }
    }
}

/// Whether the same commit or question may work in a moment.
fn may_help(error: &ClientError) -> bool {
    error.is_retriable() || matches!(error, ClientError::Undecided(_))
}

fn commit_request(
    member: &ConsumerGroupMetadata,
    offsets: &[(TopicPartition, OffsetAndMetadata)],
) -> OffsetCommitRequest {
    let topics = offsets.chunk_by(|(a, _), (b, _)| a.topic == b.topic);
    let topics = topics.filter_map(|partitions| {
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
    let topics = partitions.chunk_by(|a, b| a.topic == b.topic);
    let topics = topics.filter_map(|partitions| {
        let TopicPartition { topic, .. } = partitions.first()?;
        Some(message!(OffsetFetchRequestTopics {
            name: (&**topic).into(),
            partition_indexes: partitions.iter().map(|one| one.partition).collect(),
        }))
    });
    let group = message!(OffsetFetchRequestGroup {
        group_id: group.into(),
        topics: Some(topics.collect()),
    });
    message!(OffsetFetchRequest {
        groups: vec![group],
        // What a transaction has not decided yet is waited for (KIP-447).
        require_stable: true,
    })
}
