//! Replication throttles, which leave bandwidth for clients during reassignments (Kafka's
//! `ReplicationQuotaManager`).
//!
//! The fetcher manager applies metadata changes. A leader checks its throttle before it serves a
//! follower outside the ISR, and a fetcher checks before it continues with a lagging partition. ISR
//! members are never delayed. With no throttle configured, a check reads one flag.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use milena_metadata::{Delta, Image, ResourceKind, ThrottledReplicas};
use milena_storage::rate_limiter::RateLimiter;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, Moment};

/// How far traffic may run ahead of the rate, because fetches arrive in bursts.
const AHEAD_MAX: Duration = Duration::from_secs(1);
/// The longest delay that ISR traffic can cause for other replicas (Kafka's 11-second window).
const IN_SYNC_OWED_MAX: Duration = Duration::from_secs(11);
const LEADER: &str = "leader.replication.throttled.replicas";
const FOLLOWER: &str = "follower.replication.throttled.replicas";

/// Returns the leader and follower rates of an image in bytes per second. `u64::MAX` means
/// unlimited.
pub type Rates = Arc<dyn Fn(&Image) -> [u64; 2] + Send + Sync>;

/// The replication throttles of a broker.
#[derive(Debug, Default)]
pub struct Throttles {
    /// Limits the bytes that this broker sends as a leader.
    pub leader: Throttle,
    /// Limits the bytes that this broker fetches as a follower.
    pub follower: Throttle,
    /// Limits the bytes that this broker fetches for the new replicas of a rebalance.
    pub rebalance: Throttle,
}

/// The rate limiter for one direction.
#[derive(Debug, Default)]
pub struct Throttle {
    is_on: AtomicBool,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    rate: Option<u64>,
    replicas: BTreeMap<Arc<str>, ThrottledReplicas>,
    limiter: RateLimiter,
}

impl Throttles {
    /// Applies the changed throttle settings of a metadata image.
    pub fn follow(&self, broker: BrokerId, image: &Image, delta: &Delta, rates: &Rates) {
        let set = delta
            .configs_changed
            .iter()
            .filter(|resource| resource.kind == ResourceKind::Topic)
            .map(|resource| resource.name.as_str());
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
        if delta
            .configs_changed
            .iter()
            .any(|resource| resource.kind == ResourceKind::Broker)
        {
            let [leader, follower] = rates(image);
            self.leader.set_rate(leader);
            self.follower.set_rate(follower);
        }
        self.follow_rebalance(broker, image);
    }

    /// Returns the throttles that limit this broker's fetches of a partition.
    pub fn of_follower(&self, topic: &str, partition: i32) -> impl Iterator<Item = &Throttle> {
        [&self.follower, &self.rebalance]
            .into_iter()
            .filter(move |throttle| throttle.applies_to(topic, partition))
    }

    /// Throttles the replicas that the rebalance adds to this broker, until they join the ISR.
    fn follow_rebalance(&self, broker: BrokerId, image: &Image) {
        let rate = image.operations.throttle();
        let mut listed = BTreeMap::<Arc<str>, Vec<_>>::new();
        for (topic, index) in image
            .operations
            .started
            .keys()
            .take_while(|_| rate.is_some())
        {
            if let Some(topic) = image.topic_by_id(topic)
                && let Some(partition) = topic.partition(*index)
                && partition.special().adding.contains(&broker)
                && !partition.isr.contains(&broker)
            {
                let replicas = listed.entry(Arc::clone(&topic.name)).or_default();
                replicas.push((*index, broker));
            }
        }
        self.rebalance.set_rate(rate.unwrap_or(u64::MAX));
        self.rebalance.change(|state| {
            state.replicas = listed
                .into_iter()
                .map(|(topic, replicas)| (topic, ThrottledReplicas::Listed(replicas)))
                .collect_tree();
        });
    }
}

impl Throttle {
    /// Sets the rate in bytes per second. `u64::MAX` means unlimited.
    pub fn set_rate(&self, rate: u64) {
        self.change(|state| {
            let rate = (rate != u64::MAX).then_some(rate.max(1));
            if state.rate != rate {
                state.rate = rate;
                state.limiter = RateLimiter::new(rate.unwrap_or(0) as f64);
            }
        });
    }

    /// Sets a topic's throttled replicas, keeping only those on `broker`.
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

    /// Whether a partition's traffic is throttled.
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

    /// Charges `bytes` of a throttled partition. ISR traffic may exceed the rate for hours, so the
    /// debt that it causes is capped.
    pub fn count(&self, bytes: usize, is_in_sync: bool, now: Moment) {
        let mut state = self.state();
        if state.rate.is_none() {
            return;
        }
        if is_in_sync {
            state
                .limiter
                .record_up_to(bytes as u64, IN_SYNC_OWED_MAX, now);
        } else {
            state.limiter.record(bytes as u64, now);
        }
    }

    /// Refunds bytes that were charged but not sent.
    pub fn take_back(&self, bytes: usize) {
        self.state().limiter.refund(bytes as u64);
    }

    /// Corrects the charge of an out-of-sync replica from `charged` to `sent` bytes.
    pub fn correct(&self, charged: usize, sent: usize, now: Moment) {
        match sent.checked_sub(charged) {
            Some(0) => {}
            Some(more) => self.count(more, false, now),
            None => self.take_back(charged - sent),
        }
    }

    /// Returns the time at which traffic may resume, or `None` if it may flow now.
    pub fn free_at(&self, now: Moment) -> Option<Moment> {
        let ahead = self.state().limiter.wait(now).checked_sub(AHEAD_MAX)?;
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
    fn throughput_matches_the_rate() {
        let throttle = throttle("*");
        let mut now = Moment(0);
        let mut sent = 0;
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
    fn isr_traffic_delays_other_replicas_for_seconds_only() {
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
