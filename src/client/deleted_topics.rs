//! Judges a deleted topic before its restoration, for the command and the console.
//!
//! Invariant: the copies of a broker that has not responded count as unknown, never as missing or
//! intact.

use std::collections::BTreeSet;
use std::fmt::Display;

use milena_wire::model::deleted_topics::{
    DeletedPartition, DeletedTopic, DeletedTopics, ReplicaCopy,
};
use milena_wire::model::{BrokerId, Timestamp};

/// The most partitions or transactions that a message names.
const NAMED_MAX: usize = 10;

/// Something that a user should know before a restoration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Concern {
    /// Whether the restoration should go ahead only if the user insists.
    pub is_severe: bool,
    pub message: String,
}

/// Combines the lists of several brokers. The one with the newest metadata decides which topics
/// there are.
pub(crate) fn merge(mut lists: Vec<DeletedTopics>) -> Vec<DeletedTopic> {
    lists.sort_by_key(|list| list.metadata_version);
    let mut topics = lists.pop().unwrap_or_default().topics;
    let mut by_deletion = std::collections::HashMap::new();
    for topic in &mut topics {
        by_deletion.insert((topic.id, topic.deleted_at), topic);
    }
    for other in lists.into_iter().flat_map(|list| list.topics) {
        if let Some(topic) = by_deletion.get_mut(&(other.id, other.deleted_at)) {
            topic.reported_by.extend(other.reported_by);
            for (partition, other) in topic.partitions.iter_mut().zip(other.partitions) {
                partition.copies.extend(other.copies);
            }
        }
    }
    topics
}

/// Returns the copies that can lead without an unclean election.
fn usable(partition: &DeletedPartition) -> impl Iterator<Item = &ReplicaCopy> {
    let copies = partition.copies.iter();
    copies.filter(|copy| copy.is_intact && partition.in_sync.contains(&copy.broker))
}

/// Returns the copy that is most likely to lead.
fn best(partition: &DeletedPartition) -> Option<&ReplicaCopy> {
    let extent = |copy: &&ReplicaCopy| (copy.contents.start_offset, copy.contents.end_offset);
    (usable(partition).max_by_key(extent)).or_else(|| partition.copies.iter().max_by_key(extent))
}

/// Returns the size of one replica of each partition, or `None` if a partition has no known copy.
pub fn size_bytes(topic: &DeletedTopic) -> Option<u64> {
    let partitions = topic.partitions.iter();
    partitions
        .map(|partition| Some(best(partition)?.contents.size_bytes))
        .sum()
}

/// Returns the size of all known copies.
pub fn disk_bytes(topic: &DeletedTopic) -> u64 {
    let copies = topic
        .partitions
        .iter()
        .flat_map(|partition| &partition.copies);
    copies.map(|copy| copy.contents.size_bytes).sum()
}

/// Returns the size of the segments in the object store.
pub fn tiered_bytes(topic: &DeletedTopic) -> u64 {
    topic
        .partitions
        .iter()
        .map(|partition| partition.tiered_bytes)
        .sum()
}

/// Returns the partitions without a usable copy: those that have none, and those that may have one
/// on a broker that has not responded.
fn without_copy(topic: &DeletedTopic) -> (Vec<usize>, Vec<usize>) {
    let lacking = (0..topic.partitions.len())
        .filter(|index| usable(&topic.partitions[*index]).next().is_none());
    lacking.partition(|index| {
        topic.partitions[*index]
            .in_sync
            .iter()
            .all(|id| topic.reported_by.contains(id))
    })
}

/// Whether a partition certainly has no copy that can lead.
pub fn is_lost(topic: &DeletedTopic) -> bool {
    intact_copies(topic) == Some(0)
}

/// Returns the lowest number of intact copies that a partition has on the brokers that have responded,
/// or `None` if it is unknown whether each has one.
pub fn intact_copies(topic: &DeletedTopic) -> Option<usize> {
    let (lost, unknown) = without_copy(topic);
    let counts = topic
        .partitions
        .iter()
        .map(|partition| usable(partition).count());
    counts
        .min()
        .filter(|_| unknown.is_empty() || !lost.is_empty())
}

/// Whether only these brokers are known to have an intact copy of some partition.
pub fn depends_on(topic: &DeletedTopic, brokers: &[BrokerId]) -> bool {
    topic.partitions.iter().any(|partition| {
        usable(partition).next().is_some()
            && usable(partition).all(|copy| brokers.contains(&copy.broker))
    })
}

/// Returns the brokers that have lost their copy of a partition which another broker still has.
fn must_replicate(topic: &DeletedTopic) -> Vec<BrokerId> {
    let mut brokers = BTreeSet::new();
    for partition in &topic.partitions {
        let holders = Vec::from_iter(usable(partition).map(|copy| copy.broker));
        let has_lost = |id: &&BrokerId| topic.reported_by.contains(id) && !holders.contains(id);
        if !holders.is_empty() {
            brokers.extend(partition.in_sync.iter().filter(has_lost));
        }
    }
    Vec::from_iter(brokers)
}

/// Summarizes how many intact copies the partitions have.
pub fn describe_copies(topic: &DeletedTopic) -> String {
    let total = topic.partitions.len();
    let (lost, unknown) = without_copy(topic);
    match intact_copies(topic) {
        Some(0) => format!("none for {} of {total} partitions", lost.len()),
        Some(count) => count.to_string(),
        None => format!("unknown for {} of {total} partitions", unknown.len()),
    }
}

fn listed(items: &[impl Display]) -> String {
    let named = Vec::from_iter(items.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    match items.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

/// Returns what a restoration at `now` would lose or wait for. `configs` replace the topic's values.
pub fn concerns(
    topic: &DeletedTopic,
    configs: &[(String, String)],
    now: Timestamp,
) -> Vec<Concern> {
    let mut concerns = Vec::new();
    let mut add = |is_severe, message| concerns.push(Concern { is_severe, message });
    let (lost, unknown) = without_copy(topic);
    if !lost.is_empty() {
        add(
            true,
            format!(
                "no replica that was in sync has an intact copy of partitions {}; they would stay offline until `milena elect-leaders --election-type unclean` accepts the loss",
                listed(&lost)
            ),
        );
    }
    if !unknown.is_empty() {
        add(
            false,
            format!(
                "partitions {} stay offline until a broker with an intact copy is back",
                listed(&unknown)
            ),
        );
    }
    let replicating = must_replicate(topic);
    if !replicating.is_empty() {
        add(
            false,
            format!(
                "brokers {} have lost copies, possibly for lack of space, and will replicate those partitions again; check their free space",
                listed(&replicating)
            ),
        );
    }
    if let Some((is_most, retention_ms)) = expiring(topic, configs, now) {
        let (which, remedy) = if is_most {
            (
                "most or all",
                "restore the topic with a higher retention.ms",
            )
        } else {
            (
                "the oldest",
                "raise retention.ms with the restoration, or right after it",
            )
        };
        add(
            is_most,
            format!(
                "{which} records are older than retention.ms={retention_ms}, so retention will delete them within minutes; to keep them, {remedy}"
            ),
        );
    }
    let partitions = topic.partitions.iter().enumerate();
    let open = Vec::from_iter(partitions.flat_map(|(index, partition)| {
        let open = best(partition)
            .into_iter()
            .flat_map(|copy| &copy.contents.open_transactions);
        open.map(move |(producer, first)| {
            format!("producer {producer} from offset {first} of partition {index}")
        })
    }));
    if !open.is_empty() {
        add(
            false,
            format!(
                "transactions that were open at the deletion are aborted, although they may have committed in other topics: {}",
                listed(&open)
            ),
        );
    }
    concerns
}

/// If records have exceeded the retention time, returns whether those cover most of the topic's time
/// span, and that time.
fn expiring(
    topic: &DeletedTopic,
    configs: &[(String, String)],
    now: Timestamp,
) -> Option<(bool, i64)> {
    let value = |key: &str| {
        configs
            .iter()
            .rfind(|(name, _)| name == key)
            .map(|(_, value)| value)
    };
    let retention_ms = match value("retention.ms") {
        Some(value) => value.parse().ok().filter(|ms| *ms >= 0)?,
        None => topic.retention_ms?,
    };
    let deletes = value("cleanup.policy").map_or(topic.deletes, |policy| policy.contains("delete"));
    let timestamps = topic.partitions.iter().flat_map(|partition| {
        let local = best(partition).map(|copy| &copy.contents);
        let local = local
            .into_iter()
            .flat_map(|contents| [contents.oldest, contents.newest]);
        local.chain([partition.tiered_newest]).flatten()
    });
    let ages = Vec::from_iter(
        timestamps
            .filter(|at| at.0 >= 0)
            .map(|at| now.0.saturating_sub(at.0)),
    );
    let (youngest, oldest) = (*ages.iter().min()?, *ages.iter().max()?);
    (deletes && oldest > retention_ms)
        .then_some((youngest.midpoint(oldest) > retention_ms, retention_ms))
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_wire::model::Offset;
    use milena_wire::model::deleted_topics::CopyContents;

    /// The list of a broker, for a partition that brokers 1 and 2 had in sync.
    fn list(broker: i32, is_intact: Option<bool>) -> DeletedTopics {
        let copy = is_intact.map(|is_intact| ReplicaCopy {
            broker: BrokerId(broker),
            is_intact,
            contents: CopyContents {
                size_bytes: 100,
                oldest: Some(Timestamp(1_000)),
                newest: Some(Timestamp(5_000)),
                ..CopyContents::default()
            },
        });
        let topic = DeletedTopic {
            retention_ms: Some(10_000),
            deletes: true,
            partitions: vec![DeletedPartition {
                in_sync: vec![BrokerId(1), BrokerId(2)],
                copies: Vec::from_iter(copy),
                ..DeletedPartition::default()
            }],
            reported_by: vec![BrokerId(broker)],
            ..DeletedTopic::default()
        };
        DeletedTopics {
            metadata_version: 1,
            topics: vec![topic],
        }
    }

    fn severities(topic: &DeletedTopic, configs: &[(&str, &str)], now: i64) -> Vec<bool> {
        let configs = Vec::from_iter(
            configs
                .iter()
                .map(|(key, value)| (key.to_string(), value.to_string())),
        );
        let concerns = concerns(topic, &configs, Timestamp(now));
        concerns.iter().map(|concern| concern.is_severe).collect()
    }

    #[test]
    fn a_silent_broker_is_not_taken_for_one_without_a_copy() {
        let silent = &merge(vec![list(1, None), list(3, Some(true))])[0];
        assert_eq!(describe_copies(silent), "unknown for 1 of 1 partitions");
        assert_eq!(severities(silent, &[], 0), [false]);
        let lost = &merge(vec![
            list(1, None),
            list(2, Some(false)),
            list(3, Some(true)),
        ])[0];
        assert_eq!(describe_copies(lost), "none for 1 of 1 partitions");
        assert_eq!(severities(lost, &[], 0), [true]);
        let whole = &merge(vec![
            list(1, Some(true)),
            list(2, Some(true)),
            list(3, Some(true)),
        ])[0];
        assert_eq!(describe_copies(whole), "2");
        assert_eq!((size_bytes(whole), disk_bytes(whole)), (Some(100), 300));
        assert_eq!(size_bytes(&merge(vec![list(1, None)])[0]), None);
    }

    #[test]
    fn a_lost_copy_is_a_concern_and_makes_the_other_one_indispensable() {
        let whole = &merge(vec![list(1, Some(true)), list(2, Some(true))])[0];
        assert!(severities(whole, &[], 0).is_empty());
        assert!(!depends_on(whole, &[BrokerId(1)]));
        let partial = &merge(vec![list(1, Some(true)), list(2, None)])[0];
        let concerns = concerns(partial, &[], Timestamp(0));
        assert!(!concerns[0].is_severe && concerns[0].message.starts_with("brokers 2 have lost"));
        assert!(depends_on(partial, &[BrokerId(1)]));
        assert!(!depends_on(partial, &[BrokerId(2)]));
    }

    #[test]
    fn expired_records_are_a_concern_unless_the_new_settings_keep_them() {
        let topic = &merge(vec![list(1, Some(true))])[0];
        assert!(severities(topic, &[], 11_000).is_empty());
        assert_eq!(severities(topic, &[], 12_000), [false]);
        assert_eq!(severities(topic, &[], 13_500), [true]);
        assert_eq!(severities(topic, &[], 16_000), [true]);
        assert!(severities(topic, &[("retention.ms", "-1")], 16_000).is_empty());
        assert!(severities(topic, &[("cleanup.policy", "compact")], 16_000).is_empty());
        assert_eq!(severities(topic, &[("retention.ms", "10")], 6_000), [true]);
    }

    #[test]
    fn open_transactions_are_named() {
        let mut list = list(1, Some(true));
        list.topics[0].partitions[0].copies[0]
            .contents
            .open_transactions = vec![(7, Offset(42))];
        let concerns = concerns(&merge(vec![list])[0], &[], Timestamp(0));
        assert!(
            concerns[0]
                .message
                .ends_with("producer 7 from offset 42 of partition 0")
        );
    }
}
