//! Replication that is slowed down on purpose, so that moving partitions leaves room for clients (Kafka's
//! `ReplicationQuotaManager`).
//!
//! Told of the metadata by `actors::fetcher`. Leaders ask before they give records to a follower that is
//! not in sync, fetchers before they go on with a partition that is behind. Invariants: who is in sync is
//! never slowed down; while nothing is throttled this costs a look at a flag.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_metadata::{Delta, Image, ResourceKind, ThrottledReplicas};
use milena_wire::model::{BrokerId, Moment};

/// How far one may be ahead of the rate. Fetches come in pieces, with pauses.
const AHEAD_MAX: Duration = Duration::from_secs(1);
/// How long others wait at the most for what went to those in sync (Kafka's window of eleven seconds).
const IN_SYNC_OWED_MAX: Duration = Duration::from_secs(11);
const LEADER: &str = "leader.replication.throttled.replicas";
const FOLLOWER: &str = "follower.replication.throttled.replicas";

/// The rates of leaders and of followers in bytes per second, as an image has them; `u64::MAX` is no limit.
pub type Rates = Arc<dyn Fn(&Image) -> [u64; 2] + Send + Sync>;

/// Both directions.
#[derive(Debug, Default)]
pub struct Throttles {
    /// What this broker's leaders send.
    pub leader: Throttle,
    /// What its followers take.
    pub follower: Throttle,
}

/// One direction.
#[derive(Debug, Default)]
pub struct Throttle {
    is_on: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    rate: Option<u64>,
    replicas: BTreeMap<Arc<str>, ThrottledReplicas>,
    /// When what went until now has been paid for, in microseconds after moment 0.
    paid_at: u64,
}

impl State {
    /// How many microseconds so many bytes take.
    fn price(&self, bytes: usize) -> u64 {
        let micros = |rate| u128::from(bytes as u64) * 1_000_000 / u128::from(rate);
        u64::try_from(self.rate.map_or(0, micros)).unwrap_or(u64::MAX)
    }
}

impl Throttles {
    /// Follows a change of the metadata.
    pub fn follow(&self, broker: BrokerId, image: &Image, delta: &Delta, rates: &Rates) {
        let set = delta.configs_changed.iter();
        let set = set.filter(|resource| resource.kind == ResourceKind::Topic);
        let set = set.map(|resource| resource.name.as_str());
        let touched = delta.topics_created.iter().chain(&delta.topics_deleted);
        for name in set.chain(touched.map(|topic| &*topic.name)) {
            let values = image.config(ResourceKind::Topic, name);
            let replicas = |key| {
                let text = values.and_then(|values| values.get(key))?;
                text.parse::<ThrottledReplicas>().ok()
            };
            self.leader.set_topic(broker, name, replicas(LEADER));
            self.follower.set_topic(broker, name, replicas(FOLLOWER));
        }
        let mut resources = delta.configs_changed.iter();
        if resources.any(|resource| resource.kind == ResourceKind::Broker) {
            let [leader, follower] = rates(image);
            self.leader.set_rate(leader);
            self.follower.set_rate(follower);
        }
    }
}

impl Throttle {
    /// Bytes per second from now on; `u64::MAX` is no limit.
    pub fn set_rate(&self, rate: u64) {
        self.change(|state| {
            let rate = (rate != u64::MAX).then_some(rate.max(1));
            if state.rate != rate {
                (state.rate, state.paid_at) = (rate, 0);
            }
        });
    }

    /// Which partitions of a topic are throttled on this broker.
    pub fn set_topic(&self, broker: BrokerId, topic: &str, replicas: Option<ThrottledReplicas>) {
        let here = replicas.map(|replicas| match replicas {
            ThrottledReplicas::All => ThrottledReplicas::All,
            ThrottledReplicas::Listed(mut listed) => {
                listed.retain(|(_, replica)| *replica == broker);
                listed.sort_unstable();
                ThrottledReplicas::Listed(listed)
            }
        });
        let here = here.filter(|here| *here != ThrottledReplicas::Listed(Vec::new()));
        if here.is_none() && !self.state().replicas.contains_key(topic) {
            return;
        }
        self.change(|state| {
            match here {
                Some(here) => state.replicas.insert(topic.into(), here),
                None => state.replicas.remove(topic),
            };
        });
    }

    /// Whether the traffic of a partition counts.
    pub fn applies_to(&self, topic: &str, partition: i32) -> bool {
        self.is_on.load(Ordering::Relaxed)
            && match self.state().replicas.get(topic) {
                Some(ThrottledReplicas::All) => true,
                Some(ThrottledReplicas::Listed(listed)) => {
                    let found = listed.binary_search_by_key(&partition, |(listed, _)| *listed);
                    found.is_ok()
                }
                None => false,
            }
    }

    /// So many bytes of a throttled partition went to a replica. What goes to one in sync may be above the rate for
    /// hours, and is not paid for afterwards.
    pub fn count(&self, bytes: usize, is_in_sync: bool, now: Moment) {
        let mut state = self.state();
        let micros = |moment: Moment| moment.0.saturating_mul(1000);
        let mut paid_at = state
            .paid_at
            .max(micros(now))
            .saturating_add(state.price(bytes));
        if is_in_sync {
            paid_at = paid_at.min(micros(now + IN_SYNC_OWED_MAX));
        }
        state.paid_at = state.paid_at.max(paid_at);
    }

    /// So many bytes that were counted did not go after all.
    pub fn take_back(&self, bytes: usize) {
        let mut state = self.state();
        state.paid_at = state.paid_at.saturating_sub(state.price(bytes));
    }

    /// When the next ones may go; `None` when they may now.
    pub fn free_at(&self, now: Moment) -> Option<Moment> {
        let paid_at = Moment(self.state().paid_at / 1000);
        let ahead = paid_at.since(now).checked_sub(AHEAD_MAX)?;
        (!ahead.is_zero()).then(|| now + ahead)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        change(&mut state);
        let is_on = state.rate.is_some() && !state.replicas.is_empty();
        self.is_on.store(is_on, Ordering::Relaxed);
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn throttle(replicas: &str) -> Throttle {
        let throttle = Throttle::default();
        throttle.set_topic(BrokerId(1), "t", Some(replicas.parse().unwrap()));
        throttle.set_rate(1000);
        throttle
    }

    #[test]
    fn it_applies_to_the_replicas_of_this_broker_that_are_listed() {
        let listed = throttle("0:1,1:2,2:1");
        let applies = [0, 1, 2].map(|partition| listed.applies_to("t", partition));
        assert_eq!(applies, [true, false, true]);
        assert!(throttle("*").applies_to("t", 7));
        assert!(!throttle("*").applies_to("u", 7));
        assert!(!throttle("0:2").is_on.load(Ordering::Relaxed));
        listed.set_topic(BrokerId(1), "t", None);
        assert!(!listed.applies_to("t", 0));
    }

    #[test]
    fn it_lets_through_what_the_rate_allows() {
        let throttle = throttle("*");
        let (mut now, mut sent) = (Moment(0), 0);
        while now < Moment(60_000) {
            match throttle.free_at(now) {
                Some(later) => now = later,
                None => {
                    throttle.count(300, false, now);
                    sent += 300;
                }
            }
        }
        assert!((60_000..62_000).contains(&sent), "{sent}");
        throttle.set_rate(u64::MAX);
        assert_eq!(throttle.free_at(now), None);
    }

    #[test]
    fn what_went_to_those_in_sync_holds_others_back_for_seconds_only() {
        let throttle = throttle("*");
        for second in 0..=3600 {
            throttle.count(10_000, true, Moment(1000 * second));
        }
        let now = Moment(3_600_000);
        assert_eq!(throttle.free_at(now), Some(Moment(3_610_000)));
        throttle.count(60_000, false, now);
        throttle.count(1, true, now);
        assert_eq!(throttle.free_at(now), Some(Moment(3_670_000)));
    }
}
