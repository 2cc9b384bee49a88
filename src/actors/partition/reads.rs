//! Serves reads from memory, by returning a plan that the caller executes. For an offset that is
//! only in the remote tier, the caller gets a request for the tier reader instead, and for records
//! that may not be in the page cache a [`ColdRead`].
//!
//! A follower's read also reports its progress. Invariant: that progress counts only if the
//! follower is an assigned replica and its log does not diverge.

use std::sync::Arc;

use actix::prelude::*;

use super::PartitionActor;
use super::cold_read::{ColdRead, PlannedRead, aborted_in};
use super::lookup::tiered_log;
use super::messages::{FetchingReplica, Read, ReadFailure, ReadReply};
use super::mirror::end_of_epoch;
use super::session_watch::WatchedBy;
use milena_metadata::BrokerImage;
use milena_replication::{FetchRefusal, FollowerFetch, Reader, diverging_epoch};
use milena_storage::{ReadError, ReadPlan};
use milena_telemetry::topic_metrics::TopicCount;
use milena_tier::reader::TieredRead;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};

impl Handler<Read> for PartitionActor {
    type Result = ();

    fn handle(&mut self, mut read: Read, ctx: &mut Context<Self>) {
        // Take the bounds before the read, because the log can grow at any moment.
        let ends = read.waker.is_some().then(|| self.ends());
        let mut reply = self.read(&read).map_err(|failure| match failure {
            ReadFailure::Log(ReadError::Damaged(damage)) if self.partition.has_others_in_sync() => {
                ReadFailure::Repairing(damage)
            }
            other => other,
        });
        if let Err(ReadFailure::Log(ReadError::OffsetOutOfRange {
            log_start_offset: local_start,
            log_end_offset,
            ..
        })) = reply
            && self.remote().is_some()
        {
            reply = self.read_outside_local_log(&mut read, local_start, log_end_offset);
        }
        if let (Err(ReadFailure::MayBeLost), Some(follower)) = (&reply, read.replica) {
            self.note_blocked(follower.id, read.offset, read.last_fetched_epoch);
        }
        self.count(&reply);
        if let (Some(mut waker), Some(ends), Ok(planned)) = (read.waker.take(), ends, &reply) {
            waker.begin(planned.plan.available(), read.bytes_max);
            if !waker.is_over() {
                self.delayed_fetches.push(reader_of(&read), waker, ends);
            }
        }
        if let (Some(session), Ok(planned)) = (read.watch.take(), &mut reply) {
            planned.is_watched = match read.replica {
                Some(replica) => self.watch(replica.id, read.offset, session),
                None => self.watch_for_consumer(planned, read.committed_only, session),
            };
        }
        if let (None, Ok(planned)) = (read.replica, &mut reply)
            && planned.plan.available() == 0
        {
            planned.published = Some(self.published_bounds());
        }
        read.slot.reply(reply);
        if read.replica.is_some() {
            // The follower's progress may have advanced the high watermark.
            self.apply_effects(ctx);
        }
    }
}

impl PartitionActor {
    /// Registers the session of a follower that is at the log end, and returns whether the session
    /// may skip this partition. A follower outside the ISR must keep fetching it, because any fetch
    /// may let it join.
    fn watch(&mut self, replica: BrokerId, offset: Offset, session: WatchedBy) -> bool {
        self.watches.note_read(self.key, replica, &session);
        let log_end = self.partition.log_end_offset();
        if offset != log_end {
            return false;
        }
        let ends = (self.partition.high_watermark(), log_end);
        self.watches.push(replica, session, ends);
        self.partition.is_in_sync(replica)
    }

    /// Registers a consumer's session if its read has nothing to report, and returns whether the
    /// session may skip this partition.
    fn watch_for_consumer(
        &mut self,
        planned: &PlannedRead,
        committed_only: bool,
        session: WatchedBy,
    ) -> bool {
        let is_idle = planned.plan.available() == 0
            && !planned.plan.is_complete()
            && planned.tiered.is_none()
            && planned.diverging.is_none()
            && planned.nearest.is_none();
        if is_idle {
            let bounds = self.consumer_bounds();
            self.consumer_watches
                .push(self.key, session, committed_only, bounds);
        }
        // A stale high watermark turns the result into an error, which the next fetch must retry.
        is_idle && !planned.has_stale_high_watermark
    }

    fn count(&self, reply: &ReadReply) {
        let topic = self.gauges.topic();
        topic.add(TopicCount::FetchRequests, 1);
        if let Err(ReadFailure::Log(ReadError::Storage(_))) = reply {
            topic.add(TopicCount::FailedFetchRequests, 1);
        }
    }

    fn is_throttled(&self) -> bool {
        let leader = &self.throttles.leader;
        leader.applies_to(&self.name.topic, self.name.partition)
    }

    /// Whether the throttle withholds records from this follower for now. ISR members are never
    /// throttled.
    fn must_wait_for_throttle(&self, replica: &Option<FetchingReplica>) -> bool {
        self.is_out_of_sync(replica) && self.throttles.leader.free_at(self.clock.now()).is_some()
    }

    fn is_out_of_sync(&self, replica: &Option<FetchingReplica>) -> bool {
        replica.is_some_and(|replica| !self.partition.is_in_sync(replica.id))
    }

    /// Extracts the follower's progress and ISR eligibility from a replica's read.
    fn follower_of(&self, read: &Read) -> Option<FollowerFetch> {
        let replica = read.replica.filter(|replica| replica.id.0 >= 0)?;
        let image = self.latest_image.load();
        let known = image.brokers.get(&replica.id);
        let is_alive = |known: &Arc<BrokerImage>| {
            !known.fenced && [-1, known.broker_epoch].contains(&replica.broker_epoch)
        };
        let (topic, index) = self.key;
        let partition = image
            .topic_by_id(&topic)
            .and_then(|topic| topic.partition(index));
        let is_usable = partition
            .is_some_and(|partition| !image.is_in_offline_directory(partition, replica.id));
        Some(FollowerFetch {
            follower: replica.id,
            broker_epoch: replica.broker_epoch,
            current_epoch: read.current_epoch,
            offset: read.offset,
            log_start: read.replica_log_start,
            may_join: is_usable && known.is_some_and(is_alive),
        })
    }

    /// Checks the leader epoch, and returns the end of the records that the reader may see.
    fn read_bound(&self, read: &Read) -> Result<Offset, FetchRefusal> {
        let reader = reader_of(read);
        if read.any_replica {
            self.partition
                .read_bound_anywhere(reader, read.current_epoch)
        } else {
            self.partition.read_bound(reader, read.current_epoch)
        }
    }

    /// Handles a read of a tiered partition whose offset is out of the range of the local log.
    fn read_outside_local_log(
        &mut self,
        read: &mut Read,
        local_start: Offset,
        log_end_offset: Offset,
    ) -> ReadReply {
        let log_start_offset = self.log_start_for(local_start);
        let offset = read.offset;
        if read.replica.is_some() || !(log_start_offset..local_start).contains(&offset) {
            return Err(ReadFailure::Log(ReadError::OffsetOutOfRange {
                offset,
                log_start_offset,
                log_end_offset,
            }));
        }
        if self.remote().is_some_and(|remote| offset >= remote.end) {
            // Another replica may have these records, and the controller will then elect it.
            return Err(FetchRefusal::NotLeader.into());
        }
        let log = self
            .remote()
            .and_then(|remote| tiered_log(self.key.0, self.name.clone(), &remote, local_start));
        let Some(log) = log else {
            // Without a manifest, no records exist below the local log.
            read.offset = local_start;
            read.last_fetched_epoch = None;
            return self.read(read);
        };
        let bound = self.read_bound(read)?;
        let mut planned = self.planned(ReadPlan::empty(offset), local_start);
        if offset < bound {
            // The fetch waits for a download, not for appends.
            read.waker = None;
            planned.tiered = Some(Box::new(TieredRead {
                log,
                offset,
                bound,
                bytes_max: read.bytes_max,
                committed_only: read.committed_only,
            }));
        }
        Ok(planned)
    }

    /// Returns a reply with a plan and the partition's offsets.
    fn planned(&self, plan: ReadPlan, local_start: Offset) -> PlannedRead {
        PlannedRead {
            high_watermark: self.partition.high_watermark(),
            last_stable_offset: self.last_stable_offset(),
            log_start_offset: self.log_start_for(local_start),
            nearest: None,
            is_watched: false,
            published: None,
            has_stale_high_watermark: self.partition.has_stale_high_watermark(),
            diverging: None,
            threads: self.threads.clone(),
            counters: Arc::clone(self.gauges.topic()),
            throttled: None,
            cold: None,
            is_catching_up: false,
            aborted: Vec::new(),
            plan,
            tiered: None,
        }
    }

    /// Returns the offset to read from, unless the tier or another replica must serve it.
    fn local_offset(&self, read: &Read) -> Result<Offset, ReadFailure> {
        if read.replica.is_some() && self.has_moved_to_tier(read.offset, read.last_fetched_epoch) {
            Err(ReadFailure::MovedToTier)
        } else if !self.is_withheld(read.offset) {
            Ok(read.offset)
        } else if self.passes_gaps(read) {
            Ok(read.offset.max(self.reader.log_start_offset()))
        } else {
            Err(ReadFailure::MayBeLost)
        }
    }

    fn passes_gaps(&self, read: &Read) -> bool {
        read.replica
            .is_some_and(|replica| self.partition.missing_segments().may_pass(replica.id))
    }

    fn read(&mut self, read: &Read) -> Result<PlannedRead, ReadFailure> {
        let bound = self.read_bound(read)?;
        let nearest = self.partition.nearest(&read.nearer, read.offset);
        let follower = self.follower_of(read);
        if let Some(fetch) = &follower {
            self.partition.check_follower(fetch)?;
        }
        let from = self.local_offset(read)?;
        let diverging = self.divergence(read.last_fetched_epoch, from)?;
        // A reader that must truncate, or switch to another replica, gets no records.
        let is_throttled = follower.is_some() && self.is_throttled();
        let (offset, bound) = match (diverging, nearest) {
            (None, None) if is_throttled && self.must_wait_for_throttle(&read.replica) => {
                (from, from)
            }
            (None, None) => (from, bound),
            _ => (self.reader.log_start_offset(), Offset::ZERO),
        };
        let (plan, deferred) = self.reader.plan_or_defer(
            (offset, bound),
            read.bytes_max,
            read.whole_first_batch,
            self.clock.wall(),
        )?;
        let gap_guard = self.gap_guard.clone().filter(|_| !self.passes_gaps(read));
        if gap_guard.is_some() && self.stops_at_gap(offset, &plan) {
            return Err(ReadFailure::MayBeLost);
        }
        let bytes = deferred
            .as_ref()
            .map_or(plan.length(), |_| plan.available());
        let is_catching_up = follower.is_some() && self.is_out_of_sync(&read.replica);
        if is_throttled {
            let leader = &self.throttles.leader;
            leader.count(bytes, !is_catching_up, self.clock.now());
        }
        if let (Some(fetch), None) = (&follower, diverging) {
            let now = self.clock.now();
            let effects = &mut self.effects;
            self.partition.handle_follower_fetched(fetch, now, effects);
            if bytes > 0 && self.partition.take_repeated_fetches(fetch.follower) {
                self.verify_batches(fetch.offset, read.bytes_max);
            }
        }
        let committed_only = reader_of(read) == Reader::CommittedConsumer;
        let aborted = aborted_in(&self.reader, read.offset, &plan, committed_only)?;
        let local_start = plan.log_start_offset();
        let mut planned = self.planned(plan, local_start);
        if read.replica.is_some() {
            planned.log_start_offset = self.confirmed_start_for(local_start);
        }
        planned.nearest = nearest;
        planned.diverging = diverging;
        planned.throttled =
            (is_throttled && is_catching_up).then(|| (Arc::clone(&self.throttles), bytes));
        planned.is_catching_up = is_catching_up;
        planned.cold = deferred.map(|read| {
            Box::new(ColdRead::Deferred {
                read,
                committed_only,
                gap_guard,
            })
        });
        planned.aborted = aborted;
        Ok(planned)
    }

    /// Verifies on a disk thread the batches that a follower keeps refetching. Usually they are
    /// intact, and the follower was only delayed.
    fn verify_batches(&self, from: Offset, bytes_max: usize) {
        let reader = self.reader.clone();
        let threads = self.threads.clone();
        milena_net::spawn(async move {
            // The threads stop only when the broker shuts down.
            let _ = threads.run(move || reader.check(from, bytes_max)).await;
        });
    }

    /// Returns the diverging epoch and its end offset if the reader's log diverges from this one
    /// (KIP-595). As in Kafka, an epoch that this log cannot look up makes the offset out of range.
    fn divergence(
        &self,
        last_fetched_epoch: Option<LeaderEpoch>,
        offset: Offset,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ReadError> {
        let Some(last_epoch) = last_fetched_epoch else {
            return Ok(None);
        };
        let known = end_of_epoch(&self.reader, last_epoch, self.is_copy());
        let log_start_offset = self.reader.log_start_offset();
        match known.filter(|(epoch, _)| *epoch != LeaderEpoch::NONE) {
            Some(found) if offset >= log_start_offset => {
                Ok(diverging_epoch(last_epoch, offset, found))
            }
            _ => Err(ReadError::OffsetOutOfRange {
                offset,
                log_start_offset,
                log_end_offset: self.reader.log_end_offset(),
            }),
        }
    }
}

fn reader_of(read: &Read) -> Reader {
    match (read.replica, read.committed_only) {
        (Some(_), _) => Reader::Replica,
        (None, true) => Reader::CommittedConsumer,
        (None, false) => Reader::Consumer,
    }
}
