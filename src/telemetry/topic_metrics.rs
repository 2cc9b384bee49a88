//! Per-topic counters (Kafka's `BrokerTopicMetrics`).
//!
//! Part of [`Metrics`](super::metrics::Metrics). A partition keeps the [`TopicCounters`] of its
//! topic, so that an update is one atomic addition. The totals over all topics never decrease, even
//! when a topic is deleted.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use super::record_metrics::AppendedRecords;

/// A per-topic counter. The variants are in the order of [`TopicCount::ALL`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TopicCount {
    /// `MessagesInPerSec`: records appended by a leader.
    MessagesIn,
    /// `BytesInPerSec`: bytes appended by a leader.
    BytesIn,
    /// `BytesOutPerSec`: bytes sent to consumers.
    BytesOut,
    /// `ReplicationBytesInPerSec`: bytes replicated by a follower.
    ReplicationBytesIn,
    /// `ReplicationBytesOutPerSec`: bytes sent to followers.
    ReplicationBytesOut,
    /// `TotalProduceRequestsPerSec`: appends to a partition.
    ProduceRequests,
    /// `FailedProduceRequestsPerSec`: appends that failed with a storage error.
    FailedProduceRequests,
    /// `TotalFetchRequestsPerSec`: reads of a partition, except of an idle one by a consumer.
    FetchRequests,
    /// `FailedFetchRequestsPerSec`: reads that failed with a storage error.
    FailedFetchRequests,
}

const COUNTS: usize = 9;

impl TopicCount {
    /// All counters, in index order.
    pub const ALL: [TopicCount; COUNTS] = [
        TopicCount::MessagesIn,
        TopicCount::BytesIn,
        TopicCount::BytesOut,
        TopicCount::ReplicationBytesIn,
        TopicCount::ReplicationBytesOut,
        TopicCount::ProduceRequests,
        TopicCount::FailedProduceRequests,
        TopicCount::FetchRequests,
        TopicCount::FailedFetchRequests,
    ];
}

/// The values of a topic's counters, indexed by [`TopicCount`].
pub type TopicSums = [u64; COUNTS];

/// The counters of one topic.
#[derive(Debug, Default)]
pub struct TopicCounters([AtomicU64; COUNTS]);

impl TopicCounters {
    /// Increases a counter.
    pub fn add(&self, counter: TopicCount, more: u64) {
        self.0[counter as usize].fetch_add(more, Ordering::Relaxed);
    }

    /// Counts one write of a leader.
    pub fn appended(&self, written: AppendedRecords) {
        self.add(TopicCount::MessagesIn, written.records);
        self.add(TopicCount::BytesIn, written.bytes);
        let requests = written.batches + written.duplicates;
        self.add(TopicCount::ProduceRequests, requests);
    }

    fn sums(&self) -> TopicSums {
        self.0.each_ref().map(|count| count.load(Ordering::Relaxed))
    }
}

/// The counters of all topics. Clones share their values.
#[derive(Debug, Clone, Default)]
pub struct TopicMetrics(Arc<Mutex<Topics>>);

#[derive(Debug, Default)]
struct Topics {
    by_name: BTreeMap<Arc<str>, Arc<TopicCounters>>,
    /// The final values of topics that were removed.
    removed: TopicSums,
    /// Adding a topic prunes the map once it has this many entries.
    prune_at: usize,
}

impl Topics {
    /// Removes the topics whose counters are no longer held elsewhere.
    fn prune(&mut self) {
        self.by_name.retain(|_, counters| {
            let is_used = Arc::strong_count(counters) > 1;
            if !is_used {
                add(&mut self.removed, &counters.sums());
            }
            is_used
        });
        self.prune_at = 2 * self.by_name.len();
    }
}

/// A snapshot of the topic counters.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TopicFigures {
    /// The values per topic, sorted by name.
    pub by_topic: Vec<(Arc<str>, TopicSums)>,
    /// The totals, including removed topics.
    pub all: TopicSums,
}

impl TopicMetrics {
    /// Returns the counters of a topic. The caller should keep them, because this takes a lock.
    pub fn of(&self, topic: &Arc<str>) -> Arc<TopicCounters> {
        let mut topics = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = topics.by_name.get(topic) {
            return Arc::clone(known);
        }
        if topics.by_name.len() >= topics.prune_at {
            topics.prune();
        }
        let counters = Arc::<TopicCounters>::default();
        let kept = Arc::clone(&counters);
        topics.by_name.insert(Arc::clone(topic), kept);
        counters
    }

    /// Returns a snapshot, and removes the topics whose counters are no longer held elsewhere.
    pub fn look(&self) -> TopicFigures {
        let mut topics = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        topics.prune();
        let by_topic: Vec<_> = topics
            .by_name
            .iter()
            .map(|(topic, counters)| (Arc::clone(topic), counters.sums()))
            .collect();
        let mut all = topics.removed;
        for (_, sums) in &by_topic {
            add(&mut all, sums);
        }
        TopicFigures { by_topic, all }
    }
}

fn add(to: &mut TopicSums, more: &TopicSums) {
    for (to, more) in to.iter_mut().zip(more) {
        *to += more;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deleted_topic_stays_in_the_totals() {
        let metrics = TopicMetrics::default();
        let [kept, deleted] = ["kept", "deleted"].map(|name| metrics.of(&Arc::from(name)));
        kept.add(TopicCount::BytesIn, 5);
        metrics.of(&Arc::from("kept")).add(TopicCount::BytesIn, 1);
        deleted.add(TopicCount::BytesIn, 7);
        let bytes = |figures: &TopicFigures| figures.all[TopicCount::BytesIn as usize];
        let before = metrics.look();
        assert_eq!((before.by_topic.len(), bytes(&before)), (2, 13));
        drop(deleted);
        for _ in 0..2 {
            let after = metrics.look();
            assert_eq!((after.by_topic.len(), bytes(&after)), (1, 13));
            assert_eq!(&*after.by_topic[0].0, "kept");
        }
    }

    #[test]
    fn deleted_topics_do_not_accumulate_without_snapshots() {
        let metrics = TopicMetrics::default();
        for number in 0..100 {
            let counters = metrics.of(&Arc::from(format!("topic-{number}")));
            counters.add(TopicCount::BytesIn, 1);
        }
        assert_eq!(metrics.0.lock().unwrap().by_name.len(), 1);
        assert_eq!(metrics.look().all[TopicCount::BytesIn as usize], 100);
    }

    #[test]
    fn counters_are_listed_in_index_order() {
        for (place, count) in TopicCount::ALL.into_iter().enumerate() {
            assert_eq!(count as usize, place);
        }
    }
}
