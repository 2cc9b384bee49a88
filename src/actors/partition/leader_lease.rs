//! Decides whether a broker that has lost the controller may still act as the leader of a
//! partition.
//!
//! Heartbeat responses renew the lease for one session timeout. After that the controller may have
//! fenced the broker and elected other leaders. A follower that still fetches from this broker has
//! not been elected, so leadership is suspended only for partitions with an electable replica that
//! has stopped fetching. It resumes by itself when the controller or that replica is back. Records
//! written with `acks=all` are safe without the lease; it limits the loss of those written with
//! `acks=1` and moves clients to the new leader. A node without which the quorum has no majority
//! cannot be replaced unnoticed, and suspends nothing.
//!
//! A replaced leader still serves until its lease has expired and its followers count as silent,
//! and again after a delayed fetch. Its log is outdated then, so an error that a producer treats as
//! final is sent only if the lease [confirms](LeaderLease::confirms) the leadership.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwap;

use super::lookup::find;
use super::messages::PartitionKey;
use crate::runtime::clock::Clock;
use milena_metadata::{Image, PartitionImage};
use milena_wire::model::{BrokerId, Moment};

/// The time between two checks while a leadership is being confirmed.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(50);

/// The lease of one broker, shared by all its threads. It does not expire before its first renewal.
#[derive(Debug)]
pub struct LeaderLease {
    broker: BrokerId,
    clock: Clock,
    /// How long a follower that is alive may go without a fetch.
    fetch_timeout: Duration,
    expires_at: AtomicU64,
    is_interrupted: AtomicBool,
    is_in_every_majority: AtomicBool,
    last_fetches: Mutex<BTreeMap<BrokerId, Moment>>,
}

impl Default for LeaderLease {
    /// A lease that suspends no partition.
    fn default() -> LeaderLease {
        LeaderLease::new(BrokerId::NONE, Clock::system(), Duration::ZERO)
    }
}

impl LeaderLease {
    /// Creates the lease of `broker`. A follower counts as silent after `fetch_timeout` without a
    /// fetch.
    pub fn new(broker: BrokerId, clock: Clock, fetch_timeout: Duration) -> LeaderLease {
        LeaderLease {
            broker,
            clock,
            fetch_timeout,
            expires_at: AtomicU64::new(u64::MAX),
            is_interrupted: AtomicBool::new(false),
            is_in_every_majority: AtomicBool::new(false),
            last_fetches: Mutex::default(),
        }
    }

    /// Makes the lease expire after `remaining` from now.
    pub fn renew(&self, remaining: Duration) {
        let expires_at = self.clock.now() + remaining;
        self.expires_at.store(expires_at.0, Ordering::Relaxed);
    }

    /// Records whether a heartbeat has failed, and the broker has not caught up with the metadata
    /// since. The controller fences a broker before its lease expires if the connection closes.
    pub fn set_interrupted(&self, is_interrupted: bool) {
        self.is_interrupted.store(is_interrupted, Ordering::Relaxed);
    }

    /// Whether the controller may have fenced the broker without its knowledge.
    pub fn is_in_doubt(&self) -> bool {
        self.is_interrupted.load(Ordering::Relaxed) || self.is_expired()
    }

    /// Records whether the metadata quorum needs this node for every change.
    pub fn set_in_every_majority(&self, is_needed: bool) {
        self.is_in_every_majority
            .store(is_needed, Ordering::Relaxed);
    }

    /// Whether the broker has had no contact with an active controller for its session timeout.
    pub fn is_expired(&self) -> bool {
        let expires_at = self.expires_at.load(Ordering::Relaxed);
        expires_at != u64::MAX && expires_at <= self.clock.now().0
    }

    /// Records a fetch by a follower. Brokers that `image` does not know are ignored.
    pub fn record_fetch(&self, follower: BrokerId, image: &Image) {
        if image.brokers.contains_key(&follower) {
            self.last_fetches().insert(follower, self.clock.now());
        }
    }

    /// Returns the other brokers in `image` that have not fetched from this one within `timeout`.
    pub fn silent_followers(&self, image: &Image, timeout: Duration) -> Vec<BrokerId> {
        let others = image.brokers.keys().filter(|id| **id != self.broker);
        others
            .copied()
            .filter(|id| self.is_silent(*id, timeout))
            .collect()
    }

    fn is_silent(&self, follower: BrokerId, timeout: Duration) -> bool {
        self.last_fetch(follower)
            .is_none_or(|at| self.clock.now().since(at) > timeout)
    }

    fn last_fetch(&self, follower: BrokerId) -> Option<Moment> {
        self.last_fetches().get(&follower).copied()
    }

    /// Returns the other replicas that the controller could elect.
    fn successors<'a>(&'a self, partition: &'a PartitionImage) -> impl Iterator<Item = BrokerId> {
        partition
            .electable()
            .filter(|replica| *replica != self.broker)
    }

    /// Whether the metadata names this broker as the leader of a partition that another broker may
    /// lead by now.
    pub fn suspends(&self, partition: &PartitionImage) -> bool {
        if partition.leader != self.broker
            || !self.is_expired()
            || self.is_in_every_majority.load(Ordering::Relaxed)
        {
            return false;
        }
        self.successors(partition)
            .any(|replica| self.is_silent(replica, self.fetch_timeout))
    }

    /// Whether this broker still leads a partition. While the lease is in doubt, this waits until
    /// every possible successor has fetched again, for at most one and a half fetch timeouts.
    pub async fn confirms(&self, image: &ArcSwap<Image>, topic: &str, index: i32) -> bool {
        let mut counts_from = self.clock.now();
        if self.is_expired() {
            // The first fetches after an isolation may have been sent before it.
            counts_from = counts_from + self.fetch_timeout / 2;
        }
        loop {
            if let Some(leads) = self.leads(&image.load(), (topic, index), counts_from) {
                return leads;
            }
            if self.clock.now() > counts_from + self.fetch_timeout {
                return false;
            }
            tokio::time::sleep(CONFIRM_INTERVAL).await;
        }
    }

    /// Whether this broker leads a partition, if the fetches after `counts_from` show it.
    fn leads(&self, image: &Image, partition: (&str, i32), counts_from: Moment) -> Option<bool> {
        if self.broker == BrokerId::NONE {
            return Some(true);
        }
        let partition = image
            .topic(partition.0)
            .and_then(|topic| topic.partition(partition.1));
        let Some(partition) = partition.filter(|it| it.leader == self.broker) else {
            return Some(false);
        };
        let is_certain = !self.is_in_doubt()
            || self.is_in_every_majority.load(Ordering::Relaxed)
            || self
                .successors(partition)
                .all(|replica| self.last_fetch(replica) > Some(counts_from));
        is_certain.then_some(true)
    }

    /// Like [`suspends`](LeaderLease::suspends), for the partition with this key.
    pub fn suspends_key(&self, image: &Image, key: &PartitionKey) -> bool {
        self.is_expired() && find(image, key).is_some_and(|(_, partition)| self.suspends(partition))
    }

    /// Like [`suspends`](LeaderLease::suspends), for a partition of the topic with this name.
    pub fn suspends_named(&self, image: &Image, topic: &str, index: i32) -> bool {
        self.is_expired()
            && image
                .topic(topic)
                .and_then(|topic| topic.partition(index))
                .is_some_and(|partition| self.suspends(partition))
    }

    fn last_fetches(&self) -> MutexGuard<'_, BTreeMap<BrokerId, Moment>> {
        self.last_fetches
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}
