//! Decides which of a source's topics a mirror copies, from its [rules](super::Mirror::rules).
//!
//! Invariant: the last rule that matches a topic decides whether it is selected.

use crate::internal_topics::SCHEMAS;
use crate::{Image, Refusal};
use milena_patterns::name_list;
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::model::mirror::TopicMode;
use milena_wire::model::{is_internal, shown};

/// The prefixes of the topics that a cluster or its vendor's services create. Some of them hold the
/// state of applications, such as ksqlDB's commands.
const RESERVED_PREFIXES: [&str; 3] = ["__", "_confluent", "_redpanda"];
/// The topics that Kafka's brokers use, apart from those of the coordinators.
const BROKER_TOPICS: [&str; 2] = ["__cluster_metadata", "__remote_log_metadata"];

/// Whether a topic is selected, or why it is not.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Choice {
    Selected,
    /// No rule matches it.
    Unselected,
    Excluded,
    /// It has a reserved prefix, and only a general pattern matches it.
    Reserved,
    /// It would be selected, but a promotion has covered its name.
    Ended,
    /// It belongs to the brokers or to the schema registry, and cannot be selected.
    Internal,
}

struct Rule {
    pattern: TopicPattern,
    /// The alternatives that start with an underscore, which alone select a reserved topic.
    reserved: TopicPattern,
    includes: bool,
    /// Whether a promotion has added this exclusion.
    is_promotion: bool,
}

/// The compiled rules of a mirror.
pub struct Selection(Vec<Rule>);

impl Selection {
    /// Compiles rules, and takes each exclusion for one that the operator has requested.
    ///
    /// # Errors
    /// If a pattern is invalid.
    pub fn new(rules: &[(String, bool)]) -> Result<Selection, Refusal> {
        let compile = |(text, includes): &(String, bool)| {
            let mut reserved = name_list::alternatives(text);
            reserved.retain(|item| item.trim_start_matches(['(', '^']).starts_with('_'));
            Ok(Rule {
                pattern: pattern(text)?,
                reserved: pattern(&reserved.join("|"))?,
                includes: *includes,
                is_promotion: false,
            })
        };
        rules
            .iter()
            .map(compile)
            .collect::<Result<_, _>>()
            .map(Selection)
    }

    /// Compiles the rules of a mirror. An exclusion that covers one of its promoted topics is that of
    /// a promotion.
    ///
    /// # Errors
    /// If a pattern is invalid.
    pub fn of_mirror(image: &Image, mirror: &str) -> Result<Selection, Refusal> {
        let rules = image.mirrors.by_name.get(mirror);
        let mut selection = Selection::new(rules.map_or(&[], |mirror| &mirror.rules))?;
        for rule in selection.0.iter_mut().filter(|rule| !rule.includes) {
            rule.is_promotion = covers_promoted(image, mirror, &rule.pattern);
        }
        Ok(selection)
    }

    pub fn includes(&self, topic: &str) -> bool {
        self.choose(topic) == Choice::Selected
    }

    /// Whether an exclusion or a promotion matches the topic, even if a later rule selects it.
    pub fn was_excluded(&self, topic: &str) -> bool {
        let mut exclusions = self.0.iter().filter(|rule| !rule.includes);
        exclusions.any(|rule| rule.pattern.matches(topic))
    }

    /// Whether the rule at this position is the exclusion that a promotion has added.
    pub fn is_promotion(&self, position: usize) -> bool {
        self.0.get(position).is_some_and(|rule| rule.is_promotion)
    }

    pub fn choose(&self, topic: &str) -> Choice {
        if topic == SCHEMAS || is_internal(topic) || BROKER_TOPICS.contains(&topic) {
            return Choice::Internal;
        }
        let is_reserved = RESERVED_PREFIXES
            .iter()
            .any(|prefix| topic.starts_with(prefix));
        let mut is_ended = false;
        let mut otherwise = Choice::Unselected;
        let matching = self.0.iter().filter(|rule| rule.pattern.matches(topic));
        for rule in matching.rev() {
            if rule.is_promotion {
                is_ended = true;
            } else if !rule.includes {
                return Choice::Excluded;
            } else if is_reserved && !rule.reserved.matches(topic) {
                otherwise = Choice::Reserved;
            } else if is_ended {
                return Choice::Ended;
            } else {
                return Choice::Selected;
            }
        }
        // Version 0.3 replaced a rule by the promotion of the same pattern.
        if is_ended && self.0.iter().all(|rule| !rule.includes) {
            return Choice::Ended;
        }
        otherwise
    }
}

fn covers_promoted(image: &Image, mirror: &str, pattern: &TopicPattern) -> bool {
    image.mirror_topics(mirror).any(|(topic, origin)| {
        matches!(origin.mode, TopicMode::Promoting | TopicMode::Promoted)
            && pattern.matches(&topic.name)
    })
}

/// Returns the rules for a requested exclusion. Its items that cover promoted topics get a rule of
/// their own, so that the others are not taken for a promotion.
pub(crate) fn split_exclusion(image: &Image, mirror: &str, list: &str) -> Vec<String> {
    let is_promoted =
        |item: &&str| pattern(item).is_ok_and(|item| covers_promoted(image, mirror, &item));
    let (promoted, others): (Vec<_>, Vec<_>) = name_list::alternatives(list)
        .into_iter()
        .partition(is_promoted);
    if promoted.is_empty() || others.is_empty() {
        return vec![list.to_owned()];
    }
    vec![promoted.join(","), others.join(",")]
}

/// Compiles a pattern of topics, or a list of them.
///
/// # Errors
/// If it is not a regular expression.
pub fn pattern(text: &str) -> Result<TopicPattern, Refusal> {
    TopicPattern::new(&name_list::to_pattern(text)).map_err(|error| {
        Refusal::InvalidRequest(format!(
            "{} is not a valid regular expression, such as orders.* or a,b: {error}",
            shown(text)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the choices for some topics. A rule starts with `+`, with `-`, or for a promotion
    /// with `!`.
    fn choices<const N: usize>(rules: &[&str], topics: [&str; N]) -> [Choice; N] {
        let parse = |rule: &&str| (rule[1..].to_owned(), rule.starts_with('+'));
        let mut selection = Selection::new(&Vec::from_iter(rules.iter().map(parse))).unwrap();
        for (rule, text) in selection.0.iter_mut().zip(rules) {
            rule.is_promotion = text.starts_with('!');
        }
        topics.map(|topic| selection.choose(topic))
    }

    #[test]
    fn lists_select_and_exclude() {
        assert_eq!(
            choices(
                &["+orders, j.*", "-jobs,salaries"],
                ["orders", "jams", "jobs", "other"]
            ),
            [
                Choice::Selected,
                Choice::Selected,
                Choice::Excluded,
                Choice::Unselected
            ]
        );
    }

    #[test]
    fn only_a_pattern_with_an_underscore_selects_a_reserved_topic() {
        let topics = [
            "_confluent-ksql-1",
            "__beats",
            "_plain",
            "__consumer_offsets",
        ];
        assert_eq!(
            choices(&["+.*,_confluent-ksql.*"], topics),
            [
                Choice::Selected,
                Choice::Reserved,
                Choice::Selected,
                Choice::Internal
            ]
        );
        assert_eq!(
            choices(&["+__.*", "+.*"], topics),
            [
                Choice::Reserved,
                Choice::Selected,
                Choice::Selected,
                Choice::Internal
            ]
        );
    }

    #[test]
    fn a_promotion_leaves_behind_only_what_was_selected() {
        let topics = ["orders-2", "jobs", "other"];
        assert_eq!(
            choices(&["+orders.*,jobs", "-jobs", "!.*"], topics),
            [Choice::Ended, Choice::Excluded, Choice::Unselected]
        );
        assert_eq!(
            choices(&["-jobs", "!.*"], topics),
            [Choice::Ended, Choice::Excluded, Choice::Ended]
        );
    }
}
