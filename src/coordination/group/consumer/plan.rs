//! A step under construction: its records so far, and the state they will produce.
//!
//! [`super::ConsumerGroup`] creates a [`Plan`] for one input and drops it afterwards. Invariant: a
//! plan only reads the hard state, and keeps its own changes separately.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::permissions::{Permissions, is_hidden};
use super::regexes::{self, REGEXES_MAX, RESOLUTION_INTERVAL_MS_MIN};
use super::state::{Counts, Member, ResolvedRegexes, State, count, discount, regex_of};
use crate::Now;
use crate::config::GroupConfig;
use crate::group::decisions::Decision;
use crate::group::topic_cache::TopicCache;
use crate::messages::GroupError;
use crate::topics::Topics;
use milena_wire::model::{Moment, Timestamp, TopicId};
use milena_wire::protocol::consumer_offsets::{
    ConsumerGroupValue, MemberValue, Record, RegularExpressionValue,
};

/// A member's protocol names and metadata.
pub type Protocols = Vec<(Arc<str>, Bytes)>;

/// The soft state to give the classic group once its record is replayed.
#[derive(Debug)]
pub struct Downgrade {
    /// When the downgrade was planned.
    pub now: Now,
    /// The full protocol list of each member. The record contains only the selected protocol.
    pub protocols: Vec<(Arc<str>, Protocols)>,
    pub must_rebalance: bool,
}

/// The inputs of a step.
pub(super) struct Context<'a> {
    pub(super) group: &'a Arc<str>,
    pub(super) config: &'a GroupConfig,
    pub(super) now: Now,
    pub(super) state: &'a State,
    pub(super) known: &'a mut TopicCache,
    pub(super) permissions: &'a mut Permissions,
    pub(super) topics: &'a dyn Topics,
}

/// The records and pending changes of one step.
pub(super) struct Plan<'a> {
    pub(super) context: Context<'a>,
    pub(super) records: Vec<Record>,
    /// The group epoch after this step.
    pub(super) epoch: i32,
    /// The resolved regexes after this step, if it changes them.
    pub(super) regexes: Option<ResolvedRegexes>,
    /// Whether this step resolved the regexes.
    is_resolved: bool,
    /// The previous id of a static member that this step replaces.
    pub(super) replaced: Option<Arc<str>>,
    /// Set if this step downgrades the group.
    pub(super) downgrade: Option<Downgrade>,
    /// Entries for the group's history.
    pub(super) decisions: Vec<Decision>,
}

impl<'a> Plan<'a> {
    pub(super) fn new(context: Context<'a>) -> Plan<'a> {
        context.known.refresh(context.topics);
        Plan {
            epoch: context.state.epoch,
            context,
            records: Vec::new(),
            regexes: None,
            is_resolved: false,
            replaced: None,
            downgrade: None,
            decisions: Vec::new(),
        }
    }

    pub(super) fn group(&self) -> Arc<str> {
        Arc::clone(self.context.group)
    }

    /// Returns the resolved regexes after this step.
    pub(super) fn regexes(&self) -> &ResolvedRegexes {
        self.regexes.as_ref().unwrap_or(&self.context.state.regexes)
    }

    /// Removes a regex that no member subscribes to any more.
    pub(super) fn remove_regex(&mut self, expression: &Arc<str>) {
        let mut regexes = self.regexes().clone();
        regexes.remove(expression);
        self.regexes = Some(regexes);
        self.records.push(Record::RegularExpression {
            group: self.group(),
            expression: Arc::clone(expression),
            value: None,
        });
    }

    /// Applies a change of a member's regex. Returns whether its subscribed topics change now,
    /// which requires a group epoch bump. If a new regex cannot be resolved yet, the timer does
    /// that later through [`Plan::resolve_regexes`].
    pub(super) fn change_regex(
        &mut self,
        old: Option<&MemberValue>,
        new: &MemberValue,
    ) -> Result<bool, GroupError> {
        let old = old.and_then(regex_of);
        let new = regex_of(new);
        if old == new {
            return Ok(false);
        }
        let mut members = self.context.state.regex_members.clone();
        let mut changed = false;
        if let Some(old) = old {
            discount(&mut members, old);
            if !members.contains_key(old) {
                self.remove_regex(old);
            }
            changed = new.is_none();
        }
        if let Some(new) = new {
            if !members.contains_key(new) {
                regexes::validate(new)?;
                if members.len() >= REGEXES_MAX {
                    return Err(GroupError::InvalidRegularExpression(format!(
                        "The group already has the maximum of {REGEXES_MAX} regular expressions."
                    )));
                }
            }
            count(&mut members, new);
            changed = self.regexes().contains_key(new) || self.resolve_regexes(&members);
        }
        Ok(changed)
    }

    /// Resolves all regexes, unless the last resolution is too recent. Returns whether the matching
    /// topics changed.
    pub(super) fn resolve_regexes(&mut self, members: &Counts) -> bool {
        if members.is_empty() || self.context.now.wall < self.next_resolution() {
            return false;
        }
        let now = self.context.now.wall;
        let resolved =
            regexes::resolve(self.context.group, members.keys(), self.context.topics, now);
        let mut changed = false;
        for (expression, value) in &resolved {
            let old = self.regexes().get(expression);
            changed |= old.map_or(&[][..], |old| &old.topics) != value.topics;
            self.records.push(Record::RegularExpression {
                group: Arc::clone(self.context.group),
                expression: Arc::clone(expression),
                value: Some(RegularExpressionValue::clone(value)),
            });
        }
        self.regexes = Some(resolved);
        self.is_resolved = true;
        changed
    }

    /// Returns the earliest time for the next resolution. A resolution in the future means that the
    /// clock was set back, and is ignored.
    pub(super) fn next_resolution(&self) -> Timestamp {
        match regexes::last_resolved(&self.context.state.regexes) {
            Some(last) if last <= self.context.now.wall => {
                Timestamp(last.0.saturating_add(RESOLUTION_INTERVAL_MS_MIN))
            }
            _ => Timestamp(i64::MIN),
        }
    }

    /// Returns the group's subscribed topics after a member's metadata changes from `old` to `new`.
    fn subscribed_topics(&self, old: Option<&MemberValue>, new: Option<&MemberValue>) -> Counts {
        let mut topics = self.context.state.topics.clone();
        self.apply_regex_changes(&mut topics);
        for topic in old.iter().flat_map(|old| &old.subscribed_topics) {
            discount(&mut topics, topic);
        }
        for topic in new.iter().flat_map(|new| &new.subscribed_topics) {
            count(&mut topics, topic);
        }
        topics
    }

    fn apply_regex_changes(&self, topics: &mut Counts) {
        if let Some(resolved) = &self.regexes {
            for value in self.context.state.regexes.values() {
                value
                    .topics
                    .iter()
                    .for_each(|topic| discount(topics, topic));
            }
            for value in resolved.values() {
                value.topics.iter().for_each(|topic| count(topics, topic));
            }
        }
    }

    /// Returns the hash of the subscribed topics after a member's metadata changes from `old` to
    /// `new`.
    pub(super) fn metadata_hash(
        &mut self,
        old: Option<&MemberValue>,
        new: Option<&MemberValue>,
    ) -> i64 {
        let topics = self.subscribed_topics(old, new);
        let context = &mut self.context;
        context.known.hash(context.topics, topics.keys())
    }

    /// Returns the hash of the subscribed topics after the members in `gone` are removed.
    pub(super) fn metadata_hash_without(&mut self, gone: &[&Member]) -> i64 {
        let mut topics = self.context.state.topics.clone();
        self.apply_regex_changes(&mut topics);
        for topic in gone
            .iter()
            .flat_map(|member| &member.value.subscribed_topics)
        {
            discount(&mut topics, topic);
        }
        let context = &mut self.context;
        context.known.hash(context.topics, topics.keys())
    }

    /// Increments the group epoch.
    pub(super) fn bump_epoch(&mut self, metadata_hash: i64) {
        self.epoch = self.context.state.epoch.saturating_add(1);
        self.records.push(Record::ConsumerGroup {
            group: self.group(),
            value: Some(ConsumerGroupValue {
                epoch: self.epoch,
                metadata_hash,
            }),
        });
    }

    /// Returns, for each topic id, whether the member subscribes to it.
    pub(super) fn subscription_of(
        &mut self,
        member: &str,
        value: &MemberValue,
        topics: impl Iterator<Item = TopicId>,
    ) -> BTreeMap<TopicId, bool> {
        let resolved = regex_of(value).and_then(|e| self.regexes().get(e).cloned());
        let hidden = self.context.permissions.hidden(member);
        let mut subscribed = BTreeMap::new();
        for id in topics {
            let known = self.context.known.by_id(self.context.topics, &id);
            let is_subscribed = known.is_some_and(|known| {
                let has = |names: &[Arc<str>]| names.binary_search(&known.name).is_ok();
                has(&value.subscribed_topics)
                    || resolved.as_ref().is_some_and(|resolved| {
                        has(&resolved.topics) && !is_hidden(hidden, &known.name)
                    })
            });
            subscribed.insert(id, is_subscribed);
        }
        subscribed
    }

    /// Returns the regex timer's new deadline after a member's step, or `None` to leave it
    /// unchanged.
    pub(super) fn regex_deadline(&self, member: &Member) -> Option<Moment> {
        let expression = regex_of(&member.value)?;
        let now = self.context.now;
        let config = self.context.config;
        if self.is_resolved {
            return Some(now.moment + config.consumer_regex_refresh_interval);
        }
        if self.regexes().contains_key(expression) {
            return None;
        }
        let wait = self.next_resolution().0.saturating_sub(now.wall.0);
        let wait = Duration::from_millis(u64::try_from(wait).unwrap_or(0));
        Some(now.moment + wait)
    }
}
