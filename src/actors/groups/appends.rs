//! Appends the steps of a shard's groups, and reports the results to the group actors.

use actix::prelude::*;

use super::messages::{AppendRecords, Appended, StepError};
use super::shard::GroupShardActor;
use crate::coordinator::append_queue::NextAppend;
use crate::coordinator::shard_log::AppendFailure;
use milena_wire::model::Offset;
use milena_wire::protocol::consumer_offsets::share::ShareRecord;
use milena_wire::protocol::consumer_offsets::{EncodedRecord, GroupRecord};

impl GroupShardActor {
    /// Queues a step for appending, or rejects it if it can never be appended.
    pub(super) fn queue_step(&mut self, step: AppendRecords, ctx: &mut Context<Self>) {
        if step
            .transaction
            .is_some_and(|producer| !self.is_transaction_open(producer))
        {
            return reject(step, StepError::TransactionEnded);
        }
        self.track_transaction(&step);
        let encoded: Result<Vec<EncodedRecord>, _> =
            step.records.iter().map(GroupRecord::encode).collect();
        let Ok(encoded) = encoded else {
            return reject(step, StepError::NameTooLong);
        };
        let bytes = self.appends.batch_bytes(&encoded);
        if bytes > self.appends.bytes_max
            && let Some(record) = step.records.first()
            && bytes
                > self
                    .context
                    .group_config(record.group())
                    .large_batch_bytes_max
        {
            return reject(step, StepError::TooLarge(bytes));
        }
        let transaction = step.transaction;
        self.appends
            .push(step, &encoded, transaction, self.context.now().wall);
        self.append_next(ctx);
    }

    pub(super) fn append_next(&mut self, ctx: &mut Context<Self>) {
        match self.appends.pop_flushing(needs_flush) {
            None => {}
            Some(NextAppend::Batch(batch)) => {
                let deadline = self.context.clock.now() + self.context.settings.commit_timeout;
                let append = self.log.append(batch, deadline);
                ctx.spawn(append.into_actor(self).map(|result, shard, ctx| {
                    match result {
                        Ok(base_offset) => shard.handle_appended(base_offset),
                        Err(failure) => shard.handle_append_failure(failure),
                    }
                    shard.after_append(ctx);
                }));
            }
            Some(NextAppend::Marker(marker)) => self.append_marker(marker, ctx),
            Some(NextAppend::Invalid(steps)) => {
                for step in steps {
                    reject(step, StepError::Failed);
                }
                self.append_next(ctx);
            }
        }
    }

    /// Returns the records to their groups for replay, and registers the groups that must be
    /// notified of the commit.
    fn handle_appended(&mut self, base_offset: Offset) {
        let high_watermark = self.log.high_watermark();
        for (step, end) in self.appends.appended(base_offset) {
            if end > high_watermark {
                self.waiting.push_back((end, step.group));
            }
            // If the group's actor has stopped, it has already dropped its callers.
            let _ = step.done.send(Ok(Appended {
                records: step.records,
                end,
                high_watermark,
            }));
        }
    }

    fn handle_append_failure(&mut self, failure: AppendFailure) {
        let error = match failure {
            AppendFailure::NotLeader => StepError::NotLeader,
            AppendFailure::ProducerFenced => StepError::Fenced,
            AppendFailure::Storage => StepError::Failed,
        };
        for step in self.appends.failed() {
            reject(step, error);
        }
    }
}

/// Whether a step lists the partitions that a share group has state for. Without that record, the
/// group would apply `share.auto.offset.reset` to them again, and could skip records.
fn needs_flush(step: &AppendRecords) -> bool {
    step.records.iter().any(|record| {
        matches!(
            record,
            GroupRecord::Share(ShareRecord::StatePartitions { .. })
        )
    })
}

fn reject(step: AppendRecords, error: StepError) {
    // If the group's actor has stopped, it has already dropped its callers.
    let _ = step.done.send(Err(error));
}
