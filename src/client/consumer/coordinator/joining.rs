//! What a member asks to be one, and to stay one, as Kafka's requests.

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
    Answer, Joined, Led, MemberOfGroup, Question, Reconcile, Reconciled, Subscribed,
};
use crate::consumer::settings::Strategy;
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
/// How much longer than the slowest member the answer to a join may take; Kafka's number.
const JOIN_GRACE: Duration = Duration::from_secs(5);

impl Coordinator {
    /// Asks what a member wants to know.
    pub(in crate::consumer) async fn put(&self, question: Question) -> Result<Answer, ClientError> {
        match question {
            Question::Join(protocols) => self.join(protocols).await,
            Question::Sync(strategy, assignments) => self.sync(strategy, assignments).await,
            Question::Heartbeat => self.heartbeat().await,
            Question::Reconcile(said) => self.reconcile(said).await,
        }
    }

    /// Others may have to join first, and the slowest has so long.
    fn join_timeout(&self) -> Duration {
        let Shared {
            cluster, settings, ..
        } = &*self.0;
        let slowest = settings.poll_interval_max.saturating_add(JOIN_GRACE);
        slowest.max(cluster.settings().request_timeout)
    }

    /// A coordinator that is silent for longer has given the member up.
    fn heartbeat_timeout(&self) -> Duration {
        let Shared {
            cluster, settings, ..
        } = &*self.0;
        settings
            .session_timeout
            .min(cluster.settings().request_timeout)
    }

    async fn join(&self, protocols: Vec<(Strategy, Bytes)>) -> Result<Answer, ClientError> {
        let (member, settings) = (self.member().clone(), &self.0.settings);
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
        let answer = self.ask(Purpose::Group, JOIN_VERSIONS, timeout, |_| request);
        let answer: JoinGroupResponse = answer.await?;
        if answer.error_code == ErrorCode::MemberIdRequired.code() {
            return Ok(Answer::Named(answer.member_id.to_string()));
        }
        self.refusal(answer.error_code, None)?;
        let name = answer.protocol_name.as_deref().unwrap_or_default();
        let strategy = Strategy::ALL.into_iter().find(|one| one.name() == name);
        let strategy = strategy.ok_or_else(|| {
            let reason = format!("the group assigns by `{name}`, which this member did not offer");
            ClientError::Invalid(reason)
        })?;
        let leads = answer.leader == answer.member_id && !answer.skip_assignment;
        let led = match leads {
            true => Some(self.led(&answer).await?),
            false => None,
        };
        Ok(Answer::Joined(Joined {
            member_id: answer.member_id.to_string(),
            generation: answer.generation_id,
            strategy,
            led,
        }))
    }

    /// Everybody, and how many partitions there are of what they want.
    async fn led(&self, answer: &JoinGroupResponse) -> Result<Led, ClientError> {
        let members = answer.members.iter().map(|member| {
            let subscription = Subscription::parse(&member.metadata);
            let subscription =
                subscription.map_err(|error| ClientError::Invalid(error.to_string()))?;
            Ok(MemberOfGroup {
                member_id: member.member_id.to_string(),
                instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
                subscription,
            })
        });
        let members = members.collect::<Result<Vec<_>, ClientError>>()?;
        let topics = members
            .iter()
            .flat_map(|member| &member.subscription.topics);
        let topics: BTreeSet<_> = topics.cloned().collect();
        let names = topics.iter().map(ToString::to_string).collect();
        let create = false;
        let cluster = &self.0.cluster;
        let learnt = cluster.learn(Topics::Named { names, create }, self.soon());
        learnt.await?;
        let view = cluster.view();
        // One that is not there has none, and is noticed when it comes.
        let partitions = topics.into_iter().map(|topic| {
            let count = view
                .topics
                .get(&*topic)
                .map_or(0, |topic| topic.partitions.len());
            (topic, i32::try_from(count).unwrap_or(i32::MAX))
        });
        Ok(Led {
            members,
            partitions: partitions.collect(),
        })
    }

    fn soon(&self) -> Instant {
        let now = Instant::now();
        now.checked_add(self.heartbeat_timeout()).unwrap_or(now)
    }

    async fn sync(
        &self,
        strategy: Strategy,
        assignments: Vec<(String, Bytes)>,
    ) -> Result<Answer, ClientError> {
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
        let answer = self.ask(Purpose::Group, SYNC_VERSIONS, timeout, |_| request);
        let answer = answer.await?;
        self.refusal(answer.error_code, None)?;
        Ok(Answer::Synced(parse_assignment(&answer.assignment)?))
    }

    async fn heartbeat(&self) -> Result<Answer, ClientError> {
        let member = self.member().clone();
        let request = message!(HeartbeatRequest {
            group_id: member.group_id.as_str().into(),
            generation_id: member.generation,
            member_id: member.member_id.as_str().into(),
            group_instance_id: member.instance_id.as_deref().map(Into::into),
        });
        let (versions, timeout) = (CLASSIC_HEARTBEAT_VERSIONS, self.heartbeat_timeout());
        let answer = self.ask(Purpose::Group, versions, timeout, |_| request);
        self.refusal(answer.await?.error_code, None)?;
        Ok(Answer::Unchanged)
    }

    async fn reconcile(&self, said: Reconcile) -> Result<Answer, ClientError> {
        let request = self.reconcile_request(said);
        let (versions, timeout) = (HEARTBEAT_VERSIONS, self.heartbeat_timeout());
        let answer = self.ask(Purpose::Group, versions, timeout, |_| request);
        let answer = answer.await?;
        self.refusal(answer.error_code, answer.error_message.as_deref())?;
        let (mut assigned, mut is_whole) = (None, true);
        if let Some(assignment) = answer.assignment {
            let topics = assignment.topic_partitions.into_iter();
            let topics = topics.map(|topic| (model_uuid(topic.topic_id), topic.partitions));
            let topics: Vec<_> = topics.collect();
            let named = self.name(&topics).await?;
            is_whole = named.is_some();
            assigned = named;
        }
        let interval = u64::try_from(answer.heartbeat_interval_ms).unwrap_or(0);
        Ok(Answer::Reconciled(Reconciled {
            member_id: answer.member_id.map(|id| id.to_string()),
            epoch: answer.member_epoch,
            heartbeat_interval: Duration::from_millis(interval.max(1)),
            assigned,
            is_whole,
        }))
    }

    fn reconcile_request(&self, said: Reconcile) -> ConsumerGroupHeartbeatRequest {
        let (member, settings) = (self.member(), &self.0.settings);
        let is_everything = said.subscribed.is_some() && said.owned.is_some();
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
        match said.subscribed {
            Some(Subscribed::Topics(topics)) => {
                let topics = topics.iter().map(|topic| StrBytes::from(&**topic));
                request.subscribed_topic_names = Some(topics.collect());
            }
            Some(Subscribed::Pattern(pattern)) => {
                request.subscribed_topic_regex = text(&pattern);
            }
            None => {}
        }
        request.topic_partitions = said.owned.map(|owned| {
            let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
            for (id, partition) in owned {
                topics.entry(id).or_default().push(partition);
            }
            let topics = topics.into_iter().map(|(id, partitions)| {
                message!(TopicPartitions {
                    topic_id: wire_uuid(id),
                    partitions: partitions,
                })
            });
            topics.collect()
        });
        request
    }

    /// The same partitions by the names of their topics; `None` as long as one of them is not known.
    async fn name(
        &self,
        topics: &[(TopicId, Vec<i32>)],
    ) -> Result<Option<Vec<(TopicId, TopicPartition)>>, ClientError> {
        if let Some(named) = self.known_names(topics) {
            return Ok(Some(named));
        }
        self.0.cluster.learn(Topics::All, self.soon()).await?;
        Ok(self.known_names(topics))
    }

    fn known_names(
        &self,
        topics: &[(TopicId, Vec<i32>)],
    ) -> Option<Vec<(TopicId, TopicPartition)>> {
        let view = self.0.cluster.view();
        let names = view.topics.iter().map(|(name, topic)| (topic.id, name));
        let names: BTreeMap<TopicId, &String> = names.collect();
        let mut named = Vec::new();
        for (id, partitions) in topics {
            let name: Arc<str> = Arc::from(names.get(id)?.as_str());
            let partitions = partitions.iter();
            named.extend(partitions.map(|one| (*id, TopicPartition::new(Arc::clone(&name), *one))));
        }
        Some(named)
    }
}

fn milliseconds(duration: Duration) -> i32 {
    i32::try_from(duration.as_millis()).unwrap_or(i32::MAX)
}
