//! The upstream of a mirror partition's leader: one broker of the source, read as a consumer.
//!
//! The fetcher's state machine works with local topic ids and leader epochs, which this translates.
//! Invariant: it never truncates a log. Where a follower would, it reports a state instead.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;

use super::pool::{Pool, Share};
use super::{Reports, legacy};
use crate::Outside;
use crate::board::{Board, ConnectionId};
use milena_actors::fetcher::{
    DecodedFetch, Done, FollowError, FollowedLog, Pending, Upstream, bounds, fetch_request,
};
use milena_actors::runtime::clock::Clock;
use milena_metadata::controller::PartitionReport;
use milena_net::Network;
use milena_net::connector::{Connector, ConnectorOptions, EncodedRequest};
use milena_replication::fetcher::{
    Fetch, FetchLimits, FetchOutcome, Fetcher, PartitionResponse, Position, Step, Task,
};
use milena_replication::mirror::{OutOfRange, diverged, may_miss_tombstones, usable_batches};
use milena_replication::{PartitionKey, truncation_offset};
use milena_storage::rate_limiter::RateLimiter;
use milena_wire::model::mirror::{Failure, PartitionState};
use milena_wire::model::{
    BrokerId, ErrorCode, LeaderEpoch, Moment, Offset, Timestamp, TopicId, shown,
};
use milena_wire::protocol::fetch::FetchResponse;
use milena_wire::protocol::messages::{FetchRequest, model_uuid, wire_uuid};
use milena_wire::protocol::{api_key, encode_body};

pub(super) const LIMITS: FetchLimits = FetchLimits {
    partition_bytes_max: 4 << 20,
    // The pool decides for each fetch.
    bytes_max: i32::MAX,
    bytes_min: 1,
    // A partition that becomes ready waits for the fetch in flight.
    wait_max: Duration::from_millis(250),
    backoff: Duration::from_secs(1),
};
/// The time for a response, which can come from the source's tiered storage.
const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// The longest pause that a source can request.
const THROTTLE_MAX: Duration = Duration::from_secs(30);
/// The oldest version with leader epochs and all compression types, and the newest.
const VERSIONS: (i16, i16) = (10, 18);
const UNCONFIRMED_CLOCK: &str =
    "the check for missed tombstones waits until other brokers confirm this one's clock";

/// A partition to fetch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Target {
    pub(super) topic: Arc<str>,
    /// Zero if the topic must be fetched by its name.
    pub(super) source_id: TopicId,
    pub(super) source_epoch: LeaderEpoch,
    pub(super) local_epoch: LeaderEpoch,
    /// `delete.retention.ms`, if the topic is compacted and must not miss tombstones.
    pub(super) delete_retention: Option<Duration>,
    pub(super) started: Timestamp,
    /// Whether records that the source has deleted are skipped.
    pub(super) may_skip: bool,
}

/// The partitions to fetch from now on, or with `None` no longer.
pub(super) type Change = Vec<(PartitionKey, Option<Target>)>;

/// What all fetchers of a mirror on one broker share.
pub(super) struct Shared {
    pub(super) outside: Outside,
    pub(super) network: Arc<dyn Network>,
    pub(super) client_id: String,
    pub(super) cluster_id: String,
    pub(super) pool: Arc<Pool>,
    /// The rate in bytes per second, and its limiter.
    pub(super) throttle: Option<(u64, Mutex<RateLimiter>)>,
    pub(super) board: Arc<Board>,
    pub(super) reports: Reports,
    /// Notified when the source's metadata may be outdated.
    pub(super) stale: Notify,
}

pub(super) struct Followed {
    pub(super) target: Target,
    /// The position in the last request that listed the partition.
    pub(super) position: Option<Position>,
    /// Whether the source has been checked for what an old version of Fetch cannot show.
    pub(super) is_confirmed: bool,
    /// When the log was last found empty.
    empty_at: Timestamp,
    /// The largest timestamp of the batches that are being appended.
    newest: Timestamp,
}

type LocalIds<K> = BTreeMap<K, TopicId>;

/// One connection to the source, which the requests in progress share with the actor.
pub(super) struct Session {
    pub(super) shared: Arc<Shared>,
    pub(super) connector: Connector,
    /// The connection for lookups, which would otherwise wait behind fetches.
    lookups: Connector,
    id: ConnectionId,
    memory: Share,
    pub(super) partitions: RefCell<BTreeMap<PartitionKey, Followed>>,
    /// The name and the source's id of each topic that the fetch session may contain.
    topics: RefCell<BTreeMap<TopicId, (Arc<str>, TopicId)>>,
    /// The local id of each of them, by its name and by the source's id.
    local_ids: RefCell<(LocalIds<Arc<str>>, LocalIds<TopicId>)>,
}

pub(super) struct SourceFetcher {
    session: Rc<Session>,
    address: String,
    /// The pause that the source has requested.
    pause: Duration,
}

impl SourceFetcher {
    pub(super) fn new(
        shared: Arc<Shared>,
        (host, port): (String, u16),
        id: ConnectionId,
    ) -> SourceFetcher {
        let options = ConnectorOptions {
            client_id: shared.client_id.clone(),
            response_bytes_max: shared.outside.response_bytes_max,
            // Each partition can have a lookup.
            requests_in_flight_max: 64,
            request_bytes_max: 1 << 30,
            stall: Duration::from_secs(30),
            ..ConnectorOptions::default()
        };
        let connect = || {
            let random = Arc::clone(&shared.outside.random);
            Connector::start(
                Arc::clone(&shared.network),
                &host,
                port,
                options.clone(),
                random,
            )
        };
        let session = Session {
            connector: connect(),
            lookups: connect(),
            id,
            memory: shared.pool.share(),
            partitions: RefCell::default(),
            topics: RefCell::default(),
            local_ids: RefCell::default(),
            shared,
        };
        SourceFetcher {
            session: Rc::new(session),
            address: format!("{}:{port}", shown(host).up_to(255)),
            pause: Duration::ZERO,
        }
    }
}

impl Session {
    fn clock(&self) -> Clock {
        self.shared.outside.clock
    }

    fn board(&self) -> &Board {
        &self.shared.board
    }

    fn target(&self, task: &Task) -> Result<Target, FollowError> {
        let partitions = self.partitions.borrow();
        let followed = partitions.get(&task.key).ok_or(FollowError::Offline)?;
        Ok(followed.target.clone())
    }

    /// Builds the request in the source's terms.
    fn request(&self, fetch: &Fetch) -> FetchRequest {
        let mut request = fetch_request(fetch, &LIMITS, &|_| LIMITS.partition_bytes_max);
        let mut partitions = self.partitions.borrow_mut();
        let topics = self.topics.borrow();
        let source_of = |id| {
            let (name, id) = topics.get(&model_uuid(id)).cloned().unwrap_or_default();
            ((&*name).into(), wire_uuid(id))
        };
        let requested = request.topics.iter_mut().flat_map(|topic| {
            (topic.topic, topic.topic_id) = source_of(topic.topic_id);
            &mut topic.partitions
        });
        for (partition, (key, _, position)) in requested.zip(&fetch.partitions) {
            partition.log_start_offset = Offset::NONE.0;
            if let Some(followed) = partitions.get_mut(key) {
                partition.current_leader_epoch = followed.target.source_epoch.0;
                followed.position = Some(*position);
            }
        }
        for topic in &mut request.forgotten_topics_data {
            (topic.topic, topic.topic_id) = source_of(topic.topic_id);
        }
        request
    }

    /// Waits for the throttles, and returns the bytes that a fetch may request.
    async fn wait_for_throttles(&self, mut pause: Duration) -> u64 {
        let mut is_throttled = false;
        loop {
            if let Some((_, limiter)) = &self.shared.throttle {
                let mut limiter = limiter.lock().unwrap_or_else(PoisonError::into_inner);
                pause = pause.max(limiter.wait(self.clock().now()));
            }
            if is_throttled == pause.is_zero() {
                is_throttled = !is_throttled;
                self.board().set_throttled(self.id, is_throttled);
            }
            if !is_throttled {
                return self
                    .shared
                    .throttle
                    .as_ref()
                    .map_or(u64::MAX, |(rate, _)| rate / 4 + 1);
            }
            tokio::time::sleep(std::mem::take(&mut pause)).await;
        }
    }

    async fn fetch(
        &self,
        mut request: FetchRequest,
        pause: Duration,
    ) -> Result<(DecodedFetch, Duration), FollowError> {
        let allowed = self.wait_for_throttles(pause).await;
        let bytes = allowed.min(self.memory.acquire().await as u64);
        request.max_bytes = i32::try_from(bytes).unwrap_or(i32::MAX);
        let has_ids = self.topics.borrow().values().all(|(_, id)| !id.is_zero());
        let encoded = EncodedRequest {
            api_key: api_key::FETCH,
            versions: if has_ids {
                VERSIONS
            } else {
                (VERSIONS.0, legacy::TOPIC_IDS_FROM - 1)
            },
            bytes: 0,
            body: Box::new(move |version| {
                legacy::downgrade(&mut request, version);
                Ok(vec![encode_body(&request, version)?])
            }),
        };
        let response = self.connector.send_encoded(encoded, FETCH_TIMEOUT).await?;
        let version = response.version;
        let (decoded, pause) = self.decode(self.memory.hold(response.body), version)?;
        let mut decoded = DecodedFetch::of(decoded)?;
        if let Some((_, limiter)) = &self.shared.throttle {
            let bytes = decoded
                .partitions
                .iter()
                .map(|(_, _, records)| records.len() as u64);
            let mut limiter = limiter.lock().unwrap_or_else(PoisonError::into_inner);
            limiter.record(bytes.sum(), self.clock().now());
        }
        legacy::confirm(self, &mut decoded, version).await?;
        Ok((decoded, pause))
    }

    /// Returns a response in local terms, and the pause that it requests.
    fn decode(&self, body: Bytes, version: i16) -> Result<(FetchResponse, Duration), FollowError> {
        let (by_name, by_id) = &*self.local_ids.borrow();
        let (mut response, pause_ms) =
            FetchResponse::decode_any(body, version, &|name| by_name.get(name).copied())?;
        for partition in &mut response.partitions {
            if version >= legacy::TOPIC_IDS_FROM {
                partition.topic_id = by_id.get(&partition.topic_id).copied().unwrap_or_default();
            }
            // Only a follower can resume from a tier, and a consumer is never sent there.
            if partition.error_code == ErrorCode::OffsetMovedToTieredStorage {
                partition.error_code = ErrorCode::UnknownServerError;
            }
        }
        let pause = Duration::from_millis(u64::try_from(pause_ms).unwrap_or(0));
        Ok((response, pause.min(THROTTLE_MAX)))
    }

    /// Sends a state to the controller, and returns the error with which the task ends.
    fn report(&self, task: &Task, state: Option<PartitionState>) -> FollowError {
        let reason = match &state {
            Some(PartitionState::Failed(failure)) => failure.to_string(),
            Some(_) => "the log is being aligned with the source".to_owned(),
            None => "the source rejects an offset that it has".to_owned(),
        };
        if let Some(state) = state {
            // The receiver ends only with this fetcher.
            let _ = self.shared.reports.send(PartitionReport {
                key: task.key,
                leader_epoch: task.epoch,
                state,
            });
        }
        FollowError::Source(reason)
    }

    async fn run(&self, task: Task, log: FollowedLog) -> Result<Position, FollowError> {
        let position = log.position(&task).await?;
        let view = log.fetch_view(&task).await?;
        let state = match task.step {
            Step::Truncate(diverging) => {
                let own = view.log.end_offset_for_epoch(diverging.0);
                diverged(
                    truncation_offset(diverging, own, position.log_end),
                    position.log_end,
                )
            }
            Step::Realign => {
                let target = self.target(&task)?;
                let epoch = target.source_epoch;
                let bounds = bounds(
                    &self.lookups,
                    BrokerId::NONE,
                    &target.topic,
                    task.key.1,
                    epoch,
                );
                let (source_start, source_end) = bounds.await?;
                let is_ahead = position.last_epoch.is_some_and(|last| last > epoch);
                let end = view.log.end_offset_for_epoch(epoch).filter(|_| is_ahead);
                let found = OutOfRange {
                    source_start,
                    source_end,
                    end_of_source_epoch: end.map(|(_, end)| end),
                };
                let whole = Position {
                    log_start: view.log_start_offset,
                    ..position
                };
                let state = found.decide(whole, target.may_skip);
                if matches!(state, Some(PartitionState::Realigning(_)))
                    && whole.log_end > Offset::ZERO
                {
                    log::warn!(
                        "{}-{} continues at offset {source_start}, because the source has deleted the records from {} on",
                        target.topic,
                        task.key.1,
                        whole.log_end
                    );
                }
                state
            }
            _ => {
                if self
                    .board()
                    .note_complete(task.key, Timestamp::NONE)
                    .is_none()
                {
                    let log = view.log;
                    if let Ok(Ok(Some(newest))) =
                        view.threads.run(move || log.max_timestamp()).await
                    {
                        self.board().note_complete(task.key, newest.timestamp);
                    }
                }
                return Ok(position);
            }
        };
        Err(self.report(&task, state))
    }
}

impl Upstream for SourceFetcher {
    type Change = Change;
    type Response = (DecodedFetch, Duration);

    fn apply(&mut self, change: Change, fetcher: &mut Fetcher, now: Moment) -> Vec<Task> {
        let mut partitions = self.session.partitions.borrow_mut();
        let mut topics = self.session.topics.borrow_mut();
        let (by_name, by_id) = &mut *self.session.local_ids.borrow_mut();
        let mut tasks = Vec::new();
        for (key, target) in change {
            let Some(target) = target else {
                partitions.remove(&key);
                fetcher.unfollow(&key);
                continue;
            };
            topics.insert(key.0, (Arc::clone(&target.topic), target.source_id));
            // The source cannot tell a recreated local topic from its predecessor. Removing the old
            // partitions from the session would also remove the new ones.
            let earlier_id = by_name.insert(Arc::clone(&target.topic), key.0);
            if earlier_id.is_some_and(|id| id != key.0) {
                fetcher.replace_session();
            }
            by_id.insert(target.source_id, key.0);
            tasks.push(fetcher.follow(key, target.local_epoch, now));
            let followed = Followed {
                target,
                position: None,
                is_confirmed: false,
                empty_at: Timestamp::NONE,
                newest: Timestamp::NONE,
            };
            partitions.insert(key, followed);
        }
        tasks
    }

    fn fetch(&mut self, fetch: &Fetch) -> Pending<Self::Response> {
        let session = Rc::clone(&self.session);
        let request = session.request(fetch);
        let pause = std::mem::take(&mut self.pause);
        Box::pin(async move { session.fetch(request, pause).await })
    }

    fn receive(&mut self, response: Result<Self::Response, FollowError>) -> DecodedFetch {
        let session = &self.session;
        let error = response.as_ref().err().map(|error| {
            let mut reason = shown(error).up_to(500).to_string();
            if reason.contains("response size") {
                reason.push_str("; a batch must fit into socket.request.max.bytes of this broker");
            }
            format!("the source's broker {} failed: {reason}", self.address)
        });
        let (decoded, pause) = response.unwrap_or((DecodedFetch::FAILED, Duration::ZERO));
        self.pause = pause;
        let mut partitions = session.partitions.borrow_mut();
        let mut is_stale = error.is_some();
        if !matches!(decoded.end, FetchOutcome::Response(_)) {
            partitions
                .values_mut()
                .for_each(|it| it.is_confirmed = false);
        }
        for (key, response, _) in &decoded.partitions {
            let Some(followed) = partitions.get_mut(key).filter(|it| it.position.is_some()) else {
                continue;
            };
            match response.error {
                ErrorCode::None if response.diverging.is_none() => {
                    let bounds = (
                        response.log_start.max(Offset::ZERO),
                        response.high_watermark.max(Offset::ZERO),
                    );
                    session
                        .board()
                        .note_response(*key, bounds, response.has_records);
                }
                ErrorCode::None | ErrorCode::OffsetOutOfRange => {}
                error => {
                    is_stale = true;
                    followed.is_confirmed = false;
                    session
                        .board()
                        .note_error(*key, format!("the source responds with {error}"));
                }
            }
        }
        session.board().note_fetch(session.id, error);
        if is_stale {
            session.shared.stale.notify_one();
        }
        decoded
    }

    fn admit(
        &mut self,
        task: &Task,
        response: &PartitionResponse,
        records: &mut Bytes,
    ) -> Result<(), FollowError> {
        let Step::Append { from, .. } = task.step else {
            return Ok(());
        };
        let session = &self.session;
        let usable = usable_batches(records, from, response.high_watermark);
        let usable = usable.map_err(|error| FollowError::Source(error.to_string()))?;
        records.truncate(usable.bytes);
        let mut partitions = session.partitions.borrow_mut();
        let followed = partitions.get_mut(&task.key).ok_or(FollowError::Offline)?;
        let now = session.board().confirmed_time();
        let is_empty = followed
            .position
            .is_some_and(|it| it.log_start == it.log_end);
        if let Some(now) = now.filter(|_| is_empty) {
            followed.empty_at = now;
        }
        if let Some(retention) = followed.target.delete_retention.filter(|_| usable.has_gap) {
            let now = now.ok_or_else(|| FollowError::Source(UNCONFIRMED_CLOCK.to_owned()))?;
            let complete_at = session.board().note_complete(task.key, Timestamp::NONE);
            let started = followed.target.started.max(followed.empty_at);
            if may_miss_tombstones(
                complete_at.map_or(started, |it| it.max(started)),
                retention,
                now,
            ) {
                let failure = Failure::TombstonesMissed { log_end: from };
                return Err(session.report(task, Some(PartitionState::Failed(failure))));
            }
        }
        followed.newest = usable.newest;
        Ok(())
    }

    fn run(&self, task: Task, log: FollowedLog) -> Pending<Position> {
        let session = Rc::clone(&self.session);
        Box::pin(async move { session.run(task, log).await })
    }

    fn finish(&mut self, done: Done, _: &mut Fetcher, _: Moment) {
        let key = done.task.key;
        let partitions = self.session.partitions.borrow();
        let followed = partitions.get(&key);
        let Some(followed) = followed.filter(|it| it.target.local_epoch == done.task.epoch) else {
            return;
        };
        let board = self.session.board();
        match done.position {
            Ok(position) => {
                board.note_position(key, position.log_end, done.bytes);
                if done.bytes > 0 {
                    board.note_complete(key, followed.newest);
                }
            }
            Err(error) if error.is_obsolete() => {}
            Err(error) => {
                if matches!(error, FollowError::Rejected(_)) {
                    self.session.shared.stale.notify_one();
                }
                board.note_error(key, shown(error).up_to(500).to_string());
            }
        }
    }
}
