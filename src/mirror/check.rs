//! Examines a source before a mirror starts: permissions, size, and all that cannot be copied.
//!
//! It runs on a broker, because the brokers are what must reach the source. Invariant: it changes
//! nothing, and needs no permission on the source's cluster resource. What it cannot find out is
//! reported as unknown.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt as _;

use crate::coordinator::topics::{
    CopiedConfig, NAME_TAKEN, Omissions, TOPICS_PER_REQUEST_MAX, read_configs, replication_factor,
};
use crate::coordinator::{has_members, list_groups};
use crate::node::{Node, some_of};
use crate::settings::{Settings, TOPIC_CONFIG};
use crate::source::{Bound, SourceView, known_bounds};
use crate::{MirrorError, Source, schemas};
use milena_client::{ClientError, LogDirDescription, NewTopic};
use milena_metadata::config_check::check_value;
use milena_metadata::internal_topics::SCHEMAS;
use milena_metadata::mirrors::Selection;
use milena_replication::mirror::usable_batches;
use milena_security::Acl;
use milena_security::acl::{AclFilter, AclOperation};
use milena_wire::model::mirror::{Check, Finding, REGISTRY_URL};
use milena_wire::model::{ErrorCode, Offset, TopicPartition, shown};
use milena_wire::protocol::api_key;

/// The topics whose oldest batch is read.
const PROBED_TOPICS_MAX: usize = 200;
const PROBES_AT_ONCE: usize = 4;
const FETCH_VERSION_MIN: i16 = 10;
const NO_READ: &str = "the source does not grant Read";

struct Checker<'a> {
    node: &'a Node,
    source: &'a Source,
    check: Check,
    omitted: Omissions,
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
    let selection = Selection::new(rules)?;
    let view = source.view_with(None, true).await?;
    is_other_cluster(node, &view.cluster_id)?;
    let mut checker = Checker {
        node,
        source,
        check: Check {
            source_cluster_id: view.cluster_id.clone(),
            ..Check::default()
        },
        omitted: Omissions::default(),
    };
    let image = node.image();
    let mut topics = Vec::new();
    let mut mirrored = 0;
    let selected = || {
        view.topics
            .iter()
            .filter(|(name, _)| selection.includes(name))
    };
    for (name, topic) in selected() {
        let origin = image.topic(name).map(|it| image.mirrors.topics.get(&it.id));
        match origin {
            Some(Some(origin)) if Some(&*origin.mirror) == mirror => mirrored += 1,
            Some(_) => checker.omitted.fail(name, NAME_TAKEN),
            None if topic
                .permissions
                .is_some_and(|bits| bits & 1 << AclOperation::Read as i8 == 0) =>
            {
                checker.omitted.fail(name, NO_READ);
            }
            None => topics.push(&**name),
        }
    }
    if selected().next().is_none() {
        checker.warn(
            "no topic of the source matches; the mirror sees only those on which it has Describe",
        );
    }
    if mirrored > 0 {
        checker.warn(format!(
            "the totals omit the topics that are mirrored already ({mirrored})"
        ));
    }
    checker.versions().await?;
    checker.topics(&topics, &view).await?;
    checker.size(&topics, &view).await;
    checker.groups().await;
    checker.access().await;
    checker.schemas(&view).await;
    let mut check = checker.check;
    let notes = checker.omitted.notes().into_iter();
    check.findings.extend(notes.map(|note| Finding {
        is_error: note.is_problem,
        message: note.text,
    }));
    check.findings.sort_by_key(|it| !it.is_error);
    Ok(check)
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

    async fn topics(&mut self, topics: &[&str], view: &SourceView) -> Result<(), MirrorError> {
        let (mut tiered, mut large) = (Vec::new(), Vec::new());
        let mut planned = Vec::new();
        for (name, config) in read_configs(self.node, self.source, topics).await? {
            match config {
                Ok(config) => {
                    self.omitted.skip_keys(&name, &config);
                    planned.extend(self.planned_topic(&name, &config, view));
                    let bytes_max = self.source.outside.response_bytes_max;
                    large.extend((config.batch_bytes_max() > bytes_max).then(|| name.clone()));
                    tiered.extend(config.is_tiered.then_some(name));
                }
                Err(reason) => self.omitted.fail(&name, reason),
            }
        }
        self.creation(planned).await;
        if !large.is_empty() {
            self.warn(format!(
                "max.message.bytes of {} exceeds socket.request.max.bytes here, so a large batch would stall its partition",
                some_of(large)
            ));
        }
        if !tiered.is_empty() {
            self.warn(format!(
                "the size omits the tiered storage of {}, which is copied too; {TOPIC_CONFIG}remote.storage.enable=true tiers the copy",
                some_of(tiered)
            ));
        }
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
            reason
                .into_iter()
                .for_each(|reason| self.omitted.fail(&key.topic, reason));
        }
        self.check.topics = topics.iter().map(|name| (*name).to_owned()).collect();
        self.check.partitions = topics
            .iter()
            .filter_map(|name| view.topics.get(*name))
            .map(|it| it.leaders.len())
            .sum();
        Ok(())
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
                    self.omitted.fail(&name, shown(error).up_to(300));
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
        let mut groups = match list_groups(&self.source.admin).await {
            Ok(groups) => groups,
            Err(error) => return self.fail("the source's groups cannot be listed", &error),
        };
        if groups.is_empty() {
            self.warn(
                "the source lists no group; the mirror sees only those on which it has Describe",
            );
        }
        groups.retain(|id, _| self.source.settings.includes_group(id));
        self.check.groups = groups.len();
        // Describe on the cluster lists groups whose offsets still cannot be read.
        let ids: Vec<_> = groups.values().take(PROBED_TOPICS_MAX).collect();
        let offsets = crate::coordinator::read_offsets(&self.source.admin, &ids, false)
            .await
            .unwrap_or_default();
        let is_denied =
            |error: &ClientError| error.code() == Some(ErrorCode::GroupAuthorizationFailed);
        let denied = some_of(
            offsets
                .iter()
                .filter(|(_, it)| it.as_ref().is_err_and(is_denied))
                .map(|(id, _)| id),
        );
        if !denied.is_empty() {
            self.add(true, format!("the source does not grant Describe on the groups {denied}; grant it, or set mirror.groups.exclude"));
        }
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

    async fn access(&mut self) {
        let settings = &self.source.settings;
        match (self.source.acls().await, settings.copies_acls) {
            (Err(error), true) => self.fail("the source's ACLs cannot be read", &error),
            (Ok(acls), false) if !acls.is_empty() => {
                self.warn(format!(
                    "the source's {} ACLs are not copied; set mirror.acls.enable=true",
                    acls.len()
                ));
            }
            (Ok(acls), true) if !acls.is_empty() && !self.has_authorizer().await => {
                self.add(
                    true,
                    "the source's ACLs cannot be copied, because this cluster has no authorizer",
                );
            }
            (Ok(acls), true) => self.members(&acls),
            _ => {}
        }
        match (self.source.quotas().await, settings.copies_quotas) {
            (Err(error), true) => self.fail("the source's quotas cannot be read", &error),
            (Ok(quotas), false) if !quotas.is_empty() => {
                self.warn(format!(
                    "the source's {} quotas are not copied; set mirror.quotas.enable=true",
                    quotas.len()
                ));
            }
            _ => {}
        }
        self.warn("passwords, delegation tokens, IAM policies, role bindings, transactional ids and the configurations of brokers and groups are never copied");
    }

    /// Warns about ACLs for groups that have no listed members in this cluster.
    fn members(&mut self, acls: &[Acl]) {
        let members = &self.node.image().security.members;
        let principals = acls.iter().map(|it| &it.principal);
        let groups = BTreeSet::from_iter(principals.filter(|it| members.is_unlisted_group(it)));
        if !groups.is_empty() {
            self.warn(format!(
                "the ACLs of {} are copied, but not the members of these groups; set milena.acl.group.NAME, unless the groups come from OAuth tokens",
                some_of(groups)
            ));
        }
    }

    async fn has_authorizer(&self) -> bool {
        let error = self.node.admin.describe_acls(AclFilter::ANY).await.err();
        error.is_none_or(|it| it.code() != Some(ErrorCode::SecurityDisabled))
    }

    async fn schemas(&mut self, view: &SourceView) {
        if self.source.properties.get(REGISTRY_URL).is_none() && view.topics.contains_key(SCHEMAS) {
            self.warn(format!(
                "the source has a schema registry, whose schemas are not copied; set {REGISTRY_URL}"
            ));
        }
        match schemas::compare(self.source, &self.node.admin).await {
            Ok((_, rejected)) => rejected
                .iter()
                .take(3)
                .for_each(|it| self.add(true, format!("a schema cannot be copied: {it}"))),
            Err(error) => self.add(true, format!("schemas cannot be copied, because {error}")),
        }
    }
}
