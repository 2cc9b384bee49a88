//! Takes the inventory of a source: each topic, setting, group, ACL and quota is copied, excluded on
//! request, or left behind.
//!
//! The check, the promotion, the comparison and the console all show it. Invariants: it changes
//! nothing, and a part of the source that fails to respond is reported as unknown.

mod access;
mod groups;
mod items;
mod topics;

use std::collections::BTreeSet;

pub(crate) use self::items::Items;
pub(crate) use self::topics::{ENDED, NAME_TAKEN, NO_READ};
use crate::node::{Node, some_of};
use crate::settings::COPIES_TRANSACTIONS;
use crate::source::SourceView;
use crate::topic_config::CopiedConfig;
use crate::transactions::{self, Visibility};
use crate::{MirrorError, Source};
use milena_client::ClientError;
use milena_metadata::mirrors::{Selection, is_seamless, pattern};
use milena_patterns::name_list::{NameList, alternatives};
use milena_patterns::topic_pattern::TopicPattern;
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::{Inventory, SEAMLESS_LEVEL};
use milena_wire::model::{TopicPartition, shown};

const SETTING: &str = "setting";
/// The number of a list's items that are compared with the source's names.
const LIST_ITEMS_MAX: usize = 200;
const WARNINGS_MAX: usize = 20;

/// What an inventory covers.
pub(crate) struct Scope<'a> {
    /// The mirror whose topics count as copied.
    pub(crate) mirror: Option<&'a str>,
    pub(crate) rules: &'a [(String, bool)],
    pub(crate) selection: Selection,
    /// Other topics are omitted.
    pub(crate) topics: TopicPattern,
    /// Whether the rules are yet to be applied, so that their topics need not exist here.
    pub(crate) is_plan: bool,
}

/// An inventory in progress.
pub(crate) struct Stocktake<'a> {
    node: &'a Node,
    source: &'a Source,
    view: &'a SourceView,
    pub(crate) items: Items,
    /// The topics that a plan would create, sorted by name.
    pub(crate) new_topics: Vec<(String, CopiedConfig)>,
    /// The number of groups that the mirror's properties include.
    pub(crate) included_groups: usize,
    unknown: Vec<String>,
    warnings: Vec<String>,
}

/// Takes the inventory of an existing mirror, for the topics that match a pattern.
pub(crate) async fn of_mirror(
    node: &Node,
    source: &Source,
    mirror: &str,
    topics: &str,
) -> Result<Inventory, MirrorError> {
    let view = source.view_with(None, true).await?;
    let image = node.image();
    let definition = image.mirrors.by_name.get(mirror);
    let scope = Scope {
        mirror: Some(mirror),
        rules: definition.map_or(&[], |definition| &definition.rules),
        selection: Selection::of_mirror(&image, mirror)?,
        topics: pattern(topics)?,
        is_plan: false,
    };
    let mut stock = Stocktake::run(node, source, &view, &scope).await?;
    let names: Vec<_> = view.topics.keys().map(String::as_str).collect();
    stock.warn_unmatched(("--topics", topics), items::TOPIC, &names);
    Ok(stock.finish())
}

impl<'a> Stocktake<'a> {
    /// `view` must have all topics, with their permissions.
    pub(crate) async fn run(
        node: &'a Node,
        source: &'a Source,
        view: &'a SourceView,
        scope: &Scope<'_>,
    ) -> Result<Stocktake<'a>, MirrorError> {
        let mut stock = Stocktake {
            node,
            source,
            view,
            items: Items::default(),
            new_topics: Vec::new(),
            included_groups: 0,
            unknown: Vec::new(),
            warnings: Vec::new(),
        };
        let copied = stock.topics(scope).await?;
        if let Err(error) = stock.groups(&copied).await {
            stock.note_unknown("the source's groups cannot be listed", &error);
        }
        stock.transactions(&copied).await;
        stock.acls().await;
        stock.quotas().await;
        stock.users().await;
        Ok(stock)
    }

    pub(crate) fn finish(mut self) -> Inventory {
        self.warnings.truncate(WARNINGS_MAX);
        Inventory {
            time: self.node.parts.outside.clock.wall(),
            entries: self.items.entries(),
            unknown: self.unknown,
            warnings: self.warnings,
        }
    }

    fn note_unknown(&mut self, subject: &str, error: &ClientError) {
        self.unknown
            .push(format!("{subject}: {}", shown(error).up_to(300)));
    }

    /// Warns about each item of a list that matches none of the source's names.
    fn warn_unmatched(&mut self, (origin, list): (&str, &str), kind: &str, names: &[&str]) {
        let items = alternatives(list).into_iter().take(LIST_ITEMS_MAX);
        for item in items.filter(|item| *item != ".*" && !names.contains(item)) {
            let Ok(pattern) = NameList::new(item) else {
                continue;
            };
            let warning = format!(
                "{} in {origin} matches no {kind} of the source",
                shown(item)
            );
            if !names.iter().any(|name| pattern.matches(name)) && !self.warnings.contains(&warning)
            {
                self.warnings.push(warning);
            }
        }
    }

    /// Like [`Self::warn_unmatched`], for the lists in these properties.
    fn warn_unmatched_in(&mut self, keys: &[&str], kind: &str, names: &[&str]) {
        for key in keys {
            let list = self.source.properties.get(key).unwrap_or_default();
            self.warn_unmatched((key, list), kind, names);
        }
    }

    async fn transactions(&mut self, copied: &BTreeSet<&str>) {
        const KIND: &str = "transaction outcome";
        if !is_seamless(&self.node.image()) {
            return self.warnings.push(format!(
                "a promotion would append a record that stops Debezium, and Flink could not repeat its last commit; when all nodes are upgraded, run: milena features upgrade --feature milena.metadata.version={SEAMLESS_LEVEL}"
            ));
        }
        if !self.source.settings.copies_transactions {
            return;
        }
        let partitions = self.view.partitions();
        let partitions: Vec<TopicPartition> = partitions
            .filter(|key| copied.contains(&*key.topic))
            .collect();
        match transactions::visibility(&self.source.admin, &partitions).await {
            Ok(Visibility::Complete) => {}
            Ok(Visibility::Unsupported) => self.warnings.push(
                "the source cannot describe its transactions, so Flink cannot repeat its last commit here"
                    .to_owned(),
            ),
            Ok(Visibility::Unlisted(topics)) => self.warnings.push(format!(
                "the source lists no transactional id for the newest producers in {}; unless it has mirrored these records itself, grant Describe on the ids, or Flink cannot repeat its last commit here",
                some_of(topics)
            )),
            Ok(Visibility::Hidden(topics)) => {
                for topic in topics {
                    let reason = format!(
                        "the source does not show the transactional ids, so Flink cannot repeat its last commit here; grant Describe on them, or set {COPIES_TRANSACTIONS}=false"
                    );
                    self.items.leave(KIND, &format!("in {topic}"), reason);
                }
            }
            Err(error) => self.note_unknown("the source's transactions cannot be read", &error),
        }
    }
}

fn set_of<'a>(names: impl IntoIterator<Item = &'a str>) -> BTreeSet<&'a str> {
    names.into_iter().collect_tree()
}
