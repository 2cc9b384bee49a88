//! Which partition a record goes to.
//!
//! Asked on the caller's thread for each record without a partition of its own. The default is that of
//! Kafka's Java client: the key decides, and records without one fill a batch before they go on to
//! another partition (KIP-480, KIP-794). Invariant: a key has the same partition here and there.

use std::fmt;
use std::sync::Arc;

use super::settings::ProducerSettings;

/// A partitioner of one's own, for [`Client::producer_with`](crate::Client::producer_with).
///
/// ```
/// use milena::client::Partitioner;
///
/// /// Letters to Prague go first.
/// struct PragueFirst;
///
/// impl Partitioner for PragueFirst {
///     fn partition(&self, _: &str, key: Option<&[u8]>, _: Option<&[u8]>, _: i32) -> Option<i32> {
///         (key == Some(b"prague")).then_some(0)
///     }
/// }
/// ```
pub trait Partitioner: Send + Sync + 'static {
    /// The partition, from 0 to below `partitions`, of a record with this key and value; `None` leaves it
    /// to the default.
    fn partition(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        partitions: i32,
    ) -> Option<i32>;
}

/// How partitions are chosen.
#[derive(Clone)]
pub(super) enum Partitioning {
    /// By the key, if there is one.
    ByKey,
    /// One batch after the other, whatever the keys.
    IgnoringKeys,
    /// One record after the other.
    RoundRobin,
    /// As the program says.
    Own(Arc<dyn Partitioner>),
}

impl Partitioning {
    pub(super) fn new(settings: &ProducerSettings) -> Partitioning {
        match (settings.is_round_robin, settings.ignores_keys) {
            (true, _) => Partitioning::RoundRobin,
            (false, true) => Partitioning::IgnoringKeys,
            (false, false) => Partitioning::ByKey,
        }
    }
}

impl fmt::Debug for Partitioning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Partitioning::ByKey => "ByKey",
            Partitioning::IgnoringKeys => "IgnoringKeys",
            Partitioning::RoundRobin => "RoundRobin",
            Partitioning::Own(_) => "Own",
        })
    }
}

/// The partition of a key among so many, at least one.
pub(super) fn of_key(key: &[u8], partitions: usize) -> usize {
    let positive = murmur2(key) & 0x7fff_ffff;
    positive as usize % partitions
}

/// The hash of Kafka's clients (`Utils.murmur2`).
fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MULTIPLIER: u32 = 0x5bd1_e995;
    // Longer keys than a record can have are not there.
    let mut hash = SEED ^ bytes.len() as u32;
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        let mut word = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        word ^= word >> 24;
        hash = hash.wrapping_mul(MULTIPLIER) ^ word.wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        for (place, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * place);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    hash ^ hash >> 15
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_hash_that_java_gives_them() {
        for (key, hash) in [
            ("", 275_646_681),
            ("a", -1_563_381_124),
            ("21", -973_932_308),
            ("abc", 479_470_107),
            ("foobar", -790_332_482),
            ("prague", -2_099_841_136),
            ("a-little-bit-long-string", -985_981_536),
            ("a-little-bit-longer-string", -1_486_304_829),
            (
                "lkjh234lh9fiuh90y23oiuhsafujhadof229phr9h19h89h8",
                -58_897_971,
            ),
        ] {
            assert_eq!(murmur2(key.as_bytes()).cast_signed(), hash, "{key}");
        }
    }

    #[test]
    fn a_key_whose_hash_is_negative_has_a_partition() {
        // (-2099841136 & 0x7fffffff) % 7
        assert_eq!(of_key(b"prague", 7), 47_642_512 % 7);
    }
}
