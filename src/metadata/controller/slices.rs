//! Splits large requests into slices that the controller plans and commits one after the other.
//!
//! The controller shares its thread with the quorum, so a long plan delays heartbeats and causes an
//! election. Only requests whose items succeed or fail independently are split. Invariant: the
//! merged reply has the same items in the same order as the reply to the whole request.

use super::requests::{Reply, Request};

/// The most work in one slice, in items. Planning and replaying a slice must fit between two
/// heartbeats even with a tenth of a core.
const SLICE_ITEMS: usize = 1_000;
/// A configuration value of this many bytes takes as long to check as one item.
const BYTES_PER_ITEM: usize = 50;

/// Partitions, or their results, by topic.
type ByTopic<T> = Vec<(String, Vec<T>)>;

impl Request {
    /// Returns the request itself if it is small or indivisible, and otherwise its slices in order.
    pub fn into_slices(self) -> Vec<Request> {
        match self {
            Request::ReassignPartitions {
                topics,
                allow_factor_change,
            } => split_topics(topics, |topics| Request::ReassignPartitions {
                topics,
                allow_factor_change,
            }),
            Request::ElectLeaders {
                election,
                topics: Some(topics),
            } => split_topics(topics, |topics| Request::ElectLeaders {
                election,
                topics: Some(topics),
            }),
            Request::AlterConfigs {
                resources,
                replace,
                validate_only,
            } => split(
                resources,
                |(_, operations)| {
                    let values = operations.iter().filter_map(|one| one.value.as_ref());
                    operations.len() + values.map(String::len).sum::<usize>() / BYTES_PER_ITEM
                },
                |resources| Request::AlterConfigs {
                    resources,
                    replace,
                    validate_only,
                },
            ),
            Request::DeleteTopics { topics } => {
                split(topics, |_| 1, |topics| Request::DeleteTopics { topics })
            }
            Request::AlterClientQuotas {
                changes,
                validate_only,
            } => split(
                changes,
                |change| change.values.len(),
                |changes| Request::AlterClientQuotas {
                    changes,
                    validate_only,
                },
            ),
            Request::AlterScramCredentials { changes } => split(
                changes,
                |_| 1,
                |changes| Request::AlterScramCredentials { changes },
            ),
            request => vec![request],
        }
    }
}

impl Reply {
    /// Appends the reply to the next slice of the same request.
    pub fn merge(&mut self, next: Reply) {
        match (self, next) {
            (Reply::ReassignPartitions(all), Reply::ReassignPartitions(next))
            | (Reply::AlterConfigs(all), Reply::AlterConfigs(next))
            | (Reply::AlterClientQuotas(all), Reply::AlterClientQuotas(next))
            | (Reply::AlterScramCredentials(all), Reply::AlterScramCredentials(next)) => {
                all.extend(next);
            }
            (Reply::DeleteTopics(all), Reply::DeleteTopics(next)) => all.extend(next),
            (Reply::ElectLeaders(all), Reply::ElectLeaders(mut next)) => {
                if let (Some(last), Some(first)) = (all.last_mut(), next.first())
                    && last.0 == first.0
                {
                    last.1.extend(next.remove(0).1);
                }
                all.extend(next);
            }
            (_, next) => debug_assert!(false, "a reply to a request that is not split: {next:?}"),
        }
    }
}

/// Groups items into at least one slice. An item that is too heavy gets a slice of its own.
fn split<T>(
    items: impl IntoIterator<Item = T>,
    weight: impl Fn(&T) -> usize,
    request: impl Fn(Vec<T>) -> Request,
) -> Vec<Request> {
    let mut slices = Vec::new();
    let mut slice = Vec::new();
    let mut total = 0;
    for item in items {
        let weight = weight(&item).max(1);
        if total + weight > SLICE_ITEMS && !slice.is_empty() {
            slices.push(request(std::mem::take(&mut slice)));
            total = 0;
        }
        total += weight;
        slice.push(item);
    }
    slices.push(request(slice));
    slices
}

/// Like [`split`], but also splits the partitions of one topic.
fn split_topics<T>(topics: ByTopic<T>, request: impl Fn(ByTopic<T>) -> Request) -> Vec<Request> {
    let mut parts = Vec::new();
    for (topic, partitions) in topics {
        let mut rest = partitions.into_iter();
        while rest.len() > SLICE_ITEMS {
            parts.push((topic.clone(), rest.by_ref().take(SLICE_ITEMS).collect()));
        }
        parts.push((topic, rest.collect::<Vec<T>>()));
    }
    split(parts, |(_, partitions)| partitions.len(), request)
}
