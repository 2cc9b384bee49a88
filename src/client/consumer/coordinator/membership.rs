//! The group membership requests: JoinGroup, SyncGroup, Heartbeat and ConsumerGroupHeartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::{Coordinator, HEARTBEAT_VERSIONS, Shared};
use crate::ClientError;
use crate::cluster::{Purpose, Topics};
use crate::consumer::group::classic::parse_assignment;
use crate::consumer::group::{
    GroupRequest, GroupResponse, Joined, LeaderView, MemberOfGroup, Reconcile, Reconciled,
    Subscribed,
};
use crate::consumer::settings::Strategy;
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{ErrorCode, TopicId, TopicPartition};
use milena_wire::protocol::consumer_protocol::Subscription;
use milena_wire::protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use milena_wire::protocol::messages::join_group_request::JoinGroupRequestProtocol;
use milena_wire::protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use milena_wire::protocol::messages::{
    ConsumerGroupHeartbeatRequest, HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, StrBytes,
    SyncGroupRequest, model_uuid, wire_uuid,
};

const JOIN_VERSIONS: (i16, i16) = (5, 9);
const SYNC_VERSIONS: (i16, i16) = (3, 5);
const CLASSIC_HEARTBEAT_VERSIONS: (i16, i16) = (3, 4);
const PROTOCOL_TYPE: &str = "consumer";
/// The time added to the rebalance timeout for a JoinGroup request, as in the Java client.
const JOIN_GRACE: Duration = Duration::from_secs(5);

impl Coordinator {
    /// Sends a membership request to the coordinator.
    pub(in crate::consumer) async fn send_request(
        &self,
        request: GroupRequest,
    ) -> Result<GroupResponse, ClientError> {
        match request {
            GroupRequest::Join(protocols) => self.join(protocols).await,
            GroupRequest::Sync(strategy, assignments) => self.sync(strategy, assignments).await,
            GroupRequest::Heartbeat => self.heartbeat().await,
            GroupRequest::Reconcile(changes) => self.reconcile(changes).await,
        }
    }

    /// Returns the timeout for JoinGroup and SyncGroup. Other members may take up to
    /// `max.poll.interval.ms` to rejoin.
    fn join_timeout(&self) -> Duration {
        let Shared {
            cluster, settings, ..
        } = &*self.0;
        let slowest = settings.poll_interval_max.saturating_add(JOIN_GRACE);
        slowest.max(cluster.settings().request_timeout)
    }

    /// Returns the heartbeat timeout. Waiting longer than the session timeout is pointless, because
    /// the coordinator has removed the member by then.
    fn heartbeat_timeout(&self) -> Duration {
        let Shared {
            cluster, settings, ..
        } = &*self.0;
        settings
            .session_timeout
            .min(cluster.settings().request_timeout)
    }

    async fn join(&self, protocols: Vec<(Strategy, Bytes)>) -> Result<GroupResponse, ClientError> {
        let member = self.member().clone();
        let settings = &self.0.settings;
        let protocols = protocols.into_iter().map(|(strategy, metadata)| {
            message!(JoinGroupRequestProtocol {
                name: strategy.name().into(),
                metadata: metadata,
            })
        });
        let request = message!(JoinGroupRequest {
            group_id: member.group_id.as_str().into(),
            session_timeout_ms: milliseconds(settings.session_timeout),
            rebalance_timeout_ms: milliseconds(settings.poll_interval_max),
            member_id: member.member_id.as_str().into(),
            group_instance_id: member.instance_id.as_deref().map(Into::into),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: protocols.collect(),
        });
        let timeout = self.join_timeout();
        let response: JoinGroupResponse = self
            .send(Purpose::Group, JOIN_VERSIONS, timeout, |_| request)
            .await?;
        if response.error_code == ErrorCode::MemberIdRequired.code() {
            return Ok(GroupResponse::MemberIdRequired(
                response.member_id.to_string(),
            ));
        }
        self.check_error(response.error_code, None)?;
        let name = response.protocol_name.as_deref().unwrap_or_default();
        let strategy = Strategy::ALL.into_iter().find(|item| item.name() == name);
        let strategy = strategy.ok_or_else(|| {
            let reason = format!(
                "the group selected the assignor `{name}`, which this member did not offer"
            );
            ClientError::Invalid(reason)
        })?;
        let leads = response.leader == response.member_id && !response.skip_assignment;
        let led = if leads {
            Some(self.led(&response).await?)
        } else {
            None
        };
        Ok(GroupResponse::Joined(Joined {
            member_id: response.member_id.to_string(),
            generation: response.generation_id,
            strategy,
            led,
        }))
    }

    /// Collects the group leader's input for the assignment: all members and the partition counts
    /// of their topics.
    async fn led(&self, response: &JoinGroupResponse) -> Result<LeaderView, ClientError> {
        let members = response
            .members
            .iter()
            .map(|member| {
                let subscription = Subscription::parse(&member.metadata);
                let subscription =
                    subscription.map_err(|error| ClientError::Invalid(error.to_string()))?;
                Ok(MemberOfGroup {
                    member_id: member.member_id.to_string(),
                    instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
                    subscription,
                })
            })
            .collect::<Result<Vec<_>, ClientError>>()?;
        let topics: BTreeSet<_> = members
            .iter()
            .flat_map(|member| &member.subscription.topics)
            .cloned()
            .collect_tree();
        let names = topics.iter().map(ToString::to_string).collect();
        let cluster = &self.0.cluster;
        cluster
            .update_metadata(
                Topics::Named {
                    names,
                    create: false,
                },
                self.metadata_deadline(),
            )
            .await?;
        let view = cluster.view();
        // A missing topic counts as zero partitions, so that its creation triggers a rebalance.
        let partitions = topics.into_iter().map(|topic| {
            let count = view
                .topics
                .get(&*topic)
                .map_or(0, |topic| topic.partitions.len());
            (topic, i32::try_from(count).unwrap_or(i32::MAX))
        });
        Ok(LeaderView {
            members,
            partitions: partitions.collect_tree(),
        })
    }

    fn metadata_deadline(&self) -> Instant {
        let now = Instant::now();
        now.checked_add(self.heartbeat_timeout()).unwrap_or(now)
    }

    async fn sync(
        &self,
        strategy: Strategy,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<GroupResponse, ClientError> {
        let member = self.member().clone();
        let assignments = assignments.into_iter().map(|(member_id, assignment)| {
            message!(SyncGroupRequestAssignment {
                member_id: member_id.as_str().into(),
                assignment: assignment,
            })
        });
        let request = message!(SyncGroupRequest {
            group_id: member.group_id.as_str().into(),
            generation_id: member.generation,
            member_id: member.member_id.as_str().into(),
            group_instance_id: member.instance_id.as_deref().map(Into::into),
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(strategy.name().into()),
            assignments: assignments.collect(),
        });
        let timeout = self.join_timeout();
        let response = self
            .send(Purpose::Group, SYNC_VERSIONS, timeout, |_| request)
            .await?;
        self.check_error(response.error_code, None)?;
        Ok(GroupResponse::Synced(parse_assignment(
            &response.assignment,
        )?))
    }

    async fn heartbeat(&self) -> Result<GroupResponse, ClientError> {
        let member = self.member().clone();
        let request = message!(HeartbeatRequest {
            group_id: member.group_id.as_str().into(),
            generation_id: member.generation,
            member_id: member.member_id.as_str().into(),
            group_instance_id: member.instance_id.as_deref().map(Into::into),
        });
        let versions = CLASSIC_HEARTBEAT_VERSIONS;
        let timeout = self.heartbeat_timeout();
        let response = self.send(Purpose::Group, versions, timeout, |_| request);
        self.check_error(response.await?.error_code, None)?;
        Ok(GroupResponse::Unchanged)
    }

    async fn reconcile(&self, changes: Reconcile) -> Result<GroupResponse, ClientError> {
        let request = self.reconcile_request(changes);
        let versions = HEARTBEAT_VERSIONS;
        let timeout = self.heartbeat_timeout();
        let response = self
            .send(Purpose::Group, versions, timeout, |_| request)
            .await?;
        self.check_error(response.error_code, response.error_message.as_deref())?;
        let mut assigned = None;
        let mut is_whole = true;
        if let Some(assignment) = response.assignment {
            let topics: Vec<_> = assignment
                .topic_partitions
                .into_iter()
                .map(|topic| (model_uuid(topic.topic_id), topic.partitions))
                .collect();
            let named = self.name(&topics).await?;
            is_whole = named.is_some();
            assigned = named;
        }
        let interval = u64::try_from(response.heartbeat_interval_ms).unwrap_or(0);
        Ok(GroupResponse::Reconciled(Reconciled {
            member_id: response.member_id.map(|id| id.to_string()),
            epoch: response.member_epoch,
            heartbeat_interval: Duration::from_millis(interval.max(1)),
            assigned,
            is_whole,
        }))
    }

    fn reconcile_request(&self, changes: Reconcile) -> ConsumerGroupHeartbeatRequest {
        let member = self.member();
        let settings = &self.0.settings;
        let is_everything = changes.subscribed.is_some() && changes.owned.is_some();
        let text = |text: &str| Some(StrBytes::from(text));
        let rack = Some(&*settings.rack).filter(|rack| !rack.is_empty());
        let mut request = message!(ConsumerGroupHeartbeatRequest {
            group_id: member.group_id.as_str().into(),
            member_id: member.member_id.as_str().into(),
            member_epoch: member.generation,
            instance_id: member.instance_id.as_deref().and_then(text),
        });
        if is_everything {
            request.rebalance_timeout_ms = milliseconds(settings.poll_interval_max);
            request.rack_id = rack.and_then(text);
            request.server_assignor = settings.remote_assignor.as_deref().and_then(text);
        }
        match changes.subscribed {
            Some(Subscribed::Topics(topics)) => {
                let topics = topics.iter().map(|topic| StrBytes::from(&**topic));
                request.subscribed_topic_names = Some(topics.collect());
            }
            Some(Subscribed::Pattern(pattern)) => {
                request.subscribed_topic_regex = text(&pattern);
            }
            None => {}
        }
        request.topic_partitions = changes.owned.map(|owned| {
            let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
            for (id, partition) in owned {
                topics.entry(id).or_default().push(partition);
            }
            topics
                .into_iter()
                .map(|(id, partitions)| {
                    message!(TopicPartitions {
                        topic_id: wire_uuid(id),
                        partitions: partitions,
                    })
                })
                .collect()
        });
        request
    }

    /// Resolves topic ids to names, refreshing the metadata if needed. Returns `None` if any id is
    /// still unknown.
    async fn name(
        &self,
        topics: &[(TopicId, Vec<i32>)],
    ) -> Result<Option<Vec<(TopicId, TopicPartition)>>, ClientError> {
        if let Some(named) = self.known_names(topics) {
            return Ok(Some(named));
        }
        self.0
            .cluster
            .update_metadata(Topics::All, self.metadata_deadline())
            .await?;
        Ok(self.known_names(topics))
    }

    fn known_names(
        &self,
        topics: &[(TopicId, Vec<i32>)],
    ) -> Option<Vec<(TopicId, TopicPartition)>> {
        let view = self.0.cluster.view();
        let names: BTreeMap<TopicId, &String> = view
            .topics
            .iter()
            .map(|(name, topic)| (topic.id, name))
            .collect_tree();
        let mut named = Vec::new();
        for (id, partitions) in topics {
            let name: Arc<str> = Arc::from(names.get(id)?.as_str());
            let partitions = partitions.iter();
            named.extend(
                partitions.map(|item| (*id, TopicPartition::new(Arc::clone(&name), *item))),
            );
        }
        Some(named)
    }
}

fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
