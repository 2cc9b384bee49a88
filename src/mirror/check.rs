//! Examines a source before a mirror starts: permissions, size, and all that cannot be copied.
//!
//! It runs on a broker, because the brokers are what must reach the source. Invariant: it changes
//! nothing, and needs no permission on the source's cluster resource. What it cannot find out is
//! reported as unknown.

use std::collections::BTreeMap;

use futures_util::StreamExt as _;

use crate::coordinator::{has_members, list_groups};
use crate::inventory::{Items, NO_READ, Scope, Stocktake};
use crate::node::{Node, some_of};
use crate::settings::{Settings, TOPIC_CONFIG};
use crate::source::{Bound, SourceView, known_bounds};
use crate::topic_config::{CopiedConfig, TOPICS_PER_REQUEST_MAX, replication_factor};
use crate::{MirrorError, Source, schemas};
use milena_client::{ClientError, LogDirDescription, NewTopic};
use milena_metadata::config_check::check_value;
use milena_metadata::mirrors::{Selection, pattern};
use milena_replication::mirror::usable_batches;
use milena_wire::model::mirror::{Check, Fate, Finding, Inventory};
use milena_wire::model::{ErrorCode, Offset, TopicPartition, shown};
use milena_wire::protocol::api_key;

/// The topics whose oldest batch is read.
const PROBED_TOPICS_MAX: usize = 200;
const PROBES_AT_ONCE: usize = 4;
const FETCH_VERSION_MIN: i16 = 10;

struct Checker<'a> {
    node: &'a Node,
    source: &'a Source,
    check: Check,
    items: &'a mut Items,
}

pub(crate) fn is_other_cluster(node: &Node, cluster_id: &str) -> Result<(), MirrorError> {
    if cluster_id == node.parts.cluster_id {
        let message = "bootstrap.servers leads to this cluster, or to one with the same cluster id";
        return Err(MirrorError::Invalid(message.to_owned()));
    }
    Ok(())
}

/// Validates the values that replace those of the source's topics.
pub(crate) fn topic_configs(node: &Node, settings: &Settings) -> Result<(), MirrorError> {
    for (name, value) in &settings.topic_configs {
        let unknown = || format!("{TOPIC_CONFIG}{} names no topic key", shown(name));
        let key = node.parts.tables.topic.get(name).ok_or_else(unknown);
        let checked = key.and_then(|key| check_value(key, value).map_err(|error| error.0));
        checked.map_err(MirrorError::Invalid)?;
    }
    Ok(())
}

/// Checks the topics that the rules select, without those that `mirror` has already.
pub(crate) async fn run(
    node: &Node,
    source: &Source,
    mirror: Option<&str>,
    rules: &[(String, bool)],
) -> Result<Check, MirrorError> {
    topic_configs(node, &source.settings)?;
    let scope = Scope {
        mirror,
        rules,
        selection: Selection::new(rules)?,
        topics: pattern(".*")?,
        is_plan: true,
    };
    let view = source.view_with(None, true).await?;
    is_other_cluster(node, &view.cluster_id)?;
    let mut stock = Stocktake::run(node, source, &view, &scope).await?;
    let mut checker = Checker {
        node,
        source,
        check: Check {
            source_cluster_id: view.cluster_id.clone(),
            groups: stock.included_groups,
            ..Check::default()
        },
        items: &mut stock.items,
    };
    checker.selection(&scope, &view);
    checker.versions().await?;
    checker.topics(&stock.new_topics, &view).await;
    let topics: Vec<_> = stock.new_topics.iter().map(|(name, _)| &**name).collect();
    checker.probe(&topics).await;
    checker.size(&topics, &view).await;
    checker.groups().await;
    checker.schemas().await;
    if let Some(warning) = source.ignored_properties() {
        checker.warn(warning);
    }
    checker.warn("passwords, delegation tokens, IAM policies, role bindings and the configurations of brokers and groups are never copied");
    let check = checker.check;
    Ok(with_inventory(check, stock.finish()))
}

/// Adds an inventory, and a finding for all that it cannot account for.
fn with_inventory(mut check: Check, inventory: Inventory) -> Check {
    let left = inventory.with_fate(Fate::LeftBehind);
    let left = left.map(|entry| (entry.is_error, entry.to_string()));
    let unknown = inventory.unknown.iter().map(|text| (true, text.clone()));
    let warnings = inventory.warnings.iter().map(|text| (false, text.clone()));
    let findings = left.chain(unknown).chain(warnings);
    let findings = findings.map(|(is_error, message)| Finding { is_error, message });
    check.findings.splice(..0, findings);
    check.findings.sort_by_key(|finding| !finding.is_error);
    check.inventory = Some(inventory);
    check
}

impl Checker<'_> {
    fn add(&mut self, is_error: bool, message: impl ToString) {
        let message = message.to_string();
        self.check.findings.push(Finding { is_error, message });
    }

    fn warn(&mut self, message: impl ToString) {
        self.add(false, message);
    }

    fn fail(&mut self, subject: &str, error: &ClientError) {
        self.add(true, format!("{subject}: {}", shown(error).up_to(300)));
    }

    fn selection(&mut self, scope: &Scope<'_>, view: &SourceView) {
        let names = || {
            view.topics
                .keys()
                .filter(|name| scope.selection.includes(name))
        };
        if names().next().is_none() {
            self.warn(
                "no topic of the source matches; the mirror sees only those on which it has Describe",
            );
        }
        let image = self.node.image();
        let is_mirrored = |name: &&String| {
            let origin = image
                .topic(name)
                .and_then(|topic| image.mirrors.topics.get(&topic.id));
            origin.is_some_and(|origin| Some(&*origin.mirror) == scope.mirror)
        };
        let was_excluded =
            |name: &&String| scope.selection.was_excluded(name) && !is_mirrored(name);
        if names().any(|name| was_excluded(&name)) {
            let names = some_of(names().filter(was_excluded));
            self.warn(format!(
                "this also copies {names}, which an earlier --exclude or promotion has covered; repeat --exclude to leave them out"
            ));
        }
        let mirrored = names().filter(is_mirrored).count();
        if mirrored > 0 {
            self.warn(format!(
                "the totals omit the topics that are mirrored already ({mirrored})"
            ));
        }
    }

    async fn versions(&mut self) -> Result<(), MirrorError> {
        let brokers = self.source.admin.api_versions().await;
        for (broker, versions) in brokers.map_err(MirrorError::Source)? {
            match versions.map(|all| {
                all.iter()
                    .any(|it| it.api_key == api_key::FETCH && it.max >= FETCH_VERSION_MIN)
            }) {
                Ok(true) => {}
                Ok(false) => self.add(
                    true,
                    format!("the source's broker {broker} is older than Kafka 2.1"),
                ),
                Err(error) => self.fail(
                    &format!(
                        "the source's broker {broker} cannot be reached at its advertised address"
                    ),
                    &error,
                ),
            }
        }
        Ok(())
    }

    async fn topics(&mut self, topics: &[(String, CopiedConfig)], view: &SourceView) {
        self.check.topics = topics.iter().map(|(name, _)| name.clone()).collect();
        let found = topics.iter().filter_map(|(name, _)| view.topics.get(name));
        self.check.partitions = found.map(|topic| topic.leaders.len()).sum();
        let planned = topics.iter();
        let planned = planned.filter_map(|(name, config)| self.planned_topic(name, config, view));
        self.creation(planned.collect()).await;
        let names = |is_listed: &dyn Fn(&CopiedConfig) -> bool| {
            let listed = topics.iter().filter(|(_, config)| is_listed(config));
            some_of(listed.map(|(name, _)| name))
        };
        let bytes_max = self.source.outside.response_bytes_max;
        let large = names(&|config| config.number("max.message.bytes") > bytes_max);
        let tiered = names(&|config| config.is_tiered);
        if !large.is_empty() {
            self.warn(format!(
                "max.message.bytes of {large} exceeds socket.request.max.bytes here, so a large batch would stall its partition"
            ));
        }
        if !tiered.is_empty() {
            self.warn(format!(
                "the size omits the tiered storage of {tiered}, which is copied too; {TOPIC_CONFIG}remote.storage.enable=true tiers the copy"
            ));
        }
    }

    /// Reads the oldest batch of each topic.
    async fn probe(&mut self, topics: &[&str]) {
        let admin = &self.source.admin;
        let first = topics
            .iter()
            .take(PROBED_TOPICS_MAX)
            .map(|name| TopicPartition::new(*name, 0));
        let (starts, _) = known_bounds(admin, &first.collect::<Vec<_>>(), Bound::Start).await;
        let probes = futures_util::stream::iter(starts).map(async |(key, start)| {
            let reason = match admin.read_batches(key.clone(), start, 1).await {
                Ok(records) => usable_batches(&records, start, Offset(i64::MAX))
                    .err()
                    .map(|it| it.to_string()),
                Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                    Some(NO_READ.to_owned())
                }
                // Retention may have moved the start.
                Err(_) => None,
            };
            (key, reason)
        });
        for (key, reason) in probes.buffered(PROBES_AT_ONCE).collect::<Vec<_>>().await {
            if let Some(reason) = reason {
                self.items.fail_topic(&key.topic, reason);
            }
        }
    }

    fn planned_topic(
        &self,
        name: &str,
        config: &CopiedConfig,
        view: &SourceView,
    ) -> Option<NewTopic> {
        let image = self.node.image();
        let source = view.topics.get(name)?;
        let topic = NewTopic::new(name)
            .partitions(i32::try_from(source.leaders.len()).ok()?)
            .replication_factor(replication_factor(self.node, &image, self.source, source));
        let values = config.changes(self.node, &image, name).into_iter();
        let values = values.filter_map(|(key, value)| Some((key, value?)));
        Some(values.fold(topic, |topic, (key, value)| topic.config(key, value)))
    }

    /// Asks the controller whether it would create each topic, which its policy or a limit can prevent.
    async fn creation(&mut self, topics: Vec<NewTopic>) {
        for topics in topics.chunks(TOPICS_PER_REQUEST_MAX) {
            let results = match self.node.admin.create_topics(topics.to_vec(), true).await {
                Ok(results) => results,
                Err(error) => {
                    return self.warn(format!(
                        "it is unknown whether the topics can be created here: {}",
                        shown(error).up_to(300)
                    ));
                }
            };
            for (name, result) in results {
                if let Err(error) = result {
                    self.items.fail_topic(&name, shown(error).up_to(300));
                }
            }
        }
    }

    async fn size(&mut self, topics: &[&str], view: &SourceView) {
        let directories = async |admin: &milena_client::Admin| -> Option<Vec<LogDirDescription>> {
            let brokers = admin.describe_log_dirs(None).await.ok()?.into_values();
            let brokers: Vec<_> = brokers.collect::<Result<_, _>>().ok()?;
            // A broker that denies the request lists no directory.
            brokers
                .iter()
                .all(|it| !it.is_empty())
                .then(|| brokers.concat())
        };
        let (remote, local) =
            tokio::join!(biased; directories(&self.source.admin), directories(&self.node.admin));
        let free = local.and_then(|all| {
            all.iter()
                .map(|it| it.usable_bytes)
                .try_fold(0, |sum: u64, it| Some(sum.saturating_add(it?)))
        });
        self.check.free_bytes = free;
        let Some(remote) = remote else {
            return self.warn("the size of the copy is unknown, because that needs Describe on the source's cluster");
        };
        let mut sizes: BTreeMap<&TopicPartition, u64> = BTreeMap::new();
        for (key, replica) in remote.iter().flat_map(|it| &it.replicas) {
            let size = sizes.entry(key).or_default();
            *size = (*size).max(u64::try_from(replica.size).unwrap_or(0));
        }
        let image = self.node.image();
        let selected = sizes
            .into_iter()
            .filter(|(key, _)| topics.binary_search(&&*key.topic).is_ok());
        let replicated = selected.filter_map(|(key, size)| {
            let factor = replication_factor(
                self.node,
                &image,
                self.source,
                view.topics.get(&*key.topic)?,
            );
            Some(size.saturating_mul(factor.unsigned_abs().into()))
        });
        let bytes = replicated.fold(0, u64::saturating_add);
        self.check.bytes = Some(bytes);
        if free.is_some_and(|free| bytes > free) {
            let is_tiered = self
                .source
                .settings
                .topic_configs
                .get("remote.storage.enable");
            self.add(
                is_tiered.is_none_or(|it| it != "true"),
                "the copy is larger than the free space of this cluster",
            );
        }
    }

    async fn groups(&mut self) {
        // The inventory reports a failure.
        let Ok(mut groups) = list_groups(&self.source.admin).await else {
            return;
        };
        if groups.is_empty() {
            self.warn(
                "the source lists no group; the mirror sees only those on which it has Describe",
            );
        }
        groups.retain(|id, _| self.source.settings.includes_group(id));
        let local = list_groups(&self.node.admin).await.unwrap_or_default();
        let used = some_of(
            groups
                .keys()
                .filter(|id| local.get(*id).is_some_and(has_members)),
        );
        if !used.is_empty() {
            self.warn(format!(
                "the offsets of the groups {used} are not copied while they have members here"
            ));
        }
    }

    async fn schemas(&mut self) {
        match schemas::compare(self.source, &self.node.admin).await {
            Ok((_, rejected)) => rejected
                .iter()
                .take(3)
                .for_each(|it| self.add(true, format!("a schema cannot be copied: {it}"))),
            Err(error) => self.add(true, format!("schemas cannot be copied, because {error}")),
        }
    }
}
