//! Measures the lag of groups every `milena.lag.interval.ms`. Each scrape reports the latest
//! measurement.
//!
//! A broker reports only the groups that it coordinates, so each group appears once in the cluster.
//! A measurement reads the groups' offsets, then asks the partitions' leaders (`lag::probe`), and
//! evaluates the result ([`tracker`]). Invariants: only the partitions of a [`Selection`] are tracked,
//! and a measurement searches at most [`SEARCHES_MAX`] offsets in the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;

use super::BrokerView;
use super::end_offsets::EndOffsets;
use super::lag::probe::{LogState, Target};
use super::lag::selection::Selection;
use super::lag::tracker::{self, GroupCommits, Logs, Tracker};
use super::lag::{LagReport, SEARCHES_MAX};
use super::reports::{ClusterReports, Query, Report, Reporter};
use milena_actors::groups::commits::{GroupOffsets, Progress, ReadCommits};
use milena_actors::groups::router::GroupRouter;
use milena_actors::runtime::clock::Clock;
use milena_actors::runtime::gather::gather;
use milena_metadata::{ConfigLayers, EffectiveConfig, Image};
use milena_settings::key;
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS, Offset, TopicPartition};

/// The timeout for reading the committed offsets from the coordinator's shards, and for each query
/// to a leader.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of partitions in a query, which keeps it below the size limit.
const TARGETS_MAX: usize = 500;
/// The number of offsets after which the measurement yields its thread, which the quorum shares.
const OFFSETS_PER_TURN: usize = 5_000;

/// The dependencies and settings of the measurement.
pub(super) struct LagParts {
    pub(super) groups: GroupRouter,
    pub(super) clock: Clock,
    pub(super) interval: Duration,
    pub(super) partitions_max: usize,
}

/// The periodic task that measures lag.
pub(super) struct LagMonitor {
    view: Arc<BrokerView>,
    reporter: Reporter,
    parts: LagParts,
    leaders: Rc<ClusterReports>,
    ends: EndOffsets,
    tracker: Tracker,
}

/// The responses of the leaders to a query.
struct Responses<T> {
    /// The result for each target that a leader has processed.
    results: BTreeMap<Target, Option<T>>,
    /// The partitions whose leader runs a release without the query.
    unsupported: BTreeSet<TopicPartition>,
}

impl LagMonitor {
    pub(super) fn new(view: Arc<BrokerView>, reporter: Reporter, parts: LagParts) -> LagMonitor {
        LagMonitor {
            leaders: Rc::new(ClusterReports::new(reporter.clone())),
            ends: EndOffsets::default(),
            tracker: Tracker::default(),
            view,
            reporter,
            parts,
        }
    }

    /// Measures at each interval and publishes the report.
    pub(super) async fn run(mut self) {
        loop {
            let report = match self.measure().await {
                Some(report) => report,
                None => self.reporter.lag.load().to_unknown(),
            };
            self.reporter.lag.store(Arc::new(report));
            tokio::time::sleep(self.parts.interval).await;
        }
    }

    async fn measure(&mut self) -> Option<LagReport> {
        let mut shards = led_shards(&self.view.image.load(), self.view.broker);
        let (mut groups, loaded) = self.commits().await?;
        for group in &mut groups {
            group.forget_changelogs(|topic| self.is_changelog(topic));
        }
        if loaded < shards.len() {
            shards.clear();
        }
        let logs = self.logs(&mut groups).await;
        let mut groups = self.select(groups, &logs).await;
        if self.tracker.suspects_deletion(&groups, &logs) {
            // An application may have committed and then deleted its records since the first read,
            // as Kafka Streams does in its repartition topics.
            tracker::confirm_deletions(&mut groups, &self.commits().await?.0, &logs);
        }
        let wanted = self.tracker.searches(&groups, &logs, SEARCHES_MAX);
        let found = self.query(wanted, Query::NextRecords, |report| report.next_records);
        let found = found.await.results;
        let now = self.parts.clock.wall();
        Some(LagReport {
            shards,
            ..self.tracker.evaluate(groups, &logs, &found, now)
        })
    }

    /// Whether a topic is compacted, and named as Quix Streams and Faust name their changelogs.
    fn is_changelog(&self, topic: &str) -> bool {
        if !topic.starts_with("changelog__") && !topic.ends_with("-changelog") {
            return false;
        }
        let image = self.view.image.load();
        let layers = ConfigLayers::of_topic(&image, &self.view.tables, self.view.broker, topic);
        let config = EffectiveConfig::of_topic(&layers, &self.view.tables);
        let policies = config.list(key!("cleanup.policy"));
        policies.iter().any(|policy| policy == "compact")
    }

    /// Returns the progress of the groups that this broker coordinates, and the number of shards
    /// that are loaded.
    async fn commits(&self) -> Option<(Vec<GroupOffsets>, usize)> {
        let shards = self.parts.groups.shards();
        let (slots, replies) = gather(shards.len());
        for (shard, slot) in shards.iter().zip(slots) {
            shard.do_send(ReadCommits(slot));
        }
        let replies = tokio::time::timeout(TIMEOUT, replies.all()).await.ok()?;
        let loaded = replies.iter().flatten().count();
        Some((replies.into_iter().flatten().flatten().collect(), loaded))
    }

    async fn select(&self, groups: Vec<GroupOffsets>, logs: &Logs) -> Vec<GroupCommits> {
        let mut selection = Selection::new(&groups, logs, self.parts.partitions_max);
        let mut selected = Vec::with_capacity(groups.len());
        let mut work = 0;
        for group in groups {
            work += group.offsets.len() + group.topics.len();
            let previous = self.tracker.representative(&group.group);
            selected.push(selection.select(group, previous));
            if work >= OFFSETS_PER_TURN {
                work = 0;
                tokio::task::yield_now().await;
            }
        }
        selected
    }

    /// Returns the state of the groups' partitions, without those whose leader does not respond.
    /// Adds the waiting records to the progress of share groups.
    async fn logs(&self, groups: &mut [GroupOffsets]) -> Logs {
        let topics: BTreeMap<_, _> = groups.iter().flat_map(|it| &it.topics).collect_tree();
        let targets = topics.into_iter().flat_map(|(topic, (size, _))| {
            (0..).take(*size).map(|partition| Target {
                topic: Arc::clone(topic),
                partition,
                offset: Offset::NONE,
            })
        });
        let responses = self.query(targets.collect(), Query::Logs, |report| {
            let waiting = report
                .waiting
                .into_iter()
                .chain(std::iter::repeat(Vec::new()));
            let logs = report.logs.into_iter().zip(waiting);
            logs.map(|(log, waiting)| Some((log?, waiting))).collect()
        });
        let Responses {
            results,
            unsupported,
        } = responses.await;
        for group in groups {
            for (name, progress) in &mut group.offsets {
                if let Progress::Shared { waiting, .. } = progress
                    && let Some(Some((_, by_group))) = results.get(&Target::new(name, Offset::NONE))
                {
                    let own = by_group.iter().find(|(id, _)| *id == group.group);
                    *waiting = own.map(|(_, waiting)| *waiting);
                }
            }
        }
        let image = self.view.image.load_full();
        let ends = self.ends.find(&self.view, &image, unsupported).await;
        let of_older_releases = ends
            .into_iter()
            .map(|(name, end)| (name, LogState::ending_at(end)));
        results
            .into_iter()
            .filter_map(|(target, state)| Some((target.name(), state?.0)))
            .chain(of_older_releases)
            .collect_tree()
    }

    /// Sends each target to the leader of its partition. The leaders are queried concurrently.
    async fn query<T: 'static>(
        &self,
        targets: Vec<Target>,
        query: fn(Vec<Target>) -> Query,
        results: fn(Report) -> Vec<Option<T>>,
    ) -> Responses<T> {
        let mut pending = JoinSet::new();
        for (leader, targets) in by_leader(&self.view.image.load(), targets) {
            let leaders = Rc::clone(&self.leaders);
            pending.spawn_local(async move {
                let mut responses = Responses::new();
                for chunk in targets.chunks(TARGETS_MAX) {
                    let query = query(chunk.to_vec());
                    let mut reports = leaders.collect_from(&[leader], &query, TIMEOUT).await;
                    let Some(report) = reports.remove(&leader).flatten() else {
                        break;
                    };
                    if report.is_unsupported {
                        responses.unsupported = targets.iter().map(Target::name).collect_tree();
                        break;
                    }
                    let results = chunk.iter().cloned().zip(results(report));
                    responses.results.extend(results);
                }
                responses
            });
        }
        let mut all = Responses::new();
        while let Some(finished) = pending.join_next().await {
            if let Ok(responses) = finished {
                all.results.extend(responses.results);
                all.unsupported.extend(responses.unsupported);
            }
        }
        all
    }
}

impl<T> Responses<T> {
    fn new() -> Responses<T> {
        Responses {
            results: BTreeMap::new(),
            unsupported: BTreeSet::new(),
        }
    }
}

fn by_leader(image: &Image, targets: Vec<Target>) -> BTreeMap<BrokerId, Vec<Target>> {
    let mut by_leader: BTreeMap<BrokerId, Vec<Target>> = BTreeMap::new();
    for target in targets {
        let topic = image.topic(&target.topic);
        if let Some(partition) = topic.and_then(|topic| topic.partition(target.partition)) {
            by_leader.entry(partition.leader).or_default().push(target);
        }
    }
    by_leader
}

/// Returns the partitions of `__consumer_offsets` that `broker` leads.
pub(super) fn led_shards(image: &Image, broker: BrokerId) -> Vec<usize> {
    let topic = image.topic(CONSUMER_OFFSETS);
    let partitions = topic.iter().flat_map(|topic| &topic.partitions);
    partitions
        .enumerate()
        .filter(|(_, partition)| partition.leader == broker)
        .map(|(index, _)| index)
        .collect()
}
