//! The directory tree of the simulated disk: visible entries, durable entries, and the unflushed
//! changes, which are numbered across all directories.
//!
//! A rename is atomic and stays within one directory. Applying the pending changes to the durable
//! entries yields the visible ones.

use std::collections::BTreeMap;
use std::path::{Component, Path};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::content::Content;
use milena_random::SplitMix64;

/// A file's content, shared by its directory entry and its open handles.
pub(super) type Inode = Arc<Mutex<Content>>;
type Directory = Arc<Mutex<Entries>>;

/// The target of a directory entry.
#[derive(Debug, Clone)]
pub(super) enum Node {
    File(Inode),
    Directory(Directory),
}

#[derive(Debug, Clone)]
enum Change {
    Link(String, Node),
    Unlink(String),
    Rename(String, String, Node),
}

/// The entries of one directory.
#[derive(Debug, Default)]
pub(super) struct Entries {
    pub(super) visible: BTreeMap<String, Node>,
    durable: BTreeMap<String, Node>,
    /// Unflushed changes with their global sequence numbers.
    pending: Vec<(u64, Change)>,
}

/// Locks `mutex`, ignoring poisoning: a panic cannot leave the data inconsistent.
pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Entries {
    fn apply(&mut self, change: Change) {
        match change {
            Change::Link(name, node) => {
                self.durable.insert(name, node);
            }
            Change::Unlink(name) => {
                self.durable.remove(&name);
            }
            Change::Rename(from, to, node) => {
                self.durable.remove(&from);
                self.durable.insert(to, node);
            }
        }
    }

    fn flush(&mut self) {
        for (_, change) in std::mem::take(&mut self.pending) {
            self.apply(change);
        }
    }
}

/// Selects the unflushed directory changes that survive a power loss.
#[derive(Debug, Clone, Copy)]
enum Survivors {
    /// All changes up to a sequence number, as on a journaling file system.
    UpTo(u64),
    /// Each change independently with this chance in percent, as is possible without a journal.
    Any(u64),
}

/// The whole directory tree.
#[derive(Debug, Default)]
pub(super) struct Namespace {
    root: Directory,
    changes: u64,
}

impl Namespace {
    fn directory(&self, path: &Path) -> Option<Directory> {
        let mut directory = Arc::clone(&self.root);
        for part in path.components() {
            let Component::Normal(name) = part else {
                continue;
            };
            let next = match lock(&directory).visible.get(name.to_str()?) {
                Some(Node::Directory(next)) => Arc::clone(next),
                _ => return None,
            };
            directory = next;
        }
        Some(directory)
    }

    fn place(&self, path: &Path) -> Option<(Directory, String)> {
        let name = path.file_name()?.to_str()?.to_owned();
        let parent = path.parent().unwrap_or(Path::new(""));
        Some((self.directory(parent)?, name))
    }

    pub(super) fn get(&self, path: &Path) -> Option<Node> {
        match self.place(path) {
            Some((directory, name)) => lock(&directory).visible.get(&name).cloned(),
            None => Some(Node::Directory(self.directory(path)?)),
        }
    }

    pub(super) fn file(&self, path: &Path) -> Option<Inode> {
        match self.get(path) {
            Some(Node::File(inode)) => Some(inode),
            _ => None,
        }
    }

    /// Lists a directory, sorted by name.
    pub(super) fn list(&self, path: &Path) -> Option<Vec<(String, Node)>> {
        let directory = self.directory(path)?;
        let entries = lock(&directory);
        let listed = entries.visible.iter();
        Some(listed.map(|(name, n)| (name.clone(), n.clone())).collect())
    }

    fn note(&mut self, entries: &mut Entries, change: Change) {
        self.changes += 1;
        entries.pending.push((self.changes, change));
    }

    /// Adds a directory entry. Returns `false` if the parent directory does not exist.
    pub(super) fn link(&mut self, path: &Path, node: Node) -> bool {
        let Some((directory, name)) = self.place(path) else {
            return false;
        };
        let mut entries = lock(&directory);
        entries.visible.insert(name.clone(), node.clone());
        self.note(&mut entries, Change::Link(name, node));
        true
    }

    pub(super) fn create_file(&mut self, path: &Path) -> Option<Inode> {
        let inode = Inode::default();
        self.link(path, Node::File(Arc::clone(&inode)))
            .then_some(inode)
    }

    /// Creates a directory and its parents. Returns `false` if a file is in the way.
    pub(super) fn create_dir_all(&mut self, path: &Path) -> bool {
        let mut ancestors: Vec<&Path> = path.ancestors().collect();
        ancestors.reverse();
        for ancestor in ancestors {
            match self.get(ancestor) {
                Some(Node::Directory(_)) => {}
                Some(Node::File(_)) => return false,
                None => {
                    self.link(ancestor, Node::Directory(Directory::default()));
                }
            }
        }
        true
    }

    /// Removes a directory entry and returns its target.
    pub(super) fn unlink(&mut self, path: &Path) -> Option<Node> {
        let (directory, name) = self.place(path)?;
        let mut entries = lock(&directory);
        let node = entries.visible.remove(&name)?;
        self.note(&mut entries, Change::Unlink(name));
        Some(node)
    }

    /// Renames an entry. Returns `false` if `from` does not exist or `to` is in another directory.
    pub(super) fn rename(&mut self, from: &Path, to: &Path) -> bool {
        let (Some((directory, old)), Some((target, new))) = (self.place(from), self.place(to))
        else {
            return false;
        };
        if !Arc::ptr_eq(&directory, &target) {
            return false;
        }
        let mut entries = lock(&directory);
        let Some(node) = entries.visible.remove(&old) else {
            return false;
        };
        entries.visible.insert(new.clone(), node.clone());
        self.note(&mut entries, Change::Rename(old, new, node));
        true
    }

    /// Makes a directory's entries durable. Returns `false` if it does not exist.
    pub(super) fn flush(&self, path: &Path) -> bool {
        let directory = self.directory(path);
        directory
            .map(|directory| lock(&directory).flush())
            .is_some()
    }

    /// Applies a random subset of the pending changes, then reverts to the durable entries.
    pub(super) fn lose_power(&mut self, random: &mut SplitMix64) {
        let survivors = if random.percent(60) {
            Survivors::UpTo(self.oldest_pending() + random.below(1 + self.span()))
        } else {
            Survivors::Any(random.pick(&[0, 30, 60, 90]))
        };
        lose(&self.root, survivors, random);
    }

    fn oldest_pending(&self) -> u64 {
        let mut oldest = self.changes;
        visit(&self.root, &mut |entries| {
            let first = entries.pending.first().map(|(at, _)| at.saturating_sub(1));
            oldest = oldest.min(first.unwrap_or(u64::MAX));
        });
        oldest
    }

    fn span(&self) -> u64 {
        self.changes - self.oldest_pending()
    }

    /// Makes all directories and file contents durable.
    pub(super) fn flush_all(&self) {
        visit(&self.root, &mut |entries| {
            entries.flush();
            for node in entries.visible.values() {
                if let Node::File(inode) = node {
                    let mut content = lock(inode);
                    content.flush();
                    content.flush_attribute();
                }
            }
        });
    }

    /// Returns all visible files.
    pub(super) fn files(&self) -> Vec<Inode> {
        let mut files = Vec::new();
        visit(&self.root, &mut |entries| {
            files.extend(entries.visible.values().filter_map(|node| match node {
                Node::File(inode) => Some(Arc::clone(inode)),
                Node::Directory(_) => None,
            }));
        });
        files
    }
}

fn visit(directory: &Directory, look: &mut dyn FnMut(&mut Entries)) {
    let mut entries = lock(directory);
    look(&mut entries);
    for node in entries.visible.values() {
        if let Node::Directory(below) = node {
            visit(below, look);
        }
    }
}

fn lose(directory: &Directory, survivors: Survivors, random: &mut SplitMix64) {
    let mut entries = lock(directory);
    for (at, change) in std::mem::take(&mut entries.pending) {
        let survives = match survivors {
            Survivors::UpTo(last) => at <= last,
            Survivors::Any(chance) => random.percent(chance),
        };
        if survives {
            entries.apply(change);
        }
    }
    entries.visible = entries.durable.clone();
    for node in entries.visible.values() {
        if let Node::Directory(below) = node {
            lose(below, survivors, random);
        }
    }
}
