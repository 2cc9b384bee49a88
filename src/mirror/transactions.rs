//! Reads the outcomes of the source's transactions, so that a job can repeat its last commit here.
//!
//! A coordinator forgets the partitions of a finished transaction, so they are found through the
//! producers of each partition. Invariant: no outcome is returned for a producer that has written to
//! a partition whose records are not all copied, unless the login may not read that partition.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use milena_client::{Admin, ClientError, ProducerState, TransactionFilter, TransactionListing};
use milena_metadata::mirrors::TransactionOutcome;
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, TopicPartition};

/// A partition that Flink writes to can have a producer for each checkpoint of a day.
const PARTITIONS_PER_REQUEST_MAX: usize = 16;
/// Beyond this number of producers, the older half is dropped.
const WRITERS_MAX: usize = 200_000;
/// One promotion does not displace all outcomes of the earlier ones.
const OUTCOMES_MAX: usize = TransactionOutcome::COUNT_MAX / 2;
/// The topics whose transactional producers an inventory looks up.
const SAMPLED_TOPICS_MAX: usize = 200;
/// How often the ids of producers are requested.
const LISTINGS_MAX: usize = 3;
/// A transactional id that is described to learn whether the login may describe any.
const UNUSED_ID: &str = "milena-mirror-permission-probe";

/// The latest state of a transactional producer in any partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Writer {
    epoch: i32,
    /// Whether it has records in that epoch. Otherwise its last marker has raised the epoch, as in
    /// transaction version 2.
    has_records: bool,
    timestamp: i64,
}

impl Writer {
    fn of(producer: &ProducerState) -> Option<Writer> {
        producer.coordinator_epoch.map(|_| Writer {
            epoch: producer.producer_epoch,
            has_records: producer.last_sequence >= 0,
            timestamp: producer.last_timestamp,
        })
    }

    /// Returns the epoch of the last transaction's records, if the coordinator's state and epoch show
    /// that it was committed.
    fn committed_epoch(self, state: &str, epoch: i16) -> Option<i16> {
        let is_committed = state == "CompleteCommit" && self.epoch == i32::from(epoch);
        is_committed.then(|| epoch.saturating_sub(i16::from(!self.has_records)))
    }
}

/// Whether a promotion can read the outcomes.
pub(crate) enum Visibility {
    Complete,
    /// The source is older than Kafka 3.0.
    Unsupported,
    /// These topics have transactional producers whose ids the login may not describe.
    Hidden(BTreeSet<Arc<str>>),
    /// The same, although it may describe other ids. A source that has mirrored these records has no
    /// ids for them.
    Unlisted(BTreeSet<Arc<str>>),
}

/// Whether a retry cannot succeed, because the source lacks the request or denies it.
fn is_refusal(error: &ClientError) -> bool {
    is_unsupported(error)
        || matches!(
            error.code(),
            Some(
                ErrorCode::TopicAuthorizationFailed
                    | ErrorCode::TransactionalIdAuthorizationFailed
                    | ErrorCode::ClusterAuthorizationFailed
            )
        )
}

fn is_unsupported(error: &ClientError) -> bool {
    error.code() == Some(ErrorCode::UnsupportedVersion)
}

/// Passes on the producers of each partition that the source lets the mirror read.
async fn visit_producers(
    admin: &Admin,
    partitions: &[TopicPartition],
    visit: &mut dyn FnMut(&TopicPartition, Vec<ProducerState>),
) -> Result<(), ClientError> {
    for partitions in partitions.chunks(PARTITIONS_PER_REQUEST_MAX) {
        let described = admin.describe_producers(partitions.iter().cloned().collect_tree(), None);
        for (key, producers) in described.await? {
            match producers {
                Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {}
                producers => visit(&key, producers?),
            }
        }
    }
    Ok(())
}

/// Returns the transactional ids of these producers, as far as the source shows them. The brokers
/// respond at different times, and none lists an id whose coordinator moves in between, so the
/// missing ones are requested again.
async fn list(
    admin: &Admin,
    mut missing: BTreeSet<i64>,
) -> Result<Vec<TransactionListing>, ClientError> {
    let mut listings = Vec::new();
    for _ in 0..LISTINGS_MAX {
        if missing.is_empty() {
            break;
        }
        let filter = TransactionFilter {
            producer_ids: missing.iter().copied().collect(),
            ..TransactionFilter::default()
        };
        for listed in admin.list_transactions(filter).await?.into_values() {
            let listed = listed?.into_iter();
            listings.extend(listed.filter(|listing| missing.remove(&listing.producer_id)));
        }
    }
    Ok(listings)
}

/// Compares the transactional producers of these partitions with the ids that the source lists. If
/// the login may describe an arbitrary id, only the newest producer of a few partitions is compared.
pub(crate) async fn visibility(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> Result<Visibility, ClientError> {
    let result = async {
        let is_restricted = !may_describe_any_id(admin).await?;
        let topics = unlisted_producers(admin, partitions, is_restricted).await?;
        Ok(match (topics.is_empty(), is_restricted) {
            (true, _) => Visibility::Complete,
            (false, true) => Visibility::Hidden(topics),
            (false, false) => Visibility::Unlisted(topics),
        })
    };
    match result.await {
        Err(error) if is_unsupported(&error) => Ok(Visibility::Unsupported),
        result => result,
    }
}

async fn may_describe_any_id(admin: &Admin) -> Result<bool, ClientError> {
    let described = admin
        .describe_transactions(vec![UNUSED_ID.to_owned()])
        .await;
    match described.and_then(|mut each| each.remove(UNUSED_ID).transpose()) {
        Err(error) if is_unsupported(&error) => Err(error),
        Err(error) if is_refusal(&error) => Ok(false),
        Err(error) if error.code() != Some(ErrorCode::TransactionalIdNotFound) => Err(error),
        _ => Ok(true),
    }
}

/// Returns the topics that have a transactional producer whose id the source does not list.
async fn unlisted_producers(
    admin: &Admin,
    partitions: &[TopicPartition],
    checks_all: bool,
) -> Result<BTreeSet<Arc<str>>, ClientError> {
    let mut partitions = partitions.to_vec();
    if !checks_all {
        partitions.retain(|key| key.partition == 0);
        partitions.truncate(SAMPLED_TOPICS_MAX);
    }
    let mut topics = BTreeMap::new();
    let mut add = |key: &TopicPartition, mut producers: Vec<ProducerState>| {
        producers.retain(|producer| Writer::of(producer).is_some());
        producers.sort_by_key(|producer| Reverse(producer.last_timestamp));
        let room = if checks_all {
            WRITERS_MAX - topics.len()
        } else {
            1
        };
        for producer in producers.iter().take(room) {
            topics.insert(producer.producer_id, Arc::clone(&key.topic));
        }
    };
    visit_producers(admin, &partitions, &mut add).await?;
    let listed = match list(admin, topics.keys().copied().collect_tree()).await {
        Err(error) if is_refusal(&error) && !is_unsupported(&error) => Vec::new(),
        listed => listed?,
    };
    for listing in listed {
        topics.remove(&listing.producer_id);
    }
    Ok(topics.into_values().collect_tree())
}

/// Returns the outcomes of the producers that have written to the `promoted` partitions, which are
/// idle, and not to the `uncopied` ones. A source that does not show them has none. It
/// fails while the coordinator of such a producer still completes a transaction.
pub(crate) async fn outcomes(
    admin: &Admin,
    promoted: &[TopicPartition],
    uncopied: &[TopicPartition],
) -> Result<Vec<TransactionOutcome>, ClientError> {
    let (mut outcomes, mut ending) = match finished_in(admin, promoted).await {
        Err(error) if is_refusal(&error) => return Ok(Vec::new()),
        found => found?,
    };
    if outcomes.is_empty() && ending.is_empty() {
        return Ok(outcomes);
    }
    // This comes last, so that it also finds a transaction that has ended meanwhile.
    let mut remove_writers = |_: &TopicPartition, producers: Vec<ProducerState>| {
        let ids: BTreeSet<_> = producers
            .iter()
            .map(|producer| producer.producer_id)
            .collect_tree();
        outcomes.retain(|outcome| !ids.contains(&outcome.producer_id));
        ending.retain(|id| !ids.contains(id));
    };
    visit_producers(admin, uncopied, &mut remove_writers).await?;
    match ending.first() {
        None => Ok(outcomes),
        Some(id) => Err(ClientError::Refused {
            code: ErrorCode::ConcurrentTransactions,
            message: Some(format!("the last one of producer {id} is not complete yet")),
        }),
    }
}

/// Returns the outcomes of the producers of these partitions, and the producers whose coordinator
/// has decided on a transaction, but not yet recorded that all its markers are written.
async fn finished_in(
    admin: &Admin,
    partitions: &[TopicPartition],
) -> Result<(Vec<TransactionOutcome>, Vec<i64>), ClientError> {
    let mut writers = BTreeMap::new();
    let mut add = |_: &TopicPartition, producers| add_writers(&mut writers, producers);
    visit_producers(admin, partitions, &mut add).await?;
    let listed = list(admin, writers.keys().copied().collect_tree()).await?;
    let dated = listed.into_iter().filter_map(|listing| {
        let timestamp = writers.get(&listing.producer_id)?.timestamp;
        Some((listing.transactional_id, timestamp))
    });
    let ids = newest_of_each_family(dated.collect(), OUTCOMES_MAX);
    let mut described = admin.describe_transactions(ids.clone()).await?;
    let mut outcomes = Vec::new();
    let mut ending = Vec::new();
    for id in ids {
        let found = match described.remove(&id) {
            Some(Err(error)) if error.code() == Some(ErrorCode::TransactionalIdNotFound) => {
                continue;
            }
            None => continue,
            Some(found) => found?,
        };
        ending.extend(
            found
                .state
                .starts_with("Prepare")
                .then_some(found.producer_id),
        );
        let is_finished = ["Empty", "CompleteCommit", "CompleteAbort"].contains(&&*found.state);
        let writer = writers.get(&found.producer_id).filter(|_| is_finished);
        outcomes.extend(writer.map(|writer| TransactionOutcome {
            id_checksum: TransactionOutcome::checksum_of(&id),
            producer_id: found.producer_id,
            producer_epoch: found.producer_epoch,
            committed_epoch: writer.committed_epoch(&found.state, found.producer_epoch),
        }));
    }
    Ok((outcomes, ending))
}

fn add_writers(writers: &mut BTreeMap<i64, Writer>, producers: Vec<ProducerState>) {
    for producer in producers {
        if let Some(writer) = Writer::of(&producer) {
            let known = writers.entry(producer.producer_id).or_insert(writer);
            *known = writer.max(*known);
        }
    }
    if writers.len() > WRITERS_MAX {
        let mut times: Vec<_> = writers.values().map(|writer| writer.timestamp).collect();
        let median = *times.select_nth_unstable(writers.len() / 2).1;
        writers.retain(|_, writer| writer.timestamp > median);
    }
}

/// Selects up to `count` ids by their timestamps. Flink numbers the ids of a task by checkpoint, so
/// ids that differ only in their last digits are a family, and each family gets its turn.
fn newest_of_each_family(mut ids: Vec<(String, i64)>, count: usize) -> Vec<String> {
    ids.sort_by_key(|(_, timestamp)| Reverse(*timestamp));
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    let ranked = ids.iter().map(|(id, _)| {
        let family = id.trim_end_matches(|character: char| character.is_ascii_digit());
        let size = sizes.entry(family).or_default();
        *size += 1;
        (*size, id)
    });
    let mut ranked: Vec<_> = ranked.collect();
    ranked.sort_by_key(|(rank, _)| *rank);
    let selected = ranked.into_iter().take(count);
    selected.map(|(_, id)| id.clone()).collect()
}
