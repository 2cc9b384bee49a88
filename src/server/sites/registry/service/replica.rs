//! This broker's replay of the committed records of `_schemas`.
//!
//! One task reads from the leader, and all requests that wait share its next round. A new leader's
//! log is replayed from its start, because an unclean election may have changed it. The previous
//! state stays in use until then.

use std::cell::{Cell, Ref, RefCell};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::leader::Leader;
use super::unavailable;
use milena_actors::schema_log::{Chunk, Position};
use milena_api::registry_link::RegistryLink;
use milena_metadata::internal_topics::SCHEMAS;
use milena_registry::{ApiError, Registry};
use milena_wire::model::{TopicPartition, shown};
use milena_wire::record::ConsumerRecords;

const LOADING: &str = "it is still reading its topic";
/// How long the log must have been unavailable before the last known state is served.
pub(super) const STALE_AFTER: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// An outage is logged after this time, which a failover does not reach.
const WARN_AFTER: Duration = Duration::from_secs(15);
/// A state that was not updated for this long may have missed tombstones, and is replayed again.
const STATE_AGE_MAX: Duration = Duration::from_secs(60);
const DECOMPRESSED_BYTES_MAX: usize = 16 << 20;

#[derive(Default)]
pub(super) struct State {
    pub(super) registry: Registry,
    /// The end of the replayed records, or `None` if the topic does not exist.
    pub(super) position: Option<Position>,
    /// Whether the replay has ever reached the end of the log.
    pub(super) is_complete: bool,
    read_at: Option<Instant>,
    has_skipped: bool,
}

impl State {
    /// Returns where the replay continues in the log that begins at `start`, if it can.
    fn continuation(&self, start: Position) -> Option<Position> {
        let is_recent = self.read_at.is_some_and(|at| at.elapsed() < STATE_AGE_MAX);
        self.position
            .filter(|it| is_recent && (it.topic, it.epoch) == (start.topic, start.epoch))
    }

    /// Replays a chunk, and returns whether it ends at the high watermark.
    fn apply(&mut self, from: Position, chunk: Chunk, bytes_max: usize) -> Result<bool, String> {
        self.position = Some(from);
        self.read_at = Some(Instant::now());
        let partition = TopicPartition::new(SCHEMAS, 0);
        for record in ConsumerRecords::new(
            &partition,
            chunk.batches.into(),
            from.offset..chunk.next,
            DECOMPRESSED_BYTES_MAX,
        ) {
            let record = record.map_err(|fault| {
                format!("{SCHEMAS} is corrupt after offset {}: {fault}", from.offset)
            })?;
            if self.registry.bytes() > bytes_max {
                return Err(format!(
                    "{SCHEMAS} needs more memory; raise milena.registry.bytes.max"
                ));
            }
            let key = record.key.unwrap_or_default();
            if let Err(error) = self
                .registry
                .replay(record.offset.0, &key, record.value.as_deref())
                && !std::mem::replace(&mut self.has_skipped, true)
            {
                log::warn!(
                    "{SCHEMAS}: skipped the record at offset {}, and will skip others without a warning: {}",
                    record.offset,
                    shown(error)
                );
            }
            self.position = Some(Position {
                offset: record.offset + 1,
                ..from
            });
        }
        self.position = Some(Position {
            offset: chunk.next,
            ..from
        });
        let is_at_end = chunk.next >= chunk.high_watermark;
        self.is_complete |= is_at_end && chunk.is_complete;
        Ok(is_at_end)
    }
}

pub(super) struct Replica {
    state: RefCell<State>,
    /// The replay that will replace a complete `state`.
    successor: RefCell<State>,
    /// Returns the current limit for changes.
    pub(super) state_bytes_max: Box<dyn Fn() -> usize + Send>,
    /// The numbers of the last round that was started, and of the last that succeeded.
    started: Cell<u64>,
    confirmed: watch::Sender<u64>,
    wanted: Notify,
    /// The start of the current outage, and its latest reason.
    outage: RefCell<Option<(Instant, String)>>,
}

impl Replica {
    pub(super) fn new(state_bytes_max: Box<dyn Fn() -> usize + Send>) -> Replica {
        Replica {
            state: RefCell::default(),
            successor: RefCell::default(),
            state_bytes_max,
            started: Cell::new(0),
            confirmed: watch::Sender::new(0),
            wanted: Notify::new(),
            outage: RefCell::default(),
        }
    }

    /// The replay may exceed the limit for changes, so that a full registry still loads.
    fn replay_bytes_max(&self) -> usize {
        (self.state_bytes_max)().saturating_mul(2).max(8 << 20)
    }

    pub(super) fn state(&self) -> Ref<'_, State> {
        self.state.borrow()
    }

    fn unavailable_since(&self) -> Option<Instant> {
        self.outage.borrow().as_ref().map(|(since, _)| *since)
    }

    /// Waits until the state has every change that was acknowledged before this call.
    pub(super) async fn sync(&self, deadline: Instant) -> Result<(), ApiError> {
        let last = self.started.get();
        self.wanted.notify_one();
        let mut confirmed = self.confirmed.subscribe();
        if timeout_at(deadline, confirmed.wait_for(|round| *round > last))
            .await
            .is_ok()
        {
            return Ok(());
        }
        let outage = self.outage.borrow();
        Err(unavailable(
            outage.as_ref().map_or(LOADING, |(_, reason)| reason),
        ))
    }

    /// Like [`Replica::sync`], but returns `false` once an outage has lasted for [`STALE_AFTER`].
    pub(super) async fn try_sync(&self) -> bool {
        self.sync(self.unavailable_since().unwrap_or_else(Instant::now) + STALE_AFTER)
            .await
            .is_ok()
    }

    /// Keeps the state current. Never returns.
    pub(super) async fn follow(&self, leader: &Leader, link: &RegistryLink) {
        let mut has_warned = false;
        link.set_outage(Some(LOADING.to_owned()));
        loop {
            self.started.set(self.started.get() + 1);
            let since = self.unavailable_since().unwrap_or_else(Instant::now);
            let position = self.state().position;
            let result = self.catch_up(leader).await;
            if self.state().position != position {
                link.forget_confirmed();
                link.set_importing(self.state().registry.is_importing());
            }
            self.outage
                .replace(result.clone().err().map(|reason| (since, reason)));
            if result.is_ok() || since.elapsed() >= STALE_AFTER {
                link.set_outage(result.clone().err());
            }
            match result {
                Ok(()) => {
                    self.confirmed.send_replace(self.started.get());
                    if std::mem::take(&mut has_warned) {
                        log::info!("the schema registry is available again");
                    }
                }
                Err(reason) => {
                    if since.elapsed() >= WARN_AFTER && !std::mem::replace(&mut has_warned, true) {
                        log::warn!(
                            "the schema registry serves only the schemas that it knows: {reason}"
                        );
                    }
                    sleep(RETRY_BACKOFF).await;
                }
            }
            if self.unavailable_since().is_none() || self.confirmed.is_closed() {
                let _ = timeout(POLL_INTERVAL, self.wanted.notified()).await;
            }
        }
    }

    async fn catch_up(&self, leader: &Leader) -> Result<(), String> {
        let confirmation = leader.confirm_metadata().await;
        let Some((_, start)) = leader.locate() else {
            confirmation?;
            self.state.replace(State {
                is_complete: true,
                ..State::default()
            });
            return Ok(());
        };
        let mut position = self.state().continuation(start);
        let is_replaced = self.state().is_complete && position.is_none();
        let target = if is_replaced {
            position = self.successor.borrow().continuation(start);
            &self.successor
        } else {
            &self.state
        };
        loop {
            let chunk = leader.read(position.unwrap_or(start)).await?;
            if position.is_none() {
                target.take();
            }
            if target.borrow_mut().apply(
                position.unwrap_or(start),
                chunk,
                self.replay_bytes_max(),
            )? {
                break;
            }
            position = target.borrow().position;
        }
        if !target.borrow().is_complete {
            return Err(format!(
                "the new leader of {SCHEMAS} waits for its in-sync replicas"
            ));
        }
        if is_replaced {
            let previous = self.state.replace(self.successor.take());
            if previous.position.is_some_and(|it| it.topic == start.topic) {
                self.state
                    .borrow_mut()
                    .registry
                    .continue_ids_of(&previous.registry);
            }
        }
        confirmation
    }
}
