//! The share session of a consumer with one broker: its ShareFetch and ShareAcknowledge requests.
//!
//! Acknowledgements travel with the next fetch if there is one. Invariants:
//! - One request is in flight at a time, because each carries the next session epoch.
//! - An acknowledgement is sent at most once, and only in the session that acquired its record.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::sleep;

use super::{Member, PartitionId};
use crate::ClientError;
use crate::cluster::{Purpose, send};
use crate::share_consumer::deliveries::{Acks, Fetched, Source};
use milena_wire::CollectTree as _;
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, TopicId, TopicPartition};
use milena_wire::protocol::messages::{
    RequestResponsePair, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse,
    model_uuid, share_acknowledge_request as acknowledge, share_fetch_request as fetch, wire_uuid,
};

/// The session epochs that open and close a session.
const OPENING: i32 = 0;
const CLOSING: i32 = -1;

type AckResult = Result<(), ClientError>;

/// The acknowledgements for one partition, and the commit that waits for their result.
pub(crate) struct QueuedAcks {
    pub(super) acks: Acks,
    pub(super) reply: Option<oneshot::Sender<AckResult>>,
}

impl QueuedAcks {
    fn id(&self) -> PartitionId {
        let source = &self.acks.source;
        (source.topic_id, source.partition.partition)
    }

    fn complete(self, result: AckResult) {
        let unreported = match self.reply {
            Some(reply) => reply.send(result).err(),
            None => Some(result),
        };
        if let Some(Err(error)) = unreported {
            let partition = &self.acks.source.partition;
            log::warn!("{partition}: acknowledgement failed; records may be redelivered: {error}");
        }
    }
}

/// The acknowledgements of one request.
type RequestAcks = BTreeMap<PartitionId, QueuedAcks>;

/// Converts the ranges of a [`QueuedAcks`] to the `AcknowledgementBatch`es of either request.
macro_rules! batches {
    ($batch:ty, $queued:expr) => {
        $queued.acks.ranges.iter().map(|range| {
            message!($batch {
                first_offset: range.first,
                last_offset: range.last,
                acknowledge_types: vec![range.code],
            })
        })
    };
}

pub(super) struct Session {
    member: Rc<Member>,
    broker: BrokerId,
    /// Counts the sessions with this broker.
    number: u64,
    /// The epoch of the next request.
    epoch: i32,
    /// The partitions that the broker has in the session.
    partitions: BTreeSet<PartitionId>,
}

impl Session {
    pub(super) fn new(member: Rc<Member>, broker: BrokerId) -> Session {
        Session {
            member,
            broker,
            number: 0,
            epoch: OPENING,
            partitions: BTreeSet::new(),
        }
    }

    /// Sends requests until the consumer closes, and then closes the session, which releases the
    /// records that are still acquired.
    pub(super) async fn run(mut self) {
        let member = Rc::clone(&self.member);
        loop {
            let acks = self.take_acks();
            let renews = acks.values().any(|queued| queued.acks.renews());
            let fetches = member.wants_records() && !member.is_closing.get() && !renews;
            let wanted = fetches.then(|| member.routes.borrow().get(&self.broker).cloned());
            if let Some(wanted) = wanted.flatten() {
                if !self.fetch(&wanted, acks).await {
                    member.stale_metadata.notify_one();
                    sleep(member.cluster.settings().retry_backoff).await;
                }
            } else if !acks.is_empty() {
                self.acknowledge(acks, renews).await;
            } else if member.is_closing.get() {
                break;
            } else {
                member.changed.notified().await;
            }
        }
        if self.epoch != OPENING {
            self.epoch = CLOSING;
            self.acknowledge(RequestAcks::new(), false).await;
        }
    }

    /// Takes the oldest acknowledgements of each partition, and fails those of earlier sessions.
    fn take_acks(&self) -> RequestAcks {
        let mut all = self.member.queued_acks.borrow_mut();
        let queue = all.entry(self.broker).or_default();
        let mut taken = RequestAcks::new();
        for queued in std::mem::take(queue) {
            if queued.acks.source.session != self.number {
                let message = "the share session that acquired the records has ended";
                queued.complete(Err(ClientError::Refused {
                    code: ErrorCode::ShareSessionNotFound,
                    message: Some(message.to_owned()),
                }));
            } else if let Entry::Vacant(entry) = taken.entry(queued.id()) {
                entry.insert(queued);
            } else {
                queue.push(queued);
            }
        }
        taken
    }

    /// Sends a request and advances the session. After a failure of the whole request, the next one
    /// opens a new session.
    async fn call<R: RequestResponsePair + Send + 'static>(
        &mut self,
        request: R,
        wait: Duration,
        check: impl FnOnce(&R::Response) -> AckResult,
    ) -> Result<R::Response, ClientError> {
        let cluster = &self.member.cluster;
        let result = async {
            let connector = cluster.connector_for(self.broker, Purpose::Fetch)?;
            let timeout = cluster.settings().request_timeout + wait;
            let response = send(&connector, timeout, |_| request).await?;
            check(&response).map(|()| response)
        };
        let result = result.await;
        if result.is_ok() {
            self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        } else {
            self.number += 1;
            self.epoch = OPENING;
            self.partitions.clear();
        }
        result
    }

    async fn acknowledge(&mut self, mut acks: RequestAcks, renews: bool) {
        let partitions = acks.iter().map(|(&(topic, index), queued)| {
            let partition = message!(acknowledge::AcknowledgePartition {
                partition_index: index,
                acknowledgement_batches: batches!(acknowledge::AcknowledgementBatch, queued)
                    .collect(),
            });
            (topic, partition)
        });
        let topics = by_topic(partitions).map(|(id, partitions)| {
            message!(acknowledge::AcknowledgeTopic {
                topic_id: wire_uuid(id),
                partitions: partitions,
            })
        });
        let request = message!(ShareAcknowledgeRequest {
            group_id: Some(self.member.settings.group.as_str().into()),
            member_id: Some(self.member.id.as_str().into()),
            share_session_epoch: self.epoch,
            is_renew_ack: renews,
            topics: topics.collect(),
        });
        let response = self.call(request, Duration::ZERO, |response| {
            ClientError::check_mutation(response.error_code, response.error_message.as_deref())
        });
        let response = match response.await {
            Ok(response) => response,
            Err(error) => return fail(acks, &error),
        };
        for topic in response.responses {
            for partition in topic.partitions {
                let id = (model_uuid(topic.topic_id), partition.partition_index);
                if let Some(queued) = acks.remove(&id) {
                    let message = partition.error_message.as_deref();
                    queued.complete(ClientError::check_mutation(partition.error_code, message));
                }
            }
        }
        fail_unanswered(acks);
    }

    /// Fetches from the `wanted` partitions. Returns `false` if an error calls for a backoff.
    async fn fetch(
        &mut self,
        wanted: &BTreeMap<PartitionId, TopicPartition>,
        acks: RequestAcks,
    ) -> bool {
        let request = self.fetch_request(wanted, &acks);
        self.partitions = wanted.keys().copied().collect_tree();
        let wait = self.member.settings.fetch.wait_max;
        let response = self.call(request, wait, |response| {
            ClientError::check_mutation(response.error_code, response.error_message.as_deref())
        });
        let result = response.await;
        self.member
            .note_attempt(Some(self.broker), result.as_ref().err());
        match result {
            Ok(response) => self.receive(response, wanted, acks),
            Err(error) => {
                fail(acks, &error);
                self.report(error);
                false
            }
        }
    }

    fn fetch_request(
        &self,
        wanted: &BTreeMap<PartitionId, TopicPartition>,
        acks: &RequestAcks,
    ) -> ShareFetchRequest {
        let added = wanted.keys().filter(|id| !self.partitions.contains(id));
        let listed: BTreeSet<&PartitionId> = added.chain(acks.keys()).collect_tree();
        let partitions = listed.iter().map(|&id| {
            let batches = acks.get(id).into_iter();
            let batches = batches.flat_map(|queued| batches!(fetch::AcknowledgementBatch, queued));
            let partition = message!(fetch::FetchPartition {
                partition_index: id.1,
                acknowledgement_batches: batches.collect(),
            });
            (id.0, partition)
        });
        let topics = by_topic(partitions).map(|(id, partitions)| {
            message!(fetch::FetchTopic {
                topic_id: wire_uuid(id),
                partitions: partitions,
            })
        });
        let known: BTreeSet<&PartitionId> =
            self.partitions.iter().chain(acks.keys()).collect_tree();
        let removed = known.into_iter().filter(|id| !wanted.contains_key(id));
        let forgotten = by_topic(removed.copied()).map(|(id, partitions)| {
            message!(fetch::ForgottenTopic {
                topic_id: wire_uuid(id),
                partitions: partitions,
            })
        });
        let settings = &self.member.settings;
        message!(ShareFetchRequest {
            group_id: Some(settings.group.as_str().into()),
            member_id: Some(self.member.id.as_str().into()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(settings.fetch.wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: settings.fetch.bytes_min,
            max_bytes: settings.fetch.bytes_max,
            max_records: settings.records_max,
            batch_size: settings.records_max,
            share_acquire_mode: settings.acquire_mode,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
        })
    }

    /// Completes the acknowledgements and delivers the records. Returns `false` after an error.
    fn receive(
        &self,
        response: ShareFetchResponse,
        wanted: &BTreeMap<PartitionId, TopicPartition>,
        mut acks: RequestAcks,
    ) -> bool {
        let mut fetched = Vec::new();
        let mut has_failed = false;
        for topic in response.responses {
            for data in topic.partitions {
                let id = (model_uuid(topic.topic_id), data.partition_index);
                if let Some(queued) = acks.remove(&id) {
                    let message = data.acknowledge_error_message.as_deref();
                    queued.complete(ClientError::check_mutation(
                        data.acknowledge_error_code,
                        message,
                    ));
                }
                let Some(partition) = wanted.get(&id) else {
                    continue;
                };
                let message = data.error_message.as_deref();
                if let Err(error) = ClientError::check_response(data.error_code, message) {
                    has_failed = true;
                    self.member.note_attempt(Some(self.broker), Some(&error));
                    self.report(error);
                } else if !data.acquired_records.is_empty() {
                    fetched.push(Fetched {
                        source: Source {
                            broker: self.broker,
                            session: self.number,
                            topic_id: id.0,
                            partition: partition.clone(),
                        },
                        batches: data.records,
                        acquired: data.acquired_records,
                    });
                }
            }
        }
        fail_unanswered(acks);
        if has_failed {
            self.member.stale_metadata.notify_one();
        }
        if fetched.is_empty() {
            return !has_failed;
        }
        let millis = response.acquisition_lock_timeout_ms.unsigned_abs();
        self.member.inbox().lock_timeout = Some(Duration::from_millis(millis.into()));
        self.member.deliver(fetched);
        true
    }

    /// Reports a fetch error, unless a new session or the next fetch resolves it.
    fn report(&self, error: ClientError) {
        match error.code() {
            Some(
                ErrorCode::ShareSessionNotFound
                | ErrorCode::InvalidShareSessionEpoch
                | ErrorCode::ShareSessionLimitReached
                | ErrorCode::FencedStateEpoch,
            ) => log::debug!("share session with broker {}: {error}", self.broker),
            _ => self.member.report(error),
        }
    }
}

fn by_topic<T>(
    items: impl Iterator<Item = (TopicId, T)>,
) -> impl Iterator<Item = (TopicId, Vec<T>)> {
    let mut topics: BTreeMap<TopicId, Vec<T>> = BTreeMap::new();
    for (topic, item) in items {
        topics.entry(topic).or_default().push(item);
    }
    topics.into_iter()
}

fn fail(acks: RequestAcks, error: &ClientError) {
    for queued in acks.into_values() {
        queued.complete(Err(error.clone()));
    }
}

fn fail_unanswered(acks: RequestAcks) {
    if !acks.is_empty() {
        let reason = "the broker's response has no result for the partition";
        fail(acks, &ClientError::Undecided(reason.to_owned()));
    }
}
