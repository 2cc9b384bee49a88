//! Routes requests for a group id or a transactional id to the shard that owns it.
//!
//! The hosts update the table and every arbiter reads it. A request for a shard that is not in the
//! table is dropped. The caller sees the dropped reply slot and returns NOT_COORDINATOR.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::prelude::*;
use arc_swap::ArcSwap;

/// Returns the partition of an internal topic that owns `id`: Kafka's `Utils.abs` of Java's
/// `String.hashCode`, modulo `partitions`. `None` if there are no partitions.
pub fn partition_of(id: &str, partitions: i32) -> Option<i32> {
    let hash = id.encode_utf16().fold(0i32, |hash, unit| {
        hash.wrapping_mul(31).wrapping_add(i32::from(unit))
    });
    // Kafka's `abs` maps `i32::MIN` to 0.
    hash.checked_abs().unwrap_or(0).checked_rem(partitions)
}

type Shards<S> = BTreeMap<i32, Addr<S>>;

/// The shards on this broker, by partition. Clones share the table.
pub struct ShardRouter<S: Actor> {
    shards: Arc<ArcSwap<Shards<S>>>,
}

impl<S: Actor> Clone for ShardRouter<S> {
    fn clone(&self) -> ShardRouter<S> {
        ShardRouter {
            shards: Arc::clone(&self.shards),
        }
    }
}

impl<S: Actor> Default for ShardRouter<S> {
    fn default() -> ShardRouter<S> {
        ShardRouter {
            shards: Arc::new(ArcSwap::from_pointee(BTreeMap::new())),
        }
    }
}

impl<S: Actor> ShardRouter<S> {
    /// Sends a message to the shard of a partition, or drops it if there is no such shard.
    pub fn send<M>(&self, partition: i32, message: M)
    where
        M: Message<Result = ()> + Send + 'static,
        S: Handler<M>,
        S::Context: ToEnvelope<S, M>,
    {
        if let Some(shard) = self.shards.load().get(&partition) {
            shard.do_send(message);
        }
    }

    /// Returns all shards on this broker.
    pub fn shards(&self) -> Vec<Addr<S>> {
        self.shards.load().values().cloned().collect()
    }

    /// Replaces the shards of the given partitions. `None` removes a shard.
    pub(super) fn change(&self, changes: &BTreeMap<i32, Option<Addr<S>>>) {
        // Hosts on other arbiters update other entries concurrently.
        self.shards.rcu(|shards| {
            let mut shards = Shards::clone(shards);
            for (partition, shard) in changes {
                match shard {
                    Some(shard) => shards.insert(*partition, shard.clone()),
                    None => shards.remove(partition),
                };
            }
            shards
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_matches_kafka() {
        // As `hashCode()` in Java: 0, 103, 98629247, -648006740, and 1772802 for two UTF-16 units.
        assert_eq!(partition_of("", 50), Some(0));
        assert_eq!(partition_of("g", 50), Some(3));
        assert_eq!(partition_of("group", 50), Some(47));
        assert_eq!(partition_of("console-consumer", 50), Some(40));
        assert_eq!(partition_of("🦀", 50), Some(2));
        // i32::MIN.
        assert_eq!(partition_of("polygenelubricants", 50), Some(0));
        assert_eq!(partition_of("g", 0), None);
    }
}
