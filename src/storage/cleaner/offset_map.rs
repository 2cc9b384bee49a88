//! A fixed-size map from each key in the dirty range to its latest offset.
//!
//! Each cleaner thread owns one and reuses it across rounds. An entry takes 24 bytes, because the
//! key is replaced by a 128-bit hash (Kafka's `SkimpyOffsetMap` uses MD5). The hash is seeded, so
//! collisions cannot be crafted. The map never grows, and a small log touches only the part it
//! needs.

use std::hash::{DefaultHasher, Hasher};

use milena_wire::model::Offset;

/// The size of a slot: the hash and the offset plus one. Zero marks an empty slot.
const SLOT_BYTES: usize = 24;

type Slot = [u64; 3];

/// The latest offset of each key, as collected by a compaction round.
pub struct OffsetMap {
    slots: Vec<Slot>,
    load_factor: f64,
    /// The number of slots used by the current round.
    used_slots: usize,
    keys: usize,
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
    /// Creates a map of `bytes` bytes (one thread's share of `log.cleaner.dedupe.buffer.size`) that
    /// fills up to `load_factor` (`log.cleaner.io.buffer.load.factor`). `seed` must be random.
    pub fn new(bytes: usize, load_factor: f64, seed: [u8; 16]) -> OffsetMap {
        let hashers = [0u8, 1].map(|prefix| {
            let mut hasher = DefaultHasher::new();
            hasher.write(&seed);
            hasher.write_u8(prefix);
            hasher
        });
        let mut map = OffsetMap {
            // Zeroed pages are mapped lazily, so unused slots take no physical memory.
            slots: vec![[0; 3]; (bytes / SLOT_BYTES).max(2)],
            load_factor: load_factor.clamp(0.01, 0.99),
            used_slots: 0,
            keys: 0,
            keys_max: 0,
            hashers,
        };
        map.begin(u64::MAX);
        map
    }

    /// Clears the map and sizes its used part for at most `keys_expected` keys.
    pub(crate) fn begin(&mut self, keys_expected: u64) {
        // Do not touch the slots of an empty map, which may not be mapped yet.
        if self.keys > 0 {
            self.slots[..self.used_slots].fill([0; 3]);
        }
        let wanted = (keys_expected as f64 / self.load_factor).ceil() as usize;
        self.used_slots = wanted.saturating_add(1).clamp(2, self.slots.len());
        // Keep one slot empty, so that every probe terminates.
        let loaded = (self.used_slots as f64 * self.load_factor) as usize;
        self.keys_max = loaded.clamp(1, self.used_slots - 1);
        self.keys = 0;
    }

    /// Sets the latest offset of a key. Offsets must be inserted in ascending order.
    pub(crate) fn put(&mut self, key: &[u8], offset: Offset) -> Put {
        let (at, hash) = self.find(key);
        let Some(slot) = self.slots.get_mut(at) else {
            return Put::Full;
        };
        if slot[2] == 0 {
            if self.keys >= self.keys_max {
                return Put::Full;
            }
            self.keys += 1;
        }
        *slot = [hash[0], hash[1], offset.0.cast_unsigned().wrapping_add(1)];
        Put::Done
    }

    /// Returns the latest offset of a key.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Offset> {
        let (at, _) = self.find(key);
        let noted = self.slots.get(at)?[2].checked_sub(1)?;
        Some(Offset(noted.cast_signed()))
    }

    /// Returns the key's hash and the index of its slot, or of the empty slot where it belongs.
    fn find(&self, key: &[u8]) -> (usize, [u64; 2]) {
        let [first, second] = &self.hashers;
        let hash = [first, second].map(|hasher| {
            let mut hasher = hasher.clone();
            hasher.write(key);
            hasher.finish()
        });
        let slots = self.slots.get(..self.used_slots).unwrap_or_default();
        let start = (u128::from(hash[0]) * slots.len() as u128) >> 64;
        let start = usize::try_from(start).unwrap_or(0);
        let (before, behind) = slots.split_at(start);
        let fits = |slot: &Slot| slot[2] == 0 || slot[..2] == hash;
        let found = match behind.iter().position(fits) {
            Some(at) => start + at,
            None => before.iter().position(fits).unwrap_or(usize::MAX),
        };
        (found, hash)
    }

    /// Returns the number of keys in the map.
    pub fn keys(&self) -> usize {
        self.keys
    }

    /// Returns the capacity of the whole map in keys.
    pub fn keys_max(&self) -> usize {
        ((self.slots.len() as f64 * self.load_factor) as usize).clamp(1, self.slots.len() - 1)
    }

    /// Returns the fraction of all slots in use (`max-buffer-utilization-percent`).
    pub fn utilization(&self) -> f64 {
        self.keys as f64 / self.slots.len() as f64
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
