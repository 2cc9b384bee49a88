//! An ordered map with a weight limit that evicts its least recently used entries.

use std::collections::BTreeMap;

#[derive(Debug)]
struct Entry<V> {
    value: V,
    weight: u64,
    last_used: u64,
}

/// The total weight exceeds the capacity only if the newest entry does so alone.
#[derive(Debug)]
pub(super) struct Lru<K, V> {
    entries: BTreeMap<K, Entry<V>>,
    by_use: BTreeMap<u64, K>,
    uses: u64,
    weight: u64,
    capacity: u64,
}

impl<K: Ord + Copy, V> Lru<K, V> {
    pub(super) fn new(capacity: u64) -> Lru<K, V> {
        Lru {
            entries: BTreeMap::new(),
            by_use: BTreeMap::new(),
            uses: 0,
            weight: 0,
            capacity,
        }
    }

    /// Returns a value and marks it as used.
    pub(super) fn get(&mut self, key: &K) -> Option<&V> {
        let entry = self.entries.get_mut(key)?;
        self.by_use.remove(&entry.last_used);
        self.uses += 1;
        entry.last_used = self.uses;
        self.by_use.insert(self.uses, *key);
        Some(&entry.value)
    }

    /// Returns the lowest key at or above `from`.
    pub(super) fn next_key(&self, from: K) -> Option<K> {
        self.entries.range(from..).next().map(|(key, _)| *key)
    }

    /// Inserts a value and returns those that were evicted or replaced.
    pub(super) fn insert(&mut self, key: K, value: V, weight: u64) -> Vec<V> {
        let mut evicted: Vec<V> = self.remove(&key).into_iter().collect();
        while self.weight + weight > self.capacity
            && let Some((_, oldest)) = self.by_use.pop_first()
        {
            evicted.extend(self.remove(&oldest));
        }
        self.uses += 1;
        self.weight += weight;
        self.by_use.insert(self.uses, key);
        let entry = Entry {
            value,
            weight,
            last_used: self.uses,
        };
        self.entries.insert(key, entry);
        evicted
    }

    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        let entry = self.entries.remove(key)?;
        self.by_use.remove(&entry.last_used);
        self.weight -= entry.weight;
        Some(entry.value)
    }

    #[cfg(test)]
    pub(super) fn weight(&self) -> u64 {
        self.weight
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_recently_used_entries_are_evicted() {
        let mut cache = Lru::new(10);
        for key in ['a', 'b', 'c'] {
            assert!(cache.insert(key, key, 3).is_empty());
        }
        cache.get(&'a');
        assert_eq!(cache.insert('d', 'd', 5), ['b', 'c']);
        assert_eq!(cache.insert('e', 'e', 99), ['a', 'd']);
        assert_eq!(cache.get(&'e'), Some(&'e'));
    }
}
