//! Sends Fetch requests and handles their responses. At most one fetch is in flight per broker, and
//! the next is sent as soon as the fetch buffer has room.

use std::time::Duration;

use actix::prelude::*;
use tokio::time::Instant;

use super::{ConsumerActor, Ctx};
use crate::ClientError;
use crate::cluster::{Node, Purpose};
use crate::consumer::fetch_buffer::{Chunk, DrainGuard, Drained, Event};
use crate::consumer::fetch_session::{FetchSession, SessionFetch};
use crate::consumer::partitions::{Fetch, FetchedRecords, Outcome};
use milena_net::connector::{CallError, EncodedRequest, EncodedResponse};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};
use milena_wire::protocol::fetch::FetchResponse;
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use milena_wire::protocol::messages::{FetchRequest, wire_uuid};
use milena_wire::protocol::{CurrentLeader, NodeEndpoint, api_key, encode_body};
use milena_wire::record::ConsumerRecords;

/// Version 13 (Kafka 3.1) is the first that identifies topics by id.
const FETCH_VERSIONS: (i16, i16) = (13, 18);
/// The approximate size of one partition entry in a request.
const PARTITION_BYTES: usize = 64;
/// The maximum decompressed size of one batch.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

/// The fetch state for one broker.
#[derive(Default)]
pub(super) struct BrokerFetchState {
    session: FetchSession,
    is_fetching: bool,
    /// The last fetch skipped partitions whose buffer was full, and returned no records for the
    /// others. The next fetch waits until the application drains a buffer.
    pub(super) is_backpressured: bool,
    not_before: Option<Instant>,
}

impl ConsumerActor {
    /// Sends a fetch to each idle broker that has fetchable partitions.
    pub(super) fn fetch(&mut self, now: Instant, ctx: &mut Ctx) {
        let (fetches, lacks_leader) = self.partitions.fetches(&self.cluster.view(), now);
        if lacks_leader {
            self.metadata.is_stale = true;
        } else if !self.metadata.is_stale {
            self.metadata.backoff = self.cluster.settings().retry_backoff;
        }
        if !self.is_polled {
            return;
        }
        for (broker, fetch) in fetches {
            let fetch_state = self.fetch_states.entry(broker).or_default();
            let is_early = fetch_state
                .not_before
                .is_some_and(|not_before| now < not_before);
            let is_backpressured = fetch_state.is_backpressured && fetch.is_backpressured;
            if fetch_state.is_fetching || is_early || is_backpressured || fetch.wanted.is_empty() {
                continue;
            }
            let session = fetch_state.session.next(&fetch.wanted);
            fetch_state.is_fetching = true;
            let request = self.request(session, fetch.is_backpressured);
            let connector = self.cluster.connector_for(broker, Purpose::Fetch);
            let timeout = self.settings.fetch.wait_max + self.cluster.settings().request_timeout;
            let work = async move { connector?.send_encoded(request, timeout).await };
            let then = move |actor: &mut ConsumerActor, result, ctx: &mut Ctx| {
                actor.handle_fetch_result(broker, &fetch, result, ctx);
            };
            self.after(work, then, ctx);
        }
    }

    /// Returns the earliest time at which the backoff after a failed fetch ends.
    pub(super) fn next_fetch(&self, now: Instant) -> Option<Instant> {
        self.fetch_states
            .values()
            .filter(|fetch_state| !fetch_state.is_fetching)
            .filter_map(|fetch_state| fetch_state.not_before)
            .filter(|not_before| *not_before > now)
            .min()
    }

    /// Builds a Fetch request. With `is_backpressured` the broker must not wait for records,
    /// because the skipped partitions may become fetchable sooner.
    fn request(&self, session: SessionFetch, is_backpressured: bool) -> EncodedRequest {
        let settings = &self.settings.fetch;
        let bytes = PARTITION_BYTES * (session.partitions.len() + session.forgotten.len());
        let topics = session
            .partitions
            .chunk_by(|(a, _), (b, _)| a.0 == b.0)
            .filter_map(|partitions| {
                let ((topic, _), _) = partitions.first()?;
                let partitions = partitions.iter().map(|((_, index), from)| {
                    message!(FetchPartition {
                        partition: *index,
                        current_leader_epoch: from.leader_epoch.0,
                        fetch_offset: from.offset.0,
                        last_fetched_epoch: from.last_epoch.0,
                        partition_max_bytes: settings.partition_bytes_max,
                    })
                });
                Some(message!(FetchTopic {
                    topic_id: wire_uuid(*topic),
                    partitions: partitions.collect(),
                }))
            });
        let forgotten = session
            .forgotten
            .chunk_by(|(a, _), (b, _)| a == b)
            .filter_map(|partitions| {
                let (topic, _) = partitions.first()?;
                Some(message!(ForgottenTopic {
                    topic_id: wire_uuid(*topic),
                    partitions: partitions.iter().map(|(_, index)| *index).collect(),
                }))
            });
        let wait = if is_backpressured {
            Duration::ZERO
        } else {
            settings.wait_max
        };
        let request = message!(FetchRequest {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: settings.bytes_min,
            max_bytes: settings.bytes_max,
            isolation_level: i8::from(self.settings.committed_only),
            session_id: session.id,
            session_epoch: session.epoch,
            topics: topics.collect(),
            forgotten_topics_data: forgotten.collect(),
            rack_id: self.cluster.settings().client_rack.as_str().into(),
        });
        EncodedRequest {
            api_key: api_key::FETCH,
            versions: FETCH_VERSIONS,
            bytes,
            body: Box::new(move |version| Ok(vec![encode_body(&request, version)?])),
        }
    }

    fn handle_fetch_result(
        &mut self,
        broker: BrokerId,
        fetch: &Fetch,
        result: Result<EncodedResponse, CallError>,
        ctx: &mut Ctx,
    ) {
        let now = Instant::now();
        let backoff = self.cluster.settings().retry_backoff;
        let Some(fetch_state) = self.fetch_states.get_mut(&broker) else {
            return;
        };
        fetch_state.is_fetching = false;
        fetch_state.not_before = None;
        let is_unsupported = matches!(result, Err(CallError::UnsupportedVersion { .. }));
        let result = result
            .map_err(|error| error.to_string())
            .and_then(|result| {
                let response = FetchResponse::decode(result.body, result.version);
                response.map_err(|error| error.to_string())
            });
        let failure = match result {
            Ok(response) if response.error_code == ErrorCode::None => {
                fetch_state.session.answered(response.session_id);
                let has_any = response
                    .partitions
                    .iter()
                    .any(|found| !found.records.is_empty());
                fetch_state.is_backpressured = fetch.is_backpressured && !has_any;
                return self.handle_response(fetch, response, now, ctx);
            }
            Ok(response) => {
                fetch_state.session.lost();
                match response.error_code {
                    // The next fetch creates a new session.
                    ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch => {
                        return;
                    }
                    error => error.message().to_owned(),
                }
            }
            Err(why) => {
                fetch_state.session.failed();
                why
            }
        };
        fetch_state.not_before = Some(now + backoff);
        self.metadata.is_stale = true;
        if is_unsupported {
            let reason = format!("broker {broker} is older than Kafka 3.1: {failure}");
            self.fail(ClientError::Invalid(reason));
        } else {
            log::info!("fetch from broker {broker} failed, retrying: {failure}");
        }
    }

    fn handle_response(
        &mut self,
        fetch: &Fetch,
        response: FetchResponse,
        now: Instant,
        ctx: &mut Ctx,
    ) {
        let endpoints = response.endpoints;
        for result in response.partitions {
            let Some(requested) = fetch.requested.get(&(result.topic_id, result.index)) else {
                continue;
            };
            match self.partitions.handle_fetched(requested, result, now) {
                Outcome::Nothing => {}
                Outcome::Records(records) => self.deliver(records, ctx),
                Outcome::Fail(error) => self.fail(error),
                Outcome::Moved(partition, leader) => {
                    self.handle_leader_change(&partition, leader, &endpoints)
                }
            }
        }
    }

    fn deliver(&self, fetched: FetchedRecords, ctx: &mut Ctx) {
        let FetchedRecords {
            progress,
            bytes,
            offsets,
            aborted,
        } = fetched;
        let held = DrainGuard {
            drained: Some(Drained {
                progress: progress.clone(),
                bytes: bytes.len(),
                is_damaged: false,
            }),
            actor: ctx.address().recipient(),
        };
        let partition = progress.partition();
        let records = ConsumerRecords::new(partition, bytes, offsets, DECOMPRESSED_BYTES_MAX);
        let aborted = aborted
            .iter()
            .map(|item| (item.producer_id, item.first_offset));
        let mut records = records.without_aborted(aborted.collect());
        if self.settings.marks_aborted {
            records = records.marking_aborted();
        }
        if !self.settings.fetch.checks_crcs {
            records = records.trusting_checksums();
        }
        self.notify(Event::Fetched(Box::new(Chunk {
            progress,
            records,
            held: Some(held),
        })));
    }

    /// Handles a leader change: uses the leader hint of the response (KIP-951), or schedules a
    /// metadata refresh.
    fn handle_leader_change(
        &mut self,
        partition: &TopicPartition,
        leader: Option<CurrentLeader>,
        endpoints: &[NodeEndpoint],
    ) {
        let TopicPartition {
            topic,
            partition: index,
        } = partition;
        let is_newer = leader.is_some_and(|leader| {
            let node = endpoints
                .iter()
                .find(|item| item.node_id == leader.leader_id);
            let node = node.and_then(|node| {
                Some(Node {
                    host: node.host.clone(),
                    port: u16::try_from(node.port).ok()?,
                    rack: node.rack.clone(),
                })
            });
            let leader = (leader.leader_id, leader.leader_epoch);
            self.cluster
                .update_view(|view| view.apply_leader_hint(topic, *index, leader, node))
        });
        if is_newer {
            self.partitions.release(partition);
        } else {
            self.cluster
                .update_view(|view| view.forget_leader(topic, *index));
            self.metadata.is_stale = true;
        }
    }
}
