//! Admits transactional ids to a shard, compacts the finished ones, and expires them.
//!
//! Invariants:
//! - An id is in at most one of the shard's two maps, and only a finished one is compact.
//! - Only compact ids expire early, so an open or prepared transaction never does.
//! - An id leaves the shard only by a tombstone in the log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;

use super::TransactionShardActor;
use super::entry::{TransactionEntry, quota_bytes};
use crate::coordinator::quota::QuotaPermit;
use milena_coordination::transaction::messages::{InitProducerId, TransactionError};
use milena_coordination::transaction::{Finished, Transaction, early_retention};
use milena_wire::model::{Moment, Offset, Timestamp, shown};

/// The memory of a compact id without its name: a slot in a half-full tree, and the name's header.
const COMPACT_BYTES: usize = 2 * size_of::<(Arc<str>, CompactId)>() + 16;
/// The use of the limit from which the ids of large holders, and those that rest, are compacted.
const COMPACTION_PERCENT: usize = 50;
const REST_TIME: Duration = Duration::from_secs(600);
/// The use from which every finished id is compacted.
const FULL_COMPACTION_PERCENT: usize = 75;
/// One round expires at most this part and this number of a shard's compact ids. The next round
/// then finds less pressure, and keeps the newer ids.
const ROUND_PART: usize = 16;
const ROUND_IDS_MAX: usize = 256;
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// How often new ids can make a shard search for room.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

struct CompactId {
    finished: Finished,
    permit: QuotaPermit,
}

/// The compact ids of a shard.
#[derive(Default)]
pub(super) struct CompactIds {
    ids: BTreeMap<Arc<str>, CompactId>,
    /// The offset after the last record of any of them.
    appended: Offset,
    /// Whether a round has written tombstones, and the next one is scheduled.
    is_expiring: bool,
    searched: Option<Moment>,
}

impl CompactIds {
    pub(super) fn transactions(&self) -> impl Iterator<Item = (&Arc<str>, Transaction)> {
        self.ids.iter().map(|(id, it)| (id, it.finished.restore()))
    }
}

/// Returns the compact form of an id if memory matters more than its history.
fn compact_form(id: &str, entry: &TransactionEntry, now: Timestamp) -> Option<Finished> {
    if entry.is_storing || !entry.waiting.is_empty() {
        return None;
    }
    let finished = entry.transaction.finished()?;
    let permit = &entry.permit;
    let is_wanted = match permit.level().percent() {
        FULL_COMPACTION_PERCENT.. => true,
        COMPACTION_PERCENT.. => permit.is_holder_large() || finished.idle_time(now) >= REST_TIME,
        _ => false,
    };
    // A restored id has the size of a compact one until its next record.
    (is_wanted || permit.amount() < quota_bytes(id, None)).then_some(finished)
}

impl TransactionShardActor {
    /// Creates the entry of an unknown id.
    pub(super) fn admit(
        &mut self,
        id: &Arc<str>,
        request: &InitProducerId,
        ctx: &mut Context<Self>,
    ) -> Result<(), TransactionError> {
        let quota = self.context.settings.quota.clone();
        let mut permit = quota.bytes.open_named(id);
        if request.producer.is_some() && self.may_have_expired_early(&permit) {
            // The record that fenced this producer may be gone, so only a new one may take the id.
            return Err(TransactionError::ProducerFenced);
        }
        let bytes = quota_bytes(id, None);
        let is_admitted = permit.try_add(bytes);
        // If only a refusal did this, one shard would give up new ids while others keep old ones.
        if !is_admitted || permit.level().percent() >= FULL_COMPACTION_PERCENT {
            self.search_for_room(ctx);
        }
        if !is_admitted && !permit.try_add(bytes) {
            if self.compact.is_expiring {
                return Err(TransactionError::ConcurrentTransactions);
            }
            quota.bytes.count_refusal();
            return Err(TransactionError::TooManyIds);
        }
        let transaction = Transaction::default();
        let entry = TransactionEntry::new(transaction, Offset::ZERO, permit, quota.decisions());
        self.ids.insert(Arc::clone(id), entry);
        Ok(())
    }

    fn search_for_room(&mut self, ctx: &mut Context<Self>) {
        let now = self.context.clock.now();
        let searched = self.compact.searched;
        if searched.is_none_or(|at| at + SEARCH_INTERVAL <= now) {
            self.compact.searched = Some(now);
            self.make_room(ctx);
        }
    }

    /// Whether this coordinator has expired ids of a family early, or an earlier one may have.
    fn may_have_expired_early(&self, permit: &QuotaPermit) -> bool {
        let settings = &self.context.settings;
        let is_enabled = settings.expiration_min < settings.expiration;
        let is_filling = permit.level().percent() >= COMPACTION_PERCENT;
        permit.has_evicted() || (is_enabled && is_filling && permit.is_holder_large())
    }

    /// Gives a compact id its full entry again.
    pub(super) fn restore(&mut self, id: &str) {
        if let Some((id, CompactId { finished, permit })) = self.compact.ids.remove_entry(id) {
            let decisions = self.context.settings.quota.decisions();
            let appended = self.compact.appended;
            let entry = TransactionEntry::new(finished.restore(), appended, permit, decisions);
            self.ids.insert(id, entry);
        }
    }

    /// Compacts an id if it is finished and the limit is filling up.
    pub(super) fn compact(&mut self, id: &str, now: Timestamp) {
        if let Some(finished) = self.ids.get(id).and_then(|it| compact_form(id, it, now)) {
            self.store_compactly(id, finished);
        }
    }

    /// Like [`Self::compact`], while the use does not include all shards yet. The ids of large
    /// holders are compacted at once, so that a restart does not inflate the use.
    pub(super) fn compact_loaded(&mut self, id: &str, now: Timestamp) {
        let large = self.ids.get(id).filter(|it| it.permit.is_holder_large());
        match large.and_then(|entry| entry.transaction.finished()) {
            Some(finished) => self.store_compactly(id, finished),
            None => self.compact(id, now),
        }
    }

    fn store_compactly(&mut self, id: &str, finished: Finished) {
        if let Some((id, entry)) = self.ids.remove_entry(id) {
            let mut permit = entry.permit;
            permit.resize((COMPACT_BYTES + id.len()).min(quota_bytes(&id, None) - 1));
            self.compact.appended = self.compact.appended.max(entry.appended);
            self.compact.ids.insert(id, CompactId { finished, permit });
        }
    }

    /// Compacts ids, and expires some early, as far as the use of the limit requires.
    pub(super) fn make_room(&mut self, ctx: &mut Context<Self>) {
        if self.context.settings.quota.level().percent() < COMPACTION_PERCENT {
            return;
        }
        let now = self.context.wall();
        for id in Vec::from_iter(self.ids.keys().cloned()) {
            self.compact(&id, now);
        }
        if self.early_retention().is_some() {
            self.expire_compact(ctx);
        }
    }

    fn early_retention(&self) -> Option<Duration> {
        let settings = &self.context.settings;
        let level = settings.quota.bytes.level();
        early_retention(level, settings.expiration, settings.expiration_min)
    }

    /// Writes the tombstones of the expired compact ids, in rounds.
    pub(super) fn expire_compact(&mut self, ctx: &mut Context<Self>) {
        if self.compact.is_expiring || !self.log.is_serving() {
            return;
        }
        let Some(now) = self.context.expiry_time() else {
            return;
        };
        let expired = self.oldest_expired(now);
        let Some(last) = expired.last().cloned() else {
            return;
        };
        let expiration = self.context.settings.expiration;
        for id in expired {
            self.restore(&id);
            let Some(entry) = self.ids.get_mut(&id) else {
                continue;
            };
            if !entry.transaction.is_expired(now, expiration) && entry.permit.mark_evicted() {
                log::info!(
                    "the oldest finished transactional ids of {} now expire early; raise milena.transactional.ids.max to keep them longer",
                    shown(entry.permit.holder())
                );
            }
            if let Some(step) = entry.expire(&id, now, Duration::ZERO) {
                self.store(step, ctx);
            }
        }
        self.compact.is_expiring = true;
        Self::continue_expiry(last, ctx);
    }

    /// Starts the next round once the `last` tombstone is appended. If that fails, the id is compact
    /// again, and the next sweep retries.
    fn continue_expiry(last: Arc<str>, ctx: &mut Context<Self>) {
        ctx.run_later(ROUND_PAUSE, move |shard, ctx| {
            if shard.ids.get(&last).is_some_and(|entry| entry.is_storing) {
                return Self::continue_expiry(last, ctx);
            }
            shard.compact.is_expiring = false;
            if !shard.compact.ids.contains_key(&last) {
                shard.expire_compact(ctx);
            }
        });
    }

    /// Returns the ids for one round of tombstones.
    fn oldest_expired(&self, now: Timestamp) -> Vec<Arc<str>> {
        let settings = &self.context.settings;
        let retention = self.early_retention();
        let threshold = settings.quota.bytes.eviction_threshold();
        let is_expired = |CompactId { finished, permit }: &CompactId| {
            finished.idle_time(now) >= settings.expiration
                || (permit.holder_amount() >= threshold
                    && retention.is_some_and(|it| finished.may_expire_early(now, it)))
        };
        let ids = &self.compact.ids;
        let mut expired: Vec<_> = ids
            .iter()
            .filter(|(_, compact)| is_expired(compact))
            .map(|(id, compact)| (compact.finished.idle_time(now), id))
            .collect();
        let count = ids.len().div_ceil(ROUND_PART).min(ROUND_IDS_MAX);
        if expired.len() > count {
            expired.select_nth_unstable_by(count, |one, other| other.0.cmp(&one.0));
            expired.truncate(count);
        }
        expired.into_iter().map(|(_, id)| Arc::clone(id)).collect()
    }
}
