//! Collects an iterator into a B-tree with little machine code.
//!
//! `Iterator::collect` sorts the items first, and compiles about 9 KB of sorting and loading code
//! for each iterator type. Insertion is compiled once for each type of tree in a crate.

/// Adds [`collect_tree`](CollectTree::collect_tree) to every iterator.
pub trait CollectTree: Iterator + Sized {
    /// Inserts the items into a new `BTreeMap` or `BTreeSet`. A repeated key gets its last value.
    ///
    /// Sorted items leave the nodes half full, so use `collect` for a large tree that is kept.
    fn collect_tree<T>(self) -> T
    where
        // `FromIterator` only guides type inference: a tree also implements `Extend` for references.
        T: Default + Extend<Self::Item> + FromIterator<Self::Item>,
    {
        let mut tree = T::default();
        tree.extend(self);
        tree
    }
}

impl<I: Iterator> CollectTree for I {}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_repeated_key_gets_its_last_value_as_with_collect() {
        let items = [(2, 'a'), (1, 'b'), (2, 'c')];
        let tree: BTreeMap<_, _> = items.into_iter().collect_tree();
        assert_eq!(tree, BTreeMap::from(items));
        assert_eq!(tree[&2], 'c');
    }
}
