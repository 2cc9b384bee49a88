//! The only writer of `_schemas`, for one leader epoch.
//!
//! Invariants: at most one append is uncommitted, and it is acknowledged only once it is committed.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use actix::prelude::*;
use bytes::{Bytes, BytesMut};

use super::{Chunk, Record, Request, Response, ShardContext, TIMEOUT};
use crate::coordinator::append_queue::{AppendQueue, NextAppend};
use crate::coordinator::host::{Leadership, Resign, ShardArgs};
use crate::coordinator::log_replay::{LoadError, LogRecord, Replay, ReplayLimits};
use crate::coordinator::shard_log::{Loaded, Shard, ShardLog};
use crate::partition::messages::HighWatermarkMoved;
use crate::runtime::gather::Slot;
use milena_metadata::internal_topics::{SCHEMAS, is_owned_by_registry};
use milena_storage::ReadError;
use milena_wire::model::{BrokerId, Moment, Offset};
use milena_wire::protocol::EncodedRecord;
use milena_wire::record::Codec;

const CHUNK_BYTES: usize = 1 << 20;
/// How long a writer that had a conflict keeps its place without trying again.
const TURN_TIME: Duration = Duration::from_millis(250);
const WAITING_WRITERS_MAX: usize = 64;

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Call {
    pub(super) request: Request,
    pub(super) slot: Slot<Response>,
}

pub(crate) struct SchemaShard {
    context: Rc<ShardContext>,
    log: ShardLog,
    appends: AppendQueue<Slot<Response>>,
    /// The end of the log when this leader took over.
    inherited_end: Offset,
    log_end: Offset,
    /// The reply for the records before `log_end`.
    uncommitted: Option<Slot<Response>>,
    /// The writers that had a conflict, each with the time at which it loses its place. Without
    /// turns, the leader's own registry would always come first.
    waiting: VecDeque<(BrokerId, Moment)>,
}

/// The shard keeps no state, so its load only verifies the log.
pub(crate) struct Verification;

impl Replay for Verification {
    fn record(&mut self, _: LogRecord<'_>) -> Result<(), String> {
        Ok(())
    }
}

fn unavailable(reason: &str) -> Response {
    Response::Unavailable(reason.to_owned())
}

impl SchemaShard {
    pub(super) fn new(args: ShardArgs, context: Rc<ShardContext>) -> SchemaShard {
        SchemaShard {
            log: ShardLog::new(SCHEMAS, module_path!(), args, context.partitions.clone()),
            appends: AppendQueue::new(Codec::None, context.metadata.bytes_max()),
            inherited_end: Offset::ZERO,
            log_end: Offset::ZERO,
            uncommitted: None,
            waiting: VecDeque::new(),
            context,
        }
    }

    fn read(&self, from: Offset) -> impl Future<Output = Result<Chunk, LoadError>> + use<> {
        let high_watermark = self.log.high_watermark();
        let mut chunk = Chunk {
            batches: Vec::new(),
            next: from.max(high_watermark),
            high_watermark,
            is_complete: high_watermark >= self.inherited_end,
        };
        let Leadership { key, epoch } = self.log.leadership();
        let context = Rc::clone(&self.context);
        async move {
            if from >= high_watermark {
                return Ok(chunk);
            }
            let view = context.partitions.leader_view(key, epoch).await;
            let view = view.ok_or(LoadError::Absent)?;
            let threads = view.threads.clone();
            let read = threads.run(move || {
                let from = from.max(view.log_start_offset);
                let plan = view.plan_complete(from, CHUNK_BYTES, high_watermark)?;
                let plan = plan.ok_or(LoadError::MayBeLost(from))?;
                let mut batches = BytesMut::new();
                plan.read(&mut batches).map_err(ReadError::from)?;
                chunk.batches = batches.into();
                if plan.next_offset() > from {
                    chunk.next = plan.next_offset();
                }
                Ok(chunk)
            });
            read.await?
        }
    }

    /// Returns whether a writer may append at `end` now, and otherwise queues it.
    fn take_turn(&mut self, writer: BrokerId, end: Offset) -> bool {
        let now = self.context.clock.now();
        self.waiting.retain(|(_, expiry)| *expiry > now);
        let is_first = self
            .waiting
            .front()
            .is_none_or(|(first, _)| *first == writer);
        if is_first && end == self.log_end && !self.appends.is_in_flight() {
            self.waiting.pop_front();
            return true;
        }
        match self.waiting.iter_mut().find(|(id, _)| *id == writer) {
            Some((_, expiry)) => *expiry = now + TURN_TIME,
            None => self.waiting.push_back((writer, now + TURN_TIME)),
        }
        self.waiting.truncate(WAITING_WRITERS_MAX);
        false
    }

    fn append(&mut self, records: Vec<Record>, slot: Slot<Response>, ctx: &mut Context<Self>) {
        let ShardContext {
            metadata, clock, ..
        } = &*self.context;
        let encode = |(key, value): Record| EncodedRecord {
            key: key.into(),
            value: value.map(Bytes::from),
        };
        let records: Vec<_> = records.into_iter().map(encode).collect();
        if !is_owned_by_registry(&metadata.image(), SCHEMAS) {
            return slot.reply(unavailable("its registry does not own the topic"));
        }
        if !metadata.has_enough_replicas(self.log.partition()) {
            return slot.reply(unavailable("fewer than min.insync.replicas are in sync"));
        }
        if self.appends.batch_bytes(&records) > metadata.bytes_max() {
            return slot.reply(Response::TooLarge);
        }
        self.appends.push(slot, &records, None, clock.wall());
        let Some(NextAppend::Batch(batch)) = self.appends.pop() else {
            return;
        };
        let expected = self.log_end;
        let append = self.log.append(batch, clock.now() + TIMEOUT);
        ctx.spawn(append.into_actor(self).map(move |result, shard, ctx| {
            if shard.log.is_resigned() {
                return ctx.stop();
            }
            let Ok(base_offset) = result else {
                return drop(shard.appends.failed());
            };
            for (slot, end) in shard.appends.appended(base_offset) {
                shard.log_end = shard.log_end.max(end);
                // During a takeover, a last write of the other registry can come first.
                shard.uncommitted = (base_offset == expected).then_some(slot);
            }
            shard.acknowledge();
        }));
    }

    fn acknowledge(&mut self) {
        let is_committed = self.log.high_watermark() >= self.log_end;
        if let Some(slot) = self.uncommitted.take_if(|_| is_committed) {
            slot.reply(Response::Committed);
        }
    }
}

impl Shard for SchemaShard {
    type Loader = Verification;

    fn log(&mut self) -> &mut ShardLog {
        &mut self.log
    }

    fn loader(&self) -> (Verification, ReplayLimits) {
        let limits = ReplayLimits {
            chunk_bytes: CHUNK_BYTES,
            decompressed_bytes_max: self.context.settings.decompressed_bytes_max,
        };
        (Verification, limits)
    }

    fn serve(&mut self, loaded: Loaded<Verification>, _: &mut Context<Self>) {
        self.inherited_end = loaded.end;
        self.log_end = self.log_end.max(loaded.end);
    }
}

impl Actor for SchemaShard {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.load(ctx);
    }
}

impl Handler<Call> for SchemaShard {
    type Result = ();

    fn handle(&mut self, Call { request, slot }: Call, ctx: &mut Context<Self>) {
        let (Request::Read(position) | Request::Append { end: position, .. }) = request;
        let Leadership { key, epoch } = self.log.leadership();
        if (position.topic, position.epoch) != (key.0, epoch) {
            return slot.reply(unavailable("the leader is changing"));
        }
        if !self.log.is_serving() {
            return slot.reply(unavailable("it has not loaded the topic; see its log"));
        }
        match request {
            Request::Read(_) => {
                ctx.spawn(
                    self.read(position.offset)
                        .into_actor(self)
                        .map(|result, _, _| {
                            slot.reply(
                                result.map_or_else(
                                    |it| unavailable(&it.to_string()),
                                    Response::Records,
                                ),
                            );
                        }),
                );
            }
            Request::Append {
                writer, records, ..
            } => {
                if self.take_turn(writer, position.offset) {
                    self.append(records, slot, ctx);
                } else {
                    slot.reply(Response::Conflict);
                }
            }
        }
    }
}

impl Handler<HighWatermarkMoved> for SchemaShard {
    type Result = ();

    fn handle(&mut self, moved: HighWatermarkMoved, _: &mut Context<Self>) {
        self.log.advance_high_watermark(moved.0);
        // Until a takeover, another registry appends to the log.
        self.log_end = self.log_end.max(moved.0);
        self.acknowledge();
    }
}

impl Handler<Resign> for SchemaShard {
    type Result = ();

    fn handle(&mut self, _: Resign, ctx: &mut Context<Self>) {
        self.log.resign();
        self.uncommitted = None;
        if !self.appends.is_in_flight() {
            ctx.stop();
        }
    }
}
