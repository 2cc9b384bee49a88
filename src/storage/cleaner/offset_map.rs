//! A bounded map from each key in the dirty range to its latest offset.
//!
//! An entry takes 24 bytes, because the key is replaced by a 128-bit hash (Kafka's
//! `SkimpyOffsetMap` uses MD5). The hash is seeded, so collisions cannot be crafted. The map starts
//! small and grows with its keys, up to the size that the dirty range can need. Invariant: while it
//! grows, it exceeds its limit by at most an eighth.

use std::hash::{DefaultHasher, Hasher};

use milena_wire::model::Offset;

/// The size of a slot: the hash and the offset plus one. Zero marks an empty slot.
const SLOT_BYTES: usize = 24;

/// The factor by which the map grows.
const GROWTH: usize = 8;
/// The most slots with which a round starts.
const FIRST_SLOTS_MAX: usize = 4096;

type Slot = [u64; 3];

/// The latest offset of each key, as collected by a compaction round.
pub struct OffsetMap {
    slots: Vec<Slot>,
    load_factor: f64,
    slots_max: usize,
    /// The number of slots to which the current round may grow.
    round_slots: usize,
    keys: usize,
    /// The number of keys that fit into `slots`.
    keys_max: usize,
    hashers: [DefaultHasher; 2],
}

impl std::fmt::Debug for OffsetMap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OffsetMap")
            .field("slots", &self.slots.len())
            .field("keys", &self.keys)
            .finish_non_exhaustive()
    }
}

/// The result of inserting a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Put {
    Done,
    Full,
}

impl OffsetMap {
    /// Creates a map of up to `bytes` bytes (one thread's share of `log.cleaner.dedupe.buffer.size`) that
    /// fills up to `load_factor` (`log.cleaner.io.buffer.load.factor`). `seed` must be random.
    pub fn new(bytes: usize, load_factor: f64, seed: [u8; 16]) -> OffsetMap {
        let hashers = [0u8, 1].map(|prefix| {
            let mut hasher = DefaultHasher::new();
            hasher.write(&seed);
            hasher.write_u8(prefix);
            hasher
        });
        let mut map = OffsetMap {
            slots: Vec::new(),
            load_factor: load_factor.clamp(0.01, 0.99),
            slots_max: (bytes / SLOT_BYTES).max(2),
            round_slots: 0,
            keys: 0,
            keys_max: 0,
            hashers,
        };
        map.begin(u64::MAX);
        map
    }

    /// Clears the map, for a round with at most `keys_expected` keys.
    pub(crate) fn begin(&mut self, keys_expected: u64) {
        let wanted = (keys_expected as f64 / self.load_factor).ceil() as usize;
        self.round_slots = wanted.saturating_add(1).clamp(2, self.slots_max);
        self.slots = Vec::new();
        self.keys = 0;
        self.grow();
    }

    /// Moves the keys into the next larger table. The sizes are such that the last step is a whole
    /// one.
    fn grow(&mut self) {
        let mut size = self.round_slots;
        while size > FIRST_SLOTS_MAX && size / GROWTH > self.slots.len() {
            size /= GROWTH;
        }
        let old = std::mem::replace(&mut self.slots, vec![[0; 3]; size]);
        self.keys_max = self.capacity_of(size);
        for slot in old.into_iter().filter(|slot| slot[2] != 0) {
            let at = self.place_of([slot[0], slot[1]]);
            self.slots[at] = slot;
        }
    }

    /// Returns the number of keys for a table. One slot stays empty, so that every probe ends.
    fn capacity_of(&self, slots: usize) -> usize {
        ((slots as f64 * self.load_factor) as usize).clamp(1, slots - 1)
    }

    /// Sets the latest offset of a key. Offsets must be inserted in ascending order.
    pub(crate) fn put(&mut self, key: &[u8], offset: Offset) -> Put {
        let (mut at, hash) = self.find(key);
        if self.slots[at][2] == 0 {
            while self.keys >= self.keys_max {
                if self.slots.len() == self.round_slots {
                    return Put::Full;
                }
                self.grow();
                at = self.place_of(hash);
            }
            self.keys += 1;
        }
        self.slots[at] = [hash[0], hash[1], offset.0.cast_unsigned().wrapping_add(1)];
        Put::Done
    }

    /// Returns the latest offset of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        let (at, _) = self.find(key);
        let noted = self.slots[at][2].checked_sub(1)?;
        Some(Offset(noted.cast_signed()))
    }

    /// Returns the index of the key's slot, and the key's hash.
    fn find(&self, key: &[u8]) -> (usize, [u64; 2]) {
        let [first, second] = &self.hashers;
        let hash = [first, second].map(|hasher| {
            let mut hasher = hasher.clone();
            hasher.write(key);
            hasher.finish()
        });
        (self.place_of(hash), hash)
    }

    /// Returns the index of the slot with this hash, or of the empty slot where it belongs.
    fn place_of(&self, hash: [u64; 2]) -> usize {
        let start = (u128::from(hash[0]) * self.slots.len() as u128) >> 64;
        let start = usize::try_from(start).unwrap_or(0);
        let (before, behind) = self.slots.split_at(start);
        let fits = |slot: &Slot| slot[2] == 0 || slot[..2] == hash;
        let behind = behind.iter().position(fits).map(|at| start + at);
        behind
            .or_else(|| before.iter().position(fits))
            .expect("one slot is always empty")
    }

    /// Returns the memory that the map has allocated, in bytes.
    #[doc(hidden)]
    pub fn bytes(&self) -> usize {
        self.slots.len() * SLOT_BYTES
    }

    /// Returns the number of keys in the map.
    pub fn keys(&self) -> usize {
        self.keys
    }

    /// Returns the capacity of the whole map in keys.
    pub fn keys_max(&self) -> usize {
        self.capacity_of(self.slots_max)
    }

    /// Returns the fraction of all slots in use (`max-buffer-utilization-percent`).
    pub fn utilization(&self) -> f64 {
        self.keys as f64 / self.slots_max as f64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Vec<u8> {
        format!("key {number}").into_bytes()
    }

    #[test]
    fn get_returns_the_latest_offset_of_each_key() {
        let mut map = OffsetMap::new(24 * 1000, 0.9, [7; 16]);
        map.begin(600);
        for offset in 0..1800 {
            assert_eq!(
                map.put(&key(offset % 600), Offset(offset as i64)),
                Put::Done
            );
        }
        for number in 0..600 {
            assert_eq!(map.get(&key(number)), Some(Offset(1200 + number as i64)));
        }
        assert_eq!(map.get(&key(600)), None);
        assert_eq!(map.get(b""), None);
        assert_eq!(map.keys(), 600);
    }

    #[test]
    fn full_map_updates_existing_keys_and_rejects_new_ones() {
        for load_factor in [0.5, 0.9, 1.0] {
            let mut map = OffsetMap::new(24 * 100, load_factor, [1; 16]);
            let taken: Vec<usize> = (0..200)
                .filter(|n| map.put(&key(*n), Offset(*n as i64)) == Put::Done)
                .collect();
            assert_eq!(taken, (0..map.keys_max()).collect::<Vec<_>>());
            assert_eq!(map.put(&key(0), Offset(500)), Put::Done);
            assert_eq!(map.get(&key(0)), Some(Offset(500)));
            assert_eq!(map.get(&key(199)), None);
        }
    }

    #[test]
    fn memory_follows_the_keys_and_not_the_limit_or_the_dirty_range() {
        let mut map = OffsetMap::new(128 << 20, 0.9, [1; 16]);
        map.begin(50_000_000);
        let mut sizes = Vec::new();
        for number in 0..100_000 {
            assert_eq!(map.put(&key(number), Offset(number as i64)), Put::Done);
            sizes.push(map.bytes() >> 10);
        }
        sizes.dedup();
        assert_eq!(sizes, [31, 255, 2047, 16_383]);
        assert!((0..100_000).all(|number| map.get(&key(number)) == Some(Offset(number as i64))));
    }

    #[test]
    fn begin_clears_the_map() {
        let mut map = OffsetMap::new(24 * 100, 0.9, [1; 16]);
        for expected in [1000, 3, 1000, 0] {
            map.begin(expected);
            for number in 0..50 {
                assert_eq!(map.get(&key(number)), None);
            }
            for number in 0..expected.min(3) as usize {
                assert_eq!(map.put(&key(number), Offset(0)), Put::Done);
            }
        }
    }

    #[test]
    fn hash_depends_on_the_seed() {
        let place = |seed| OffsetMap::new(24 * 100_000, 0.9, [seed; 16]).find(b"key");
        assert_ne!(place(1), place(2));
        assert_eq!(place(1), place(1));
    }
}
