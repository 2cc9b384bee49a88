//! Chooses the partition for records that do not specify one. Runs on the caller's thread.
//!
//! The default matches the Java client: a key maps to the same partition in both, and records
//! without a key fill one batch before switching partitions (KIP-480, KIP-794). The key
//! `partitioner` selects one of librdkafka's instead.

use std::fmt;
use std::sync::Arc;

use super::settings::ProducerSettings;

/// A custom partitioner for [`Client::producer_with`](crate::Client::producer_with).
///
/// ```
/// use milena::client::Partitioner;
///
/// /// Sends the key `prague` to partition 0.
/// struct PragueFirst;
///
/// impl Partitioner for PragueFirst {
///     fn partition(&self, _: &str, key: Option<&[u8]>, _: Option<&[u8]>, _: i32) -> Option<i32> {
///         (key == Some(b"prague")).then_some(0)
///     }
/// }
/// ```
pub trait Partitioner: Send + Sync + 'static {
    /// Returns the partition for a record, in `0..partitions`, or `None` to use the default
    /// partitioner.
    fn partition(
        &self,
        topic: &str,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        partitions: i32,
    ) -> Option<i32>;
}

/// The partitioning strategy of a producer.
#[derive(Clone)]
pub(super) enum Partitioning {
    /// Hashes the key. Records without a key use the sticky partitioner.
    ByKey(KeyHash),
    /// Like `ByKey`, but hashes a missing key as an empty one.
    ByKeyOrEmpty(KeyHash),
    /// Uses the sticky partitioner for all records.
    IgnoringKeys,
    /// Switches partitions for every record.
    RoundRobin,
    /// Uses the application's partitioner.
    Custom(Arc<dyn Partitioner>),
}

impl Partitioning {
    /// The values of librdkafka's key `partitioner`. The first is the default, and equals Java's.
    pub(super) const NAMED: [(&str, Partitioning); 7] = [
        ("murmur2_random", Partitioning::ByKey(KeyHash::Murmur2)),
        ("murmur2", Partitioning::ByKeyOrEmpty(KeyHash::Murmur2)),
        ("consistent_random", Partitioning::ByKey(KeyHash::Crc32)),
        ("consistent", Partitioning::ByKeyOrEmpty(KeyHash::Crc32)),
        ("fnv1a_random", Partitioning::ByKey(KeyHash::Fnv1a)),
        ("fnv1a", Partitioning::ByKeyOrEmpty(KeyHash::Fnv1a)),
        ("random", Partitioning::IgnoringKeys),
    ];

    pub(super) fn new(settings: &ProducerSettings) -> Partitioning {
        match (settings.is_round_robin, settings.ignores_keys) {
            (true, _) => Partitioning::RoundRobin,
            (false, true) => Partitioning::IgnoringKeys,
            (false, false) => settings.partitioner.clone(),
        }
    }
}

impl fmt::Debug for Partitioning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Partitioning::ByKey(_) => "ByKey",
            Partitioning::ByKeyOrEmpty(_) => "ByKeyOrEmpty",
            Partitioning::IgnoringKeys => "IgnoringKeys",
            Partitioning::RoundRobin => "RoundRobin",
            Partitioning::Custom(_) => "Custom",
        })
    }
}

/// The function with which a client maps keys to partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
#[non_exhaustive]
pub enum KeyHash {
    /// The default of Java, kafka-python, KafkaJS and franz-go.
    Murmur2,
    /// The default of librdkafka.
    Crc32,
    /// The default of Sarama.
    Fnv1a,
}

impl KeyHash {
    /// Returns the partition for a key. `partitions` must be at least 1.
    pub fn partition(self, key: &[u8], partitions: usize) -> usize {
        let hash = match self {
            KeyHash::Murmur2 => murmur2(key) & 0x7fff_ffff,
            KeyHash::Crc32 => crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32IsoHdlc, key) as u32,
            KeyHash::Fnv1a => fnv1a(key).cast_signed().unsigned_abs(),
        };
        hash as usize % partitions
    }
}

fn fnv1a(bytes: &[u8]) -> u32 {
    let mix = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, mix)
}

/// The hash function of the Java client (`Utils.murmur2`).
fn murmur2(bytes: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MULTIPLIER: u32 = 0x5bd1_e995;
    // A key's length always fits in 32 bits.
    let mut hash = SEED ^ bytes.len() as u32;
    let (words, rest) = bytes.as_chunks::<4>();
    for word in words {
        let mut word = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        word ^= word >> 24;
        hash = hash.wrapping_mul(MULTIPLIER) ^ word.wrapping_mul(MULTIPLIER);
    }
    if !rest.is_empty() {
        for (index, byte) in rest.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * index);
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
    fn murmur2_matches_the_java_client() {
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
    fn negative_hash_maps_to_a_valid_partition() {
        // (-2099841136 & 0x7fffffff) % 7
        assert_eq!(KeyHash::Murmur2.partition(b"prague", 7), 47_642_512 % 7);
    }
}
