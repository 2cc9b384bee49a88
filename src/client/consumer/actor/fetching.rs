//! Fetches: one under way for each broker, the next as soon as the program has room for it.

use std::time::Duration;

use actix::prelude::*;
use tokio::time::Instant;

use super::{ConsumerActor, Ctx};
use crate::ClientError;
use crate::cluster::{Node, Purpose};
use crate::consumer::intake::{Chunk, Drained, Event, Held};
use crate::consumer::partitions::{Fetch, FetchedRecords, Outcome};
use crate::consumer::session::{FetchSession, SessionFetch};
use milena_net::connector::{CallError, EncodedAnswer, EncodedRequest};
use milena_wire::message;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};
use milena_wire::protocol::fetch::FetchResponse;
use milena_wire::protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use milena_wire::protocol::messages::{FetchRequest, wire_uuid};
use milena_wire::protocol::{CurrentLeader, NodeEndpoint, api_key, encode_body};
use milena_wire::record::ConsumerRecords;

/// From the first version that names topics by their ids, Kafka 3.1's.
const FETCH_VERSIONS: (i16, i16) = (13, 18);
/// About how many bytes of a request a partition has.
const PARTITION_BYTES: usize = 64;
/// What the records of one batch may decompress to.
const DECOMPRESSED_BYTES_MAX: usize = 1 << 30;

/// The conversation with one broker.
#[derive(Default)]
pub(super) struct Reader {
    session: FetchSession,
    is_fetching: bool,
    /// There was nothing to fetch beside what waits for the program.
    pub(super) is_held_up: bool,
    not_before: Option<Instant>,
}

impl ConsumerActor {
    /// Fetches from each broker that has something for the program.
    pub(super) fn fetch(&mut self, now: Instant, ctx: &mut Ctx) {
        let (fetches, lacks_leader) = self.partitions.fetches(&self.cluster.view(), now);
        if lacks_leader {
            self.metadata.is_stale = true;
        } else if !self.metadata.is_stale {
            self.metadata.pause = self.cluster.settings().retry_backoff;
        }
        if !self.is_polled {
            return;
        }
        for (broker, fetch) in fetches {
            let reader = self.readers.entry(broker).or_default();
            let is_early = reader.not_before.is_some_and(|not_before| now < not_before);
            let is_held_up = reader.is_held_up && fetch.is_held_up;
            if reader.is_fetching || is_early || is_held_up || fetch.wanted.is_empty() {
                continue;
            }
            let session = reader.session.next(&fetch.wanted);
            reader.is_fetching = true;
            let request = self.request(session, fetch.is_held_up);
            let connector = self.cluster.connector_for(broker, Purpose::Fetch);
            let timeout = self.settings.fetch.wait_max + self.cluster.settings().request_timeout;
            let work = async move { connector?.send_encoded(request, timeout).await };
            let then = move |actor: &mut ConsumerActor, answer, ctx: &mut Ctx| {
                actor.handle_answer(broker, &fetch, answer, ctx);
            };
            self.after(work, then, ctx);
        }
    }

    /// When a broker may be asked again that did not answer.
    pub(super) fn next_fetch(&self, now: Instant) -> Option<Instant> {
        let readers = self.readers.values().filter(|reader| !reader.is_fetching);
        let early = readers.filter_map(|reader| reader.not_before);
        early.filter(|not_before| *not_before > now).min()
    }

    /// With `is_held_up` the broker is not to wait for records: those of others may be wanted before.
    fn request(&self, said: SessionFetch, is_held_up: bool) -> EncodedRequest {
        let settings = &self.settings.fetch;
        let bytes = PARTITION_BYTES * (said.partitions.len() + said.forgotten.len());
        let topics = said.partitions.chunk_by(|(a, _), (b, _)| a.0 == b.0);
        let topics = topics.filter_map(|partitions| {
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
        let forgotten = said.forgotten.chunk_by(|(a, _), (b, _)| a == b);
        let forgotten = forgotten.filter_map(|partitions| {
            let (topic, _) = partitions.first()?;
            Some(message!(ForgottenTopic {
                topic_id: wire_uuid(*topic),
                partitions: partitions.iter().map(|(_, index)| *index).collect(),
            }))
        });
        let wait = match is_held_up {
            true => Duration::ZERO,
            false => settings.wait_max,
        };
        let request = message!(FetchRequest {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: settings.bytes_min,
            max_bytes: settings.bytes_max,
            isolation_level: i8::from(self.settings.committed_only),
            session_id: said.id,
            session_epoch: said.epoch,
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

    fn handle_answer(
        &mut self,
        broker: BrokerId,
        fetch: &Fetch,
        answer: Result<EncodedAnswer, CallError>,
        ctx: &mut Ctx,
    ) {
        let now = Instant::now();
        let pause = self.cluster.settings().retry_backoff;
        let Some(reader) = self.readers.get_mut(&broker) else {
            return;
        };
        (reader.is_fetching, reader.not_before) = (false, None);
        let is_unsupported = matches!(answer, Err(CallError::UnsupportedVersion { .. }));
        let answer = answer
            .map_err(|error| error.to_string())
            .and_then(|answer| {
                let response = FetchResponse::decode(answer.body, answer.version);
                response.map_err(|error| error.to_string())
            });
        let failure = match answer {
            Ok(response) if response.error_code == ErrorCode::None => {
                reader.session.answered(response.session_id);
                let has_any = response
                    .partitions
                    .iter()
                    .any(|found| !found.records.is_empty());
                reader.is_held_up = fetch.is_held_up && !has_any;
                return self.handle_response(fetch, response, now, ctx);
            }
            Ok(response) => {
                reader.session.lost();
                match response.error_code {
                    // The next fetch begins another one.
                    ErrorCode::FetchSessionIdNotFound | ErrorCode::InvalidFetchSessionEpoch => {
                        return;
                    }
                    error => error.message().to_owned(),
                }
            }
            Err(why) => {
                reader.session.failed();
                why
            }
        };
        reader.not_before = Some(now + pause);
        self.metadata.is_stale = true;
        if is_unsupported {
            let reason = format!("broker {broker} is older than Kafka 3.1: {failure}");
            self.fail(ClientError::Invalid(reason));
        } else {
            log::info!("broker {broker} answers no fetch: {failure}");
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
        for answer in response.partitions {
            let Some(asked) = fetch.asked.get(&(answer.topic_id, answer.index)) else {
                continue;
            };
            match self.partitions.handle_fetched(asked, answer, now) {
                Outcome::Nothing => {}
                Outcome::Records(records) => self.hand_out(records, ctx),
                Outcome::Tell(error) => self.fail(error),
                Outcome::Moved(partition, leader) => self.follow(&partition, leader, &endpoints),
            }
        }
    }

    fn hand_out(&self, fetched: FetchedRecords, ctx: &mut Ctx) {
        let FetchedRecords {
            progress,
            bytes,
            offsets,
            aborted,
        } = fetched;
        let held = Held {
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
            .map(|one| (one.producer_id, one.first_offset));
        let mut records = records.without_aborted(aborted.collect());
        if !self.settings.fetch.checks_crcs {
            records = records.trusting_checksums();
        }
        self.tell(Event::Fetched(Box::new(Chunk {
            progress,
            records,
            held: Some(held),
        })));
    }

    /// The broker does not lead it: goes to the one it named (KIP-951), or asks who does.
    fn follow(
        &mut self,
        partition: &TopicPartition,
        leader: Option<CurrentLeader>,
        endpoints: &[NodeEndpoint],
    ) {
        let TopicPartition {
            topic,
            partition: index,
        } = partition;
        let is_news = leader.is_some_and(|leader| {
            let mut endpoints = endpoints.iter();
            let node = endpoints.find(|one| one.node_id == leader.leader_id);
            let node = node.and_then(|node| {
                Some(Node {
                    host: node.host.clone(),
                    port: u16::try_from(node.port).ok()?,
                    rack: node.rack.clone(),
                })
            });
            let leader = (leader.leader_id, leader.leader_epoch);
            self.cluster
                .change_view(|view| view.note_leader(topic, *index, leader, node))
        });
        if is_news {
            self.partitions.release(partition);
        } else {
            self.cluster
                .change_view(|view| view.forget_leader(topic, *index));
            self.metadata.is_stale = true;
        }
    }
}
