//! An index from topics and subscription regexes to the groups that depend on them.
//!
//! The group coordinator has one per arbiter, so that a change of topics reaches only the groups
//! that it concerns. Invariant: the matches of a regex are those among the current topics, because
//! every change is applied. A new name is matched once per distinct regex.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::topics::{Topics, scan};
use milena_patterns::topic_pattern::{COMPACT_BYTES_MAX, TopicPattern};
use milena_wire::CollectTree as _;
use milena_wire::model::is_internal;

/// Identifies a group in the index.
pub type WatcherId = u64;

/// The names of the topics in one metadata change. A recreated topic is deleted and created.
#[derive(Debug, Default)]
pub struct TopicChange {
    pub created: Vec<Arc<str>>,
    pub expanded: Vec<Arc<str>>,
    pub deleted: Vec<Arc<str>>,
}

impl TopicChange {
    pub fn names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.created
            .iter()
            .chain(&self.expanded)
            .chain(&self.deleted)
    }
}

/// The topics and regexes on which one group depends. Both lists are sorted and distinct.
#[derive(Debug, Default)]
pub struct Interests {
    pub(crate) topics: Vec<Arc<str>>,
    pub(crate) regexes: Vec<Arc<str>>,
}

struct WatchedRegex {
    watchers: BTreeSet<WatcherId>,
    /// `None` if the regex is too large to keep, or too many are kept. Every new topic then concerns
    /// its groups, which limit the rate of their scans.
    compiled: Option<(TopicPattern, BTreeSet<Arc<str>>)>,
}

impl WatchedRegex {
    fn apply(&mut self, change: &TopicChange) {
        if let Some((pattern, matches)) = &mut self.compiled {
            for name in &change.deleted {
                matches.remove(name);
            }
            let created = change.created.iter();
            matches.extend(
                created
                    .filter(|it| !is_internal(it) && pattern.matches(it))
                    .cloned(),
            );
        }
    }

    fn may_match_any(&self, names: &[Arc<str>]) -> bool {
        names.iter().any(|name| {
            self.compiled
                .as_ref()
                .is_none_or(|(_, matches)| matches.contains(name))
        })
    }
}

/// The interests of many groups.
pub struct TopicWatch {
    topics: BTreeSet<(Arc<str>, WatcherId)>,
    regexes: BTreeMap<Arc<str>, WatchedRegex>,
    /// The number of further regexes that may be kept compiled.
    vacancies: usize,
}

impl TopicWatch {
    /// Creates an index whose compiled regexes take at most about `bytes_max`.
    pub fn new(bytes_max: usize) -> TopicWatch {
        TopicWatch {
            topics: BTreeSet::new(),
            regexes: BTreeMap::new(),
            // A regex also needs scratch space for matching.
            vacancies: bytes_max / (2 * COMPACT_BYTES_MAX),
        }
    }

    /// Replaces the interests of a group. `topics` is scanned for each regex that is new to the index.
    pub fn replace(
        &mut self,
        id: WatcherId,
        old: &mut Interests,
        new: Interests,
        topics: &dyn Topics,
    ) {
        self.remove(id, old, &new);
        self.topics
            .extend(difference(&new.topics, &old.topics).map(|name| (name, id)));
        for expression in difference(&new.regexes, &old.regexes) {
            self.add_regex(id, expression, topics);
        }
        *old = new;
    }

    /// Removes the interests of a group, except those that are `kept`.
    pub fn remove(&mut self, id: WatcherId, interests: &Interests, kept: &Interests) {
        for name in difference(&interests.topics, &kept.topics) {
            self.topics.remove(&(name, id));
        }
        for expression in difference(&interests.regexes, &kept.regexes) {
            self.remove_regex(id, &expression);
        }
    }

    /// Adds one topic to the interests of a group.
    pub fn add_topic(&mut self, id: WatcherId, interests: &mut Interests, name: &Arc<str>) {
        if let Err(at) = interests.topics.binary_search(name) {
            interests.topics.insert(at, Arc::clone(name));
            self.topics.insert((Arc::clone(name), id));
        }
    }

    fn add_regex(&mut self, id: WatcherId, expression: Arc<str>, topics: &dyn Topics) {
        let mut compile = |expression: &str| {
            let vacancies = self.vacancies.checked_sub(1)?;
            let pattern = TopicPattern::compact(expression).ok()?;
            let matches = scan(topics, expression).ok()?.into_iter().collect_tree();
            self.vacancies = vacancies;
            Some((pattern, matches))
        };
        let regex = self
            .regexes
            .entry(expression)
            .or_insert_with_key(|expression| WatchedRegex {
                watchers: BTreeSet::new(),
                compiled: compile(expression),
            });
        regex.watchers.insert(id);
    }

    fn remove_regex(&mut self, id: WatcherId, expression: &str) {
        if let Some(regex) = self.regexes.get_mut(expression) {
            regex.watchers.remove(&id);
            if regex.watchers.is_empty() {
                self.vacancies += usize::from(regex.compiled.is_some());
                self.regexes.remove(expression);
            }
        }
    }

    /// Applies a change, and returns the groups that it concerns.
    pub fn apply(&mut self, change: &TopicChange) -> BTreeSet<WatcherId> {
        let mut concerned = BTreeSet::new();
        for name in change.names() {
            let range = (Arc::clone(name), 0)..=(Arc::clone(name), WatcherId::MAX);
            concerned.extend(self.topics.range(range).map(|(_, id)| *id));
        }
        for regex in self.regexes.values_mut() {
            regex.apply(change);
            if regex.may_match_any(&change.created) {
                concerned.extend(&regex.watchers);
            }
        }
        concerned
    }

    /// Whether a change that has been applied concerns a group with these interests.
    pub fn concerns(&self, interests: &Interests, change: &TopicChange) -> bool {
        let mut regexes = interests
            .regexes
            .iter()
            .filter_map(|it| self.regexes.get(it));
        change
            .names()
            .any(|name| interests.topics.binary_search(name).is_ok())
            || regexes.any(|regex| regex.may_match_any(&change.created))
    }

    /// Implements [`Topics::known_matches`].
    pub fn matches(&self, expression: &str) -> Option<Vec<Arc<str>>> {
        let (_, matches) = self.regexes.get(expression)?.compiled.as_ref()?;
        Some(matches.iter().cloned().collect())
    }
}

fn difference(names: &[Arc<str>], excluded: &[Arc<str>]) -> impl Iterator<Item = Arc<str>> {
    let names = if names == excluded { &[] } else { names };
    names
        .iter()
        .filter(|name| excluded.binary_search(name).is_err())
        .cloned()
}

#[cfg(test)]
mod tests;
