//! Reads: answered from memory, with a plan that the asker carries out.
//!
//! A replica's read also says how far its own log is. Invariant: that counts only when the replica is
//! the partition's and both logs are the same up to there.

use std::sync::Arc;

use actix::prelude::*;

use super::PartitionActor;
use super::messages::{FetchingReplica, Read, ReadAnswer, ReadFailure, ReadReply};
use super::replica_watch::WatchedBy;
use milena_metadata::BrokerImage;
use milena_replication::{FollowerFetch, Reader};
use milena_storage::{ReadError, ReadPlan};
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::model::{BrokerId, LeaderEpoch, Offset};
use milena_wire::protocol::fetch::AbortedTransaction;

impl Handler<Read> for PartitionActor {
    type Result = ();

    fn handle(&mut self, mut read: Read, ctx: &mut Context<Self>) {
        // Before the read: the log may grow at any moment.
        let ends = read.waker.is_some().then(|| self.ends());
        let mut reply = self.read(&read);
        self.count(&reply);
        if let (Some(mut waker), Some(ends), Ok(answer)) = (read.waker.take(), ends, &reply) {
            waker.begin(answer.plan.available(), read.bytes_max);
            if !waker.is_over() {
                self.waiting.push(reader_of(&read), waker, ends);
            }
        }
        if let (Some(session), Some(replica), Ok(answer)) =
            (read.watch.take(), read.replica, &mut reply)
        {
            answer.is_watched = self.watch(replica.id, read.offset, session);
        }
        read.slot.answer(reply);
        if read.replica.is_some() {
            // What it has may be committed now.
            self.carry_out(ctx);
        }
    }
}

impl PartitionActor {
    /// Remembers to tell a follower of more, if it has all there is. While it is not in sync it is to come
    /// again all the same: each fetch may be the one with which it is.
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

    /// Whether a follower of a throttled partition gets nothing for now. Those in sync always get all.
    fn waits(&self, replica: &Option<FetchingReplica>) -> bool {
        self.is_late(replica) && self.throttles.leader.free_at(self.clock.now()).is_some()
    }

    fn is_late(&self, replica: &Option<FetchingReplica>) -> bool {
        replica.is_some_and(|replica| !self.partition.is_in_sync(replica.id))
    }

    /// What a read says of the log of the broker that replicates with it.
    fn follower_of(&self, read: &Read) -> Option<FollowerFetch> {
        let replica = read.replica.filter(|replica| replica.id.0 >= 0)?;
        let told = self.told.load();
        let known = told.brokers.get(&replica.id);
        let is_alive = |known: &Arc<BrokerImage>| {
            !known.fenced && [-1, known.broker_epoch].contains(&replica.broker_epoch)
        };
        let (topic, index) = self.key;
        let partition = told
            .topic_by_id(&topic)
            .and_then(|topic| topic.partition(index));
        let is_usable =
            partition.is_some_and(|partition| !told.is_in_offline_directory(partition, replica.id));
        Some(FollowerFetch {
            follower: replica.id,
            broker_epoch: replica.broker_epoch,
            current_epoch: read.current_epoch,
            offset: read.offset,
            log_start: read.replica_log_start,
            may_join: is_usable && known.is_some_and(is_alive),
        })
    }

    fn read(&mut self, read: &Read) -> Result<ReadAnswer, ReadFailure> {
        let reader = reader_of(read);
        let bound = match read.any_replica {
            true => self
                .partition
                .read_bound_anywhere(reader, read.current_epoch)?,
            false => self.partition.read_bound(reader, read.current_epoch)?,
        };
        let nearest = self.partition.nearest(&read.nearer, read.offset);
        let follower = self.follower_of(read);
        if let Some(fetch) = &follower {
            self.partition.check_follower(fetch)?;
        }
        let diverging = self.divergence(read.last_fetched_epoch, read.offset)?;
        // A reader that has to go back, or elsewhere, is told so, and gets nothing.
        let is_throttled = follower.is_some() && self.is_throttled();
        let (offset, bound) = match (diverging, nearest) {
            (None, None) if is_throttled && self.waits(&read.replica) => (read.offset, read.offset),
            (None, None) => (read.offset, bound),
            _ => (self.reader.log_start_offset(), Offset::ZERO),
        };
        let plan = self
            .reader
            .plan(offset, read.bytes_max, bound, read.whole_first_batch)?;
        let is_slowed = is_throttled && self.is_late(&read.replica);
        if is_throttled {
            let leader = &self.throttles.leader;
            leader.count(plan.length(), !is_slowed, self.clock.now());
        }
        if let (Some(fetch), None) = (&follower, diverging) {
            let (now, effects) = (self.clock.now(), &mut self.effects);
            self.partition.handle_follower_fetched(fetch, now, effects);
            if !plan.is_empty() && self.partition.take_refusals(fetch.follower) {
                self.check(fetch.offset, read.bytes_max);
            }
        }
        let aborted = match reader {
            Reader::CommittedConsumer if !plan.is_empty() => self.aborted(read.offset, &plan)?,
            _ => Vec::new(),
        };
        Ok(ReadAnswer {
            high_watermark: self.partition.high_watermark(),
            last_stable_offset: self.last_stable_offset(),
            log_start_offset: plan.log_start_offset(),
            nearest,
            is_watched: false,
            is_settling: self.partition.is_settling(),
            diverging,
            threads: self.threads.clone(),
            counters: Arc::clone(self.gauges.topic()),
            throttles: is_slowed.then(|| Arc::clone(&self.throttles)),
            aborted,
            plan,
        })
    }

    /// Looks at what a follower does not take, away from here. Most often it has only waited for its turn.
    fn check(&self, from: Offset, bytes_max: usize) {
        let (reader, threads) = (self.reader.clone(), self.threads.clone());
        actix_rt::spawn(async move {
            // Threads that have ended belong to a broker that stops.
            let _ = threads.run(move || reader.check(from, bytes_max)).await;
        });
    }

    /// The aborted transactions in what was found from an offset on.
    fn aborted(&self, from: Offset, plan: &ReadPlan) -> Result<Vec<AbortedTransaction>, ReadError> {
        let aborted = self.reader.aborted_transactions(from, plan.next_offset())?;
        let told = aborted.iter().map(|transaction| AbortedTransaction {
            producer_id: transaction.producer_id,
            first_offset: transaction.first_offset,
        });
        Ok(told.collect())
    }

    /// Where a reader's log left ours, if the epoch of its last record tells so (KIP-595). An
    /// epoch this log never heard of tells nothing: such a reader is out of range, as in Kafka.
    fn divergence(
        &self,
        last_fetched_epoch: Option<LeaderEpoch>,
        offset: Offset,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ReadError> {
        let Some(asked) = last_fetched_epoch else {
            return Ok(None);
        };
        let known = self.reader.end_offset_for_epoch(asked);
        let log_start_offset = self.reader.log_start_offset();
        match known.filter(|(epoch, _)| *epoch != LeaderEpoch::NONE) {
            Some((epoch, end)) if offset >= log_start_offset => {
                Ok((epoch != asked || end < offset).then_some((epoch, end)))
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
