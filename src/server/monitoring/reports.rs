//! The reports that brokers exchange, so that any of them can show the whole cluster in the web
//! console and in Burrow's routes.
//!
//! A broker reports on the partitions that it leads and the groups that it coordinates. Queries and
//! reports are JSON, so that a release can add fields. Invariant: a report that covers all
//! partitions or groups is computed on a low-priority thread, and a collection ends within its
//! timeout.

mod directories;
mod mirror_requests;
pub(super) mod status;
mod status_requests;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, Semaphore, mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::timeout;

use self::status::{Collect, Statuses};
use super::lag::probe::{self, LogState, Target};
use super::lag::{GroupLag, LagReport};
use super::peers::PeerConnections;
use super::problem_table::ProblemTable;
use super::{BrokerView, Health, spawn_low_priority};
use milena_api::errors::ApiError;
use milena_api::gateway::reports::ReportSource;
use milena_api::node_report::{Refused, read_node_response};
use milena_client::lag::{Lag, NextRecord, Verdict};
use milena_console::{Excerpt, History, Subject};
use milena_metadata::Image;
use milena_metadata::health::BrokerStatus;
use milena_mirror::BrokerReport;
use milena_net::LocalBoxFuture;
use milena_net::connector::{Connector, EncodedRequest, NODE_REPORT};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::table_metrics::TableStatus;
use milena_telemetry::tier_metrics::TierGauge;
use milena_telemetry::topic_metrics::TopicCount;
use milena_wire::CollectTree as _;
use milena_wire::model::health::StatusRequest;
use milena_wire::model::mirror::{MirrorResponse, Operation};
use milena_wire::model::share::Waiting;
use milena_wire::model::{BrokerId, CONSUMER_OFFSETS, ErrorCode, Offset, TopicPartition};

/// The timeout for the report of one broker.
const TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of reports that are computed at the same time.
const THREADS_MAX: usize = 2;
const QUERY_BYTES_MAX: usize = 256 << 10;

/// Selects the contents of a report.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Query {
    /// Fills `topics`, `lags` and `problem`.
    Summary,
    /// Fills `history`.
    History(Subject),
    /// Fills `lags`.
    Lags,
    /// Fills `group`.
    Group(String),
    /// Fills `end_offsets` for a topic.
    EndOffsets(String),
    /// Fills `status`, with the replica of a partition if one is given.
    Status(Option<(String, i32)>),
    /// Fills `status`. The sender has a full disk, and needs its leaders to apply retention.
    SpaceNeeded,
    /// Fills only the time in `status`, which needs no disk.
    Time,
    /// Fills `logs` and `waiting`, in the order of the targets.
    Logs(Vec<Target>),
    /// Fills `next_records`, in the order of the targets.
    NextRecords(Vec<Target>),
    /// Fills `mirrors`.
    Mirrors,
    /// Fills `table` for a topic.
    Table(String),
}

/// One broker's response to a [`Query`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    pub(crate) topics: Vec<TopicReport>,
    /// Whether `topics` have their rates. Earlier releases report only counters.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_rates: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) history: Option<Excerpt>,
    pub(crate) lags: Vec<GroupTopicLag>,
    /// The reason why the broker is not ready.
    pub(crate) problem: Option<String>,
    /// Whether the broker runs a release without this kind of report. The other fields are then empty.
    #[serde(skip)]
    pub(crate) is_unsupported: bool,
    pub(super) group: Option<GroupLag>,
    pub(super) logs: Vec<Option<LogState>>,
    /// The waiting records of each share group. Earlier releases send none.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) waiting: Vec<Vec<(Arc<str>, Waiting)>>,
    pub(super) next_records: Vec<Option<NextRecord>>,
    pub(super) end_offsets: Vec<(i32, i64)>,
    /// The partitions of `__consumer_offsets` whose groups were measured.
    pub(super) shards: Vec<usize>,
    pub(super) status: BrokerStatus,
    #[serde(skip_serializing_if = "BrokerReport::is_empty")]
    pub(crate) mirrors: BrokerReport,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) table: Option<TableStatus>,
}

impl Report {
    /// Whether the reports have measured every partition of `__consumer_offsets`.
    pub(crate) fn cover_all_groups<'a>(
        reports: impl IntoIterator<Item = &'a Report>,
        image: &Image,
    ) -> bool {
        let measured: BTreeSet<_> = reports.into_iter().flat_map(|it| &it.shards).collect_tree();
        let topic = image.topic(CONSUMER_OFFSETS);
        measured.len() >= topic.map_or(0, |topic| topic.partitions.len())
    }

    /// Returns the lag in the responses to a [`Query::Group`]. After a coordinator has moved, the
    /// old one may still have its last measurement.
    pub(crate) fn newest_group(reports: impl IntoIterator<Item = Report>) -> Option<GroupLag> {
        let groups = reports.into_iter().filter_map(|report| report.group);
        groups.max_by_key(|group| group.measured_at)
    }
}

/// The traffic of a topic on one broker, and the size of the partitions that the broker leads.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TopicReport {
    pub(crate) topic: String,
    pub(crate) bytes_in: u64,
    pub(crate) bytes_out: u64,
    pub(crate) records_in: u64,
    /// The recent rates per second of these three counters, unless they are zero.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rates: Option<[f32; 3]>,
    pub(crate) local_bytes: u64,
    pub(crate) tiered_bytes: u64,
    /// The offsets in `counted_partitions`, which is 0 in the report of an earlier release.
    pub(crate) offsets: i64,
    pub(crate) counted_partitions: usize,
}

/// The lag of a group on all partitions of a topic.
#[derive(Serialize, Deserialize)]
pub(crate) struct GroupTopicLag {
    pub(crate) group: Arc<str>,
    pub(crate) topic: Arc<str>,
    pub(crate) lag: Lag,
    /// A partition in which an open transaction blocks the group.
    pub(crate) blocked: Option<i32>,
    /// Whether the group is known to have no members.
    #[serde(default)]
    pub(crate) is_inactive: bool,
}

/// The measurements of this node. Clones share them.
#[derive(Clone)]
pub(crate) struct Reporter {
    pub(super) health: Arc<Health>,
    /// `None` before the broker is assembled and after it has stopped.
    pub(super) view: Arc<ArcSwapOption<BrokerView>>,
    pub(super) lag: Arc<ArcSwap<LagReport>>,
    /// Starts the lag measurement on a broker that does not need it for itself.
    pub(super) lag_wanted: Arc<Notify>,
    history: Arc<Mutex<History>>,
    pub(super) metrics: Metrics,
    pub(super) table: Arc<ProblemTable>,
    /// Reaches the task that collects the status of brokers.
    pub(super) collector: mpsc::Sender<Collect>,
    /// Limits the threads of reports. `None` in the simulation, whose time would not wait for them.
    threads: Option<Arc<Semaphore>>,
}

impl Reporter {
    pub(super) fn new(
        health: Arc<Health>,
        metrics: Metrics,
        table: ProblemTable,
        collector: mpsc::Sender<Collect>,
        has_threads: bool,
    ) -> Reporter {
        Reporter {
            health,
            view: Arc::default(),
            lag: Arc::default(),
            lag_wanted: Arc::default(),
            history: Arc::default(),
            metrics,
            table: Arc::new(table),
            collector,
            threads: has_threads.then(|| Arc::new(Semaphore::new(THREADS_MAX))),
        }
    }

    /// Locks the history. Only the threads of reports do that.
    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Computes a report and passes it to `finish`.
    async fn compute<T: Send + 'static>(self, query: Query, finish: fn(Report) -> T) -> Option<T> {
        let view = self.view.load_full()?;
        let mut report = Report::default();
        match query {
            Query::Status(partition) => report.status = self.own_status(&view, partition).await,
            Query::SpaceNeeded => {
                for dir in view.log_dirs.all() {
                    dir.device.request_retention();
                }
                report.status = self.own_status(&view, None).await;
            }
            Query::Mirrors => {
                let read = move || {
                    report.mirrors = mirror_requests::report(&view);
                    finish(report)
                };
                return self.run_aside(read).await;
            }
            Query::Table(topic) => report.table = self.metrics.tables.lock().get(&topic).cloned(),
            Query::Time => report.status.time = Some(view.clock.wall()),
            Query::Logs(targets) => {
                for target in &targets {
                    report.logs.push(probe::log(&view, target));
                    report
                        .waiting
                        .push(self.metrics.shares.waiting.of_partition(&target.name()));
                }
            }
            Query::NextRecords(targets) => {
                report.next_records = probe::next_records(&view, &targets).await;
            }
            query => {
                self.lag_wanted.notify_one();
                let reporter = self.clone();
                let read = move || finish(reporter.read(&view, &query));
                return self.run_aside(read).await;
            }
        }
        Some(finish(report))
    }

    /// Runs `work` on a low-priority thread. Returns `None` after [`TIMEOUT`].
    pub(super) async fn run_aside<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Option<T> {
        let Some(threads) = &self.threads else {
            return Some(work());
        };
        let computed = async {
            let permit = Arc::clone(threads).acquire_owned().await.ok()?;
            let (sender, result) = oneshot::channel();
            let work = move || {
                // The caller may have timed out.
                let _ = sender.send(work());
                drop(permit);
            };
            spawn_low_priority("milena-report", work).ok()?;
            result.await.ok()
        };
        timeout(TIMEOUT, computed).await.ok()?
    }

    fn read(&self, view: &BrokerView, query: &Query) -> Report {
        let lag = self.lag.load_full();
        let mut report = Report {
            shards: lag.shards.clone(),
            ..Report::default()
        };
        match query {
            Query::Summary => {
                report.topics = self.topics(view);
                report.lags = lags_by_topic(&lag);
                report.problem = self.health.ready(Some(view)).err();
                let history = self.history();
                report.has_rates = history.has_rates();
                for topic in &mut report.topics {
                    topic.rates = history.rates(&topic.topic);
                }
            }
            Query::History(subject) => {
                report.history = Some(self.history().excerpt(subject, view.clock.now()))
            }
            Query::Lags => report.lags = lags_by_topic(&lag),
            Query::Group(group) => report.group = lag.groups.get(group.as_str()).cloned(),
            Query::EndOffsets(topic) => report.end_offsets = end_offsets(view, topic),
            // `compute` serves these without a thread.
            Query::Status(_)
            | Query::SpaceNeeded
            | Query::Time
            | Query::Mirrors
            | Query::Table(_)
            | Query::Logs(_)
            | Query::NextRecords(_) => {}
        }
        report
    }

    /// Returns the average stored size of an offset in a partition that this broker leads.
    #[cfg(feature = "tables")]
    pub(crate) fn bytes_per_offset(&self, name: &TopicPartition) -> Option<f64> {
        let view = self.view.load_full()?;
        let LogState { bounds, .. } = probe::log(&view, &Target::new(name, Offset::ZERO))?;
        let local = view.log_dirs.open_log(name)?.1.reader.size();
        let tiered = self
            .metrics
            .tier
            .status(name)
            .map_or(0, |tier| tier.get(TierGauge::SizeBytes));
        (bounds.end > bounds.start)
            .then(|| (local + tiered) as f64 / (bounds.end - bounds.start) as f64)
    }

    fn topics(&self, view: &BrokerView) -> Vec<TopicReport> {
        let with_traffic = self.metrics.topics.look().by_topic.into_iter();
        let mut topics: BTreeMap<Arc<str>, TopicReport> = with_traffic
            .map(|(topic, sums)| {
                let report = TopicReport {
                    topic: topic.to_string(),
                    bytes_in: sums[TopicCount::BytesIn as usize],
                    bytes_out: sums[TopicCount::BytesOut as usize],
                    records_in: sums[TopicCount::MessagesIn as usize],
                    ..TopicReport::default()
                };
                (topic, report)
            })
            .collect_tree();
        for dir in view.log_dirs.all() {
            for (name, log) in dir.logs.list() {
                if let Some(LogState { bounds, .. }) =
                    probe::log(view, &Target::new(&name, Offset::ZERO))
                    && let Some(report) = topics.get_mut(&name.topic)
                {
                    let tier = self.metrics.tier.status(&name);
                    report.offsets = report.offsets.saturating_add(bounds.end - bounds.start);
                    report.counted_partitions += 1;
                    report.local_bytes += log.reader.size();
                    report.tiered_bytes += tier.map_or(0, |tier| tier.get(TierGauge::SizeBytes));
                }
            }
        }
        topics.into_values().collect()
    }
}

fn lags_by_topic(lag: &LagReport) -> Vec<GroupTopicLag> {
    let mut lags = Vec::new();
    for (id, group) in &lag.groups {
        let mut by_topic: BTreeMap<&Arc<str>, (Lag, Option<i32>)> = BTreeMap::new();
        for (topic, lag) in group.parts() {
            let (sum, _) = by_topic.entry(topic).or_default();
            *sum = sum.plus(lag);
        }
        for row in group
            .partitions
            .iter()
            .filter(|it| it.lag.verdict == Verdict::Blocked)
        {
            let (_, blocked) = by_topic.entry(&row.topic).or_default();
            blocked.get_or_insert(row.partition);
        }
        lags.extend(
            by_topic
                .into_iter()
                .map(|(topic, (lag, blocked))| GroupTopicLag {
                    group: Arc::clone(id),
                    topic: Arc::clone(topic),
                    lag,
                    blocked,
                    is_inactive: group.is_inactive,
                }),
        );
    }
    lags
}

/// Returns the high watermarks of the topic's partitions that this broker leads.
fn end_offsets(view: &BrokerView, topic: &str) -> Vec<(i32, i64)> {
    let image = view.image.load_full();
    let Some(topic) = image.topic(topic) else {
        return Vec::new();
    };
    (0..)
        .zip(&topic.partitions)
        .filter(|(_, partition)| partition.leader == view.broker)
        .filter_map(|(index, _)| {
            let name = TopicPartition::new(Arc::clone(&topic.name), index);
            let (_, log) = view.log_dirs.open_log(&name)?;
            Some((index, log.gauges.high_watermark().0))
        })
        .collect()
}

impl ReportSource for Reporter {
    fn report(&self, query: Bytes) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>> {
        let reporter = self.clone();
        let rejection = |code, reason: &str| Refused {
            code,
            reason: reason.to_owned(),
        };
        Box::pin(async move {
            let query = Some(query)
                .filter(|query| query.len() <= QUERY_BYTES_MAX)
                .and_then(|query| serde_json::from_slice(&query).ok())
                .ok_or_else(|| rejection(ErrorCode::InvalidRequest, "the query is invalid"))?;
            let encoded = reporter.compute(query, |report| serde_json::to_vec(&report).ok());
            let timed_out = || rejection(ErrorCode::RequestTimedOut, "the report took too long");
            encoded.await.flatten().ok_or_else(timed_out)
        })
    }

    fn status(&self, request: StatusRequest) -> LocalBoxFuture<'static, Result<Vec<u8>, Refused>> {
        Box::pin(status_requests::execute(self.clone(), request))
    }

    fn mirrors(
        &self,
        operation: Operation,
    ) -> LocalBoxFuture<'static, Result<MirrorResponse, ApiError>> {
        Box::pin(mirror_requests::execute(self.view.load_full(), operation))
    }

    fn replicas(
        &self,
        brokers: Vec<BrokerId>,
        partition: (String, i32),
    ) -> LocalBoxFuture<'_, Option<Statuses>> {
        Box::pin(self.statuses(brokers, Some(partition)))
    }
}

/// Collects the reports of all brokers. Its connections belong to the thread that uses it.
pub(crate) struct ClusterReports {
    reporter: Reporter,
    connections: RefCell<PeerConnections>,
}

impl ClusterReports {
    pub(crate) fn new(reporter: Reporter) -> ClusterReports {
        ClusterReports {
            reporter,
            connections: RefCell::default(),
        }
    }

    /// Returns the connection to another broker.
    pub(crate) fn connector(&self, broker: BrokerId) -> Option<Connector> {
        let view = self.reporter.view.load_full()?;
        self.connections
            .borrow_mut()
            .get(&view.peers, &view.image.load(), broker)
    }

    /// Returns the report of each registered broker in the order of their ids, or `None` for one
    /// that is fenced or did not respond.
    pub(crate) async fn collect(&self, query: &Query) -> Vec<(BrokerId, Option<Report>)> {
        self.collect_except(query, &[]).await
    }

    /// Like [`Self::collect`], with `None` for the `skipped` brokers.
    pub(crate) async fn collect_except(
        &self,
        query: &Query,
        skipped: &[BrokerId],
    ) -> Vec<(BrokerId, Option<Report>)> {
        let Some(view) = self.reporter.view.load_full() else {
            return Vec::new();
        };
        let image = view.image.load_full();
        let queried: Vec<BrokerId> = image
            .brokers
            .values()
            .filter(|broker| broker.id == view.broker || !broker.fenced)
            .map(|broker| broker.id)
            .filter(|id| !skipped.contains(id))
            .collect();
        let mut reports = self.collect_from(&queried, query, TIMEOUT).await;
        let report = |id: &BrokerId| (*id, reports.remove(id).flatten());
        image.brokers.keys().map(report).collect()
    }

    /// Returns the reports of these brokers, or `None` for one that did not respond `within` the
    /// given time. Closes the connections to brokers that are no longer registered.
    pub(crate) async fn collect_from(
        &self,
        brokers: &[BrokerId],
        query: &Query,
        within: Duration,
    ) -> BTreeMap<BrokerId, Option<Report>> {
        let mut reports = BTreeMap::new();
        let Some(view) = self.reporter.view.load_full() else {
            return reports;
        };
        let image = view.image.load_full();
        let mut pending = JoinSet::new();
        self.connections
            .borrow_mut()
            .retain(|id| image.brokers.contains_key(id));
        for id in brokers.iter().copied() {
            let query = query.clone();
            if id == view.broker {
                let report = self.reporter.clone().compute(query, |report| report);
                pending.spawn_local(async move { (id, report.await) });
            } else if let Some(peer) = self.connector(id) {
                pending.spawn_local(async move { (id, request(id, &peer, &query, within).await) });
            }
        }
        while let Some(finished) = pending.join_next().await {
            reports.extend(finished.ok());
        }
        reports
    }
}

async fn request(
    broker: BrokerId,
    connector: &Connector,
    query: &Query,
    within: Duration,
) -> Option<Report> {
    let log = |error: &dyn std::fmt::Display| {
        log::debug!("broker {broker} sent no monitoring report: {error}");
    };
    let body = Bytes::from(serde_json::to_vec(query).ok()?);
    let (api_key, version) = NODE_REPORT;
    let request = EncodedRequest {
        api_key,
        versions: (version, version),
        bytes: body.len(),
        body: Box::new(move |_| Ok(vec![body])),
    };
    let response = connector.send_encoded(request, within).await;
    let response = response.inspect_err(|error| log(error)).ok()?;
    let body = read_node_response(response.body);
    // An older release rejects either the request or the query.
    let unsupported = [ErrorCode::UnsupportedVersion, ErrorCode::InvalidRequest];
    if matches!(&body, Err(refused) if unsupported.contains(&refused.code)) {
        return Some(Report {
            is_unsupported: true,
            ..Report::default()
        });
    }
    let body = body.inspect_err(|refused| log(&refused.reason)).ok()?;
    serde_json::from_slice(&body)
        .inspect_err(|error| log(error))
        .ok()
}
