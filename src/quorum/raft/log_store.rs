//! Implements openraft's log storage on top of `storage::quorum_log`.
//!
//! Owned by openraft's core task, which does not wait for appends to be flushed: a leader keeps
//! sending heartbeats and replicating meanwhile. The newest entries are cached, because openraft
//! reads every entry back to replicate and to apply it. Invariant: an entry that is not flushed yet
//! is in the cache.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::rc::Rc;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use tokio::time::Instant;

use super::disk::{DiskFailure, QuorumDisk};
use super::state::State;
use super::stored::{StoredEntry, StoredLogId, StoredVote};
use super::types::{Entry, LogId, QuorumTypes, Vote};
use milena_actors::runtime::probe::{self, Point};
use milena_wire::codec::{decode, encode};

/// The size of the entry cache. The newest entry is cached regardless of its size.
const CACHE_BYTES: usize = 4 << 20;
/// The approximate memory of a cached entry beyond its encoded size. It dominates for empty entries,
/// which each health check of the cluster appends.
const ENTRY_OVERHEAD_BYTES: usize = 200;
/// The size limit of one read for replication; openraft itself requests the whole range.
const READ_BYTES_MAX: usize = 8 << 20;

#[derive(Debug, Default)]
struct Cache {
    entries: BTreeMap<u64, (Entry, usize)>,
    bytes: usize,
}

impl Cache {
    fn push(&mut self, entry: Entry, encoded_bytes: usize) {
        let bytes = encoded_bytes.saturating_add(ENTRY_OVERHEAD_BYTES);
        self.bytes = self.bytes.saturating_add(bytes);
        self.entries.insert(entry.log_id.index, (entry, bytes));
    }

    /// Evicts the oldest entries until the cache fits. Only entries below `flushed_to` are on disk
    /// and can be evicted.
    fn evict(&mut self, flushed_to: u64) {
        while self.bytes > CACHE_BYTES
            && self.entries.len() > 1
            && let Some(oldest) = self.entries.first_entry()
            && *oldest.key() < flushed_to
        {
            let (_, bytes) = oldest.remove();
            self.bytes = self.bytes.saturating_sub(bytes);
        }
    }

    fn retain(&mut self, keep: impl Fn(u64) -> bool) {
        self.entries.retain(|index, _| keep(*index));
        self.bytes = self.entries.values().map(|(_, bytes)| bytes).sum();
    }

    /// Returns the entries of a range, or `None` if its start is not cached.
    fn read(&self, from: u64, to: u64, bytes_max: usize) -> Option<Vec<Entry>> {
        let (oldest, _) = self.entries.first_key_value()?;
        if *oldest > from {
            return None;
        }
        let mut bytes_read = 0;
        let cached = self.entries.range(from..to).take_while(|(_, (_, bytes))| {
            let is_wanted = bytes_read < bytes_max;
            bytes_read = bytes_read.saturating_add(*bytes);
            is_wanted
        });
        Some(cached.map(|(_, (entry, _))| entry.clone()).collect())
    }
}

/// The log store; clones read and write the same log.
#[derive(Debug, Clone)]
pub(super) struct LogStore {
    disk: QuorumDisk,
    cache: Rc<RefCell<Cache>>,
    state: Rc<State>,
}

impl LogStore {
    pub(super) fn new(disk: QuorumDisk, state: Rc<State>) -> LogStore {
        LogStore {
            disk,
            cache: Rc::default(),
            state,
        }
    }

    async fn read(&self, from: u64, to: u64, bytes_max: usize) -> Result<Vec<Entry>, DiskFailure> {
        if let Some(entries) = self.cache.borrow().read(from, to, bytes_max) {
            return Ok(entries);
        }
        self.disk
            .run(move |log| {
                let entries = log.read(from, to, bytes_max)?;
                entries
                    .iter()
                    .map(|bytes| StoredEntry::read(bytes))
                    .collect()
            })
            .await
    }

    /// Starts appending entries. They are readable when this returns; the future completes after
    /// the flush.
    fn write(
        &self,
        entries: Vec<Entry>,
    ) -> Result<impl Future<Output = Result<(), DiskFailure>> + use<>, DiskFailure> {
        let first = entries.first().map_or(0, |entry| entry.log_id.index);
        let encoded = entries
            .iter()
            .map(StoredEntry::write)
            .collect::<Result<Vec<Vec<u8>>, _>>()?;
        let end = first.saturating_add(encoded.len() as u64);
        for (entry, bytes) in entries.into_iter().zip(encoded.iter().map(Vec::len)) {
            self.state.wrote(bytes);
            self.cache.borrow_mut().push(entry, bytes);
        }
        let written = self.disk.begin(move |log| Ok(log.append(first, &encoded)?));
        let cache = Rc::clone(&self.cache);
        let timeouts = self.state.timeouts.clone();
        let began = Instant::now();
        Ok(async move {
            written.await?;
            timeouts.record_write(began.elapsed());
            cache.borrow_mut().evict(end);
            Ok(())
        })
    }

    async fn log_state(&self) -> Result<(Option<LogId>, Option<LogId>), DiskFailure> {
        let stored = self.disk.run(|log| {
            let purged = match log.purged_stamp() {
                Some(stamp) => Some(decode::<StoredLogId>(stamp)?),
                None => None,
            };
            Ok((purged, log.next_index()))
        });
        let (purged, next) = stored.await?;
        let purged = purged.map(LogId::from);
        let newest = match next.checked_sub(1) {
            Some(newest) => self.read(newest, next, READ_BYTES_MAX).await?,
            None => Vec::new(),
        };
        let last = newest.last().map(|entry| entry.log_id);
        Ok((purged, last.or(purged)))
    }

    async fn save(&self, vote: Vote) -> Result<(), DiskFailure> {
        let bytes = encode(&StoredVote::from(vote))?;
        self.disk.run(move |log| Ok(log.save_vote(&bytes)?)).await
    }
}

/// Converts a range to the half-open bounds `from..to`.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let from = match range.start_bound() {
        Bound::Included(from) => *from,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let to = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(to) => *to,
        Bound::Unbounded => u64::MAX,
    };
    (from, to)
}

impl RaftLogReader<QuorumTypes> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (from, to) = bounds(&range);
        // This method must return the whole range. Replication uses the limited one below.
        Ok(self.read(from, to, usize::MAX).await?)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.read(start, end, READ_BYTES_MAX).await?)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        if let Some(vote) = self.state.vote() {
            return Ok(Some(vote));
        }
        let vote = self.disk.run(|log| match log.read_vote()? {
            Some(bytes) => Ok(Some(decode::<StoredVote>(&bytes)?)),
            None => Ok(None),
        });
        let vote = vote
            .await?
            .map(|vote| self.state.without_own_leadership(vote.into()));
        if let Some(vote) = vote {
            self.state.set_vote(vote);
        }
        Ok(vote)
    }
}

impl RaftLogStorage<QuorumTypes> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<QuorumTypes>, io::Error> {
        let (last_purged_log_id, last_log_id) = self.log_state().await?;
        Ok(LogState {
            last_purged_log_id,
            last_log_id,
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        self.state.leader_watch.flush_vote(self.save(*vote)).await?;
        self.state.set_vote(*vote);
        Ok(())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<QuorumTypes>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let written = self.write(entries.into_iter().collect())?;
        milena_net::spawn(async move {
            callback.io_completed(written.await.map_err(io::Error::from));
        });
        Ok(())
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        let from = last_log_id.map_or(0, |last| last.index.saturating_add(1));
        let committed = self.state.last_applied();
        assert!(
            committed.is_none_or(|committed| committed.index < from),
            "the metadata log would be truncated from {from}, below committed entry {committed:?}"
        );
        self.disk
            .run(move |log| Ok(log.truncate_from(from)?))
            .await?;
        probe::reach(Point::MetadataTruncated);
        self.cache.borrow_mut().retain(|index| index < from);
        Ok(())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        let upto = log_id.index;
        let stamp = encode(&StoredLogId::from(log_id)).map_err(DiskFailure::from)?;
        self.disk
            .run(move |log| Ok(log.purge_to(upto, &stamp)?))
            .await?;
        self.cache.borrow_mut().retain(|index| index > upto);
        Ok(())
    }
}
