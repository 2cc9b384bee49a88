//! Collects the facts of a health check: the state of the quorum, and the status of each broker.
//!
//! `metadata::health` draws the conclusions. Invariant: every step has a timeout, so a check ends
//! although nodes or disks hang.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{ClusterReports, Query, Reporter};
use crate::monitoring::{BrokerView, Stage, voter_check};
use milena_metadata::health::{
    BrokerStatus, Facts, QuorumFacts, ReplicaStatus, VoterFacts, assess, own_problems,
};
use milena_metadata::{EffectiveConfig, Image, min_isr};
use milena_quorum::raft::{QuorumDescription, QuorumReplica, QuorumStatus};
use milena_settings::key;
use milena_wire::CollectTree as _;
use milena_wire::model::health::{ClusterHealth, Kind, NodeVersions, Problem, Severity};
use milena_wire::model::{BrokerId, Timestamp, TopicPartition};
use milena_wire::release;

/// The timeout for the response of the quorum's leader.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a node may take to apply the entries that the leader has reported as committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(1);
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The timeout for the status of a broker. It leaves `milena why` time to respond within the two
/// seconds that released clients wait.
const STATUS_TIMEOUT: Duration = Duration::from_millis(1_500);
/// A follower counts as silent if its next fetch is this much overdue.
const FETCH_DELAY_MAX: Duration = Duration::from_secs(1);
/// The highest delay between nodes for which a check waits longer. Its client has a timeout too.
const DELAY_MAX: Duration = Duration::from_millis(1_500);
/// The delay between nodes from which it is reported. A single stall stays below it.
const SLOW_DELAY: Duration = Duration::from_millis(500);
/// The maximum number of offline logs that a status lists.
const OFFLINE_LOGS_MAX: usize = 1_000;
/// The maximum number of collections that run, and that wait.
pub(in crate::monitoring) const COLLECTIONS_MAX: usize = 16;

/// The status of each broker that has responded.
pub(in crate::monitoring) type Statuses = BTreeMap<BrokerId, BrokerStatus>;

/// What the other nodes have contributed to a health check.
#[derive(Default)]
pub(in crate::monitoring) struct Responses {
    brokers: Statuses,
    controllers: BTreeMap<BrokerId, Vec<Problem>>,
    stalled_voters: BTreeSet<BrokerId>,
}

/// A request to collect the status of some brokers, and optionally of the dedicated controllers.
pub(in crate::monitoring) struct Collect {
    brokers: Vec<BrokerId>,
    query: Query,
    has_controllers: bool,
    timeout: Duration,
    reply: oneshot::Sender<Responses>,
}

/// Serves the collections of all threads over one connection per broker.
pub(in crate::monitoring) async fn run_collector(
    reporter: Reporter,
    mut requests: mpsc::Receiver<Collect>,
) {
    let reports = Rc::new(ClusterReports::new(reporter));
    let mut running = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = running.join_next() => {}
            request = requests.recv(), if running.len() < COLLECTIONS_MAX => {
                let Some(request) = request else {
                    return;
                };
                running.spawn_local(collect(Rc::clone(&reports), request));
            }
        }
    }
}

async fn collect(reports: Rc<ClusterReports>, request: Collect) {
    let controllers = async {
        let view = reports.reporter.view.load_full();
        let view = view.filter(|_| request.has_controllers)?;
        Some(reports.reporter.controller_problems(&view).await)
    };
    let (brokers, controllers) = tokio::join!(
        reports.collect_from(&request.brokers, &request.query, request.timeout),
        controllers
    );
    let statuses = brokers
        .into_iter()
        .filter_map(|(id, report)| Some((id, report?.status)));
    // The caller may have timed out.
    let _ = request.reply.send(Responses {
        brokers: statuses.collect_tree(),
        controllers: controllers.unwrap_or_default(),
        stalled_voters: BTreeSet::new(),
    });
}

impl Reporter {
    /// Returns the health of the cluster, or `None` if this node is not running or is overloaded.
    pub(crate) async fn cluster_health(&self) -> Option<ClusterHealth> {
        let view = self.view.load_full()?;
        let (responses, stalled_voters) =
            tokio::join!(self.query_all(&view), voter_check::stalled_voters(&view));
        self.assess(
            view,
            Responses {
                stalled_voters,
                ..responses?
            },
        )
        .await
    }

    /// Like [`cluster_health`](Reporter::cluster_health), but writes nothing to the metadata log.
    pub(in crate::monitoring) async fn observe_cluster(
        &self,
        view: Arc<BrokerView>,
    ) -> Option<ClusterHealth> {
        let responses = self.query_all(&view).await?;
        self.assess(view, responses).await
    }

    /// Returns the problems of this node alone.
    pub(in crate::monitoring) async fn observe_node(&self, view: &BrokerView) -> Vec<Problem> {
        let mut problems = own_problems(view.broker, &self.own_status(view, None).await);
        let (quorum, image) = view.current_metadata().await;
        // A starting node publishes its metadata only once its logs are open.
        let is_known = quorum.leader.is_none() || self.health.stage() == Stage::Serving;
        let staleness = quorum.staleness(&image).filter(|_| is_known);
        problems.extend(staleness.map(|it| it.problem(view.broker)));
        problems
    }

    async fn query_all(&self, view: &BrokerView) -> Option<Responses> {
        let brokers = view.image.load().brokers.keys().copied().collect();
        // A health check must not take a distant broker for one that does not respond.
        let limit = view.extend(STATUS_TIMEOUT, 2);
        self.query(brokers, Query::Status(None), true, limit).await
    }

    /// Returns the problems of the dedicated controllers that respond, which can include this node.
    async fn controller_problems(&self, view: &BrokerView) -> BTreeMap<BrokerId, Vec<Problem>> {
        let mut problems = BTreeMap::new();
        if let Some(node) = view.quorum_node.upgrade() {
            let mut excluded = Vec::from_iter(view.image.load().brokers.keys().copied());
            excluded.push(view.broker);
            let responses = node.controller_problems(&excluded, view.extend(STATUS_TIMEOUT, 2));
            let decode = |(id, json): (_, Bytes)| Some((id, serde_json::from_slice(&json).ok()?));
            problems.extend(responses.await.into_iter().filter_map(decode));
        }
        if !view.is_broker {
            let status = self.own_status(view, None).await;
            problems.insert(view.broker, own_problems(view.broker, &status));
        }
        problems
    }

    /// Returns the versions of all nodes, or `None` if this node is overloaded.
    pub(super) async fn versions(&self, view: &BrokerView) -> Option<NodeVersions> {
        let brokers = Vec::from_iter(view.image.load().brokers.keys().copied());
        let controllers = async {
            match view.quorum_node.upgrade() {
                Some(node) => node.controller_versions(&brokers, STATUS_TIMEOUT).await,
                None => NodeVersions::new(),
            }
        };
        let (statuses, mut versions) =
            tokio::join!(self.statuses(brokers.clone(), None), controllers);
        let mut statuses = statuses?;
        let version =
            |it: BrokerStatus| it.version.unwrap_or_else(|| release::UNREPORTED.to_owned());
        versions.extend(
            brokers
                .iter()
                .map(|id| (*id, statuses.remove(id).map(version))),
        );
        Some(versions)
    }

    /// Returns why this node's metadata may be outdated, if it may.
    pub(crate) async fn staleness(&self) -> Option<String> {
        let view = self.view.load_full()?;
        let mut quorum = view.describe_quorum().await;
        // A leader that has just started may not know yet how much of its log is committed.
        let members = quorum.voters.iter().chain(&quorum.observers);
        let log_ends = members.filter_map(|member| member.log_end_offset);
        quorum.high_watermark = log_ends.fold(quorum.high_watermark, u64::max);
        let (quorum, image) = view.metadata_of(&quorum).await;
        Some(quorum.staleness(&image)?.describe(view.broker))
    }

    /// Returns the health of the cluster given these responses. The metadata is read last, so that
    /// it is at least as new as they are.
    pub(in crate::monitoring) async fn assess(
        &self,
        view: Arc<BrokerView>,
        responses: Responses,
    ) -> Option<ClusterHealth> {
        let (mut quorum, image) = view.current_metadata().await;
        for (_, voter) in quorum
            .voters
            .iter_mut()
            .filter(|(id, _)| responses.stalled_voters.contains(id))
        {
            voter.silence = None;
        }
        let node = view.broker;
        let tables = view.tables.clone();
        self.run_aside(move || {
            assess(&Facts {
                node,
                image: &image,
                tables: &tables,
                quorum: &quorum,
                brokers: &responses.brokers,
                controllers: &responses.controllers,
                min_isr: &|topic| min_isr::of_topic(&image, &tables, node, topic),
            })
        })
        .await
    }

    /// Queries these brokers, and returns `None` if too many collections are in progress.
    pub(in crate::monitoring) async fn statuses(
        &self,
        brokers: Vec<BrokerId>,
        partition: Option<(String, i32)>,
    ) -> Option<Statuses> {
        let query = self.query(brokers, Query::Status(partition), false, STATUS_TIMEOUT);
        Some(query.await?.brokers)
    }

    /// Like [`statuses`](Reporter::statuses), and makes these brokers apply retention.
    pub(in crate::monitoring) async fn request_space(
        &self,
        brokers: Vec<BrokerId>,
    ) -> Option<Statuses> {
        let query = self.query(brokers, Query::SpaceNeeded, false, STATUS_TIMEOUT);
        Some(query.await?.brokers)
    }

    /// Returns the time of each broker that responds within `limit`. Earlier releases send none.
    pub(in crate::monitoring) async fn times(
        &self,
        brokers: Vec<BrokerId>,
        limit: Duration,
    ) -> Vec<Option<Timestamp>> {
        let responses = self.query(brokers, Query::Time, false, limit).await;
        let statuses = responses.unwrap_or_default().brokers;
        statuses.values().map(|it| it.time).collect()
    }

    async fn query(
        &self,
        brokers: Vec<BrokerId>,
        query: Query,
        has_controllers: bool,
        limit: Duration,
    ) -> Option<Responses> {
        let (reply, statuses) = oneshot::channel();
        let request = Collect {
            brokers,
            query,
            has_controllers,
            timeout: limit,
            reply,
        };
        self.collector.try_send(request).ok()?;
        timeout(limit + STATUS_TIMEOUT, statuses).await.ok()?.ok()
    }

    /// Returns this broker's status, with its replica of `partition`.
    pub(in crate::monitoring) async fn own_status(
        &self,
        view: &BrokerView,
        partition: Option<(String, i32)>,
    ) -> BrokerStatus {
        let problems = match &partition {
            Some((topic, index)) => self.table.raised_in(&format!("{topic}-{index}")),
            None => [self.table.raised(), Vec::from_iter(view.slowness())].concat(),
        };
        let replica = partition.and_then(|(topic, index)| {
            let (dir, log) = view.log_dirs.open_log(&TopicPartition::new(topic, index))?;
            Some(ReplicaStatus {
                directory: dir.device.path().display().to_string(),
                log_end_offset: log.reader.log_end_offset(),
                has_failed: log.gauges.has_failed(),
            })
        });
        let fetch_wait =
            EffectiveConfig::of_file(&view.tables).millis(key!("replica.fetch.wait.max.ms"));
        let fetch_timeout = fetch_wait + view.extend(FETCH_DELAY_MAX, 2);
        BrokerStatus {
            silent_followers: view
                .lease
                .silent_followers(&view.image.load(), fetch_timeout),
            problem: self.health.ready(Some(view)).err(),
            directories: view.directories().await,
            registry: view.registry.as_ref().map(|it| it.status()),
            is_importing_schemas: view.registry.as_ref().is_some_and(|it| it.is_importing()),
            version: Some(release::description().to_owned()),
            offline_logs: self.offline_logs(view),
            problems,
            recorded: self.table.recorded(),
            time: Some(view.clock.wall()),
            replica,
        }
    }

    /// Returns the partitions that this broker leads, but whose log is not open or has failed. The
    /// metadata does not show that for the last member of an ISR.
    fn offline_logs(&self, view: &BrokerView) -> BTreeMap<String, Vec<i32>> {
        let offline = usize::try_from(self.metrics.partitions_offline.get()).unwrap_or(0);
        let image = view.image.load();
        let led = image.topics.values().flat_map(|topic| {
            (0..)
                .zip(topic.partitions.iter())
                .filter(|(_, partition)| partition.leader == view.broker)
                .map(|(index, _)| TopicPartition::new(Arc::clone(&topic.name), index))
        });
        let missing = led.filter(|name| {
            let open = view.log_dirs.open_log(name);
            open.is_none_or(|(_, log)| log.gauges.has_failed())
        });
        let mut by_topic: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for name in missing.take(offline.min(OFFLINE_LOGS_MAX)) {
            let indexes = by_topic.entry(name.topic.to_string()).or_default();
            indexes.push(name.partition);
        }
        by_topic
    }
}

impl BrokerView {
    /// Returns the time of one round trip or flush between the nodes.
    fn delay(&self) -> Duration {
        let node = self.quorum_node.upgrade();
        node.map_or(Duration::ZERO, |node| node.timeouts.delay())
    }

    /// Returns the timeout of a check that needs this many round trips or flushes.
    pub(in crate::monitoring) fn extend(&self, base: Duration, steps: u32) -> Duration {
        base + self.delay().min(DELAY_MAX) * steps
    }

    /// Returns the time of one step between the leader and its voters. Only the leader measures
    /// the delays of all of them.
    pub(in crate::monitoring) fn voter_delay(&self, quorum: &QuorumDescription) -> Duration {
        let of_leader = quorum.step_delay().unwrap_or_default();
        self.delay().max(of_leader).min(DELAY_MAX)
    }

    /// Returns the notice that this node has raised its timeouts considerably, if it has.
    fn slowness(&self) -> Option<Problem> {
        let node = self.broker;
        let delay = Some(self.delay()).filter(|delay| *delay >= SLOW_DELAY)?;
        let message = format!(
            "node {node} measures delays of {:.1} s to the controllers or on its metadata disk, so metadata changes and fail-overs are slow",
            delay.as_secs_f64()
        );
        let advice = "check the round trips between the nodes, the flush time of the metadata disks, and CPU throttling";
        Some(Problem::new(Severity::Notice, Kind::QuorumSlow, message, advice).on(node))
    }

    /// Returns the quorum as its leader describes it, or `None` if no leader responds that a
    /// majority of the voters confirms.
    pub(in crate::monitoring) async fn confirmed_quorum(&self) -> Option<QuorumDescription> {
        let request = timeout(
            self.extend(QUORUM_TIMEOUT, 2),
            self.leader_quorum.send(QuorumStatus),
        );
        let quorum = request.await.ok()?.ok()?;
        quorum.leader.is_some().then_some(quorum)
    }

    /// Returns this node's own view of the quorum. It can name a leader that is dead.
    pub(in crate::monitoring) async fn local_quorum(&self) -> Option<QuorumDescription> {
        let request = timeout(QUORUM_TIMEOUT, self.quorum.send(QuorumStatus));
        request.await.ok()?.ok()
    }

    /// Returns the state of the quorum, and an image that has all committed entries unless it is
    /// stale.
    pub(in crate::monitoring) async fn current_metadata(&self) -> (QuorumFacts, Arc<Image>) {
        self.metadata_of(&self.describe_quorum().await).await
    }

    /// Returns the confirmed leader's view of the quorum, or else this node's without a leader.
    async fn describe_quorum(&self) -> QuorumDescription {
        let (confirmed, local) = tokio::join!(self.confirmed_quorum(), self.local_quorum());
        confirmed.unwrap_or_else(|| QuorumDescription {
            leader: None,
            ..local.unwrap_or_default()
        })
    }

    /// Waits briefly until the image reaches the high watermark of `quorum`.
    async fn metadata_of(&self, quorum: &QuorumDescription) -> (QuorumFacts, Arc<Image>) {
        let quorum = quorum_facts(quorum, self.voter_delay(quorum) * 2);
        let applied = async {
            while quorum.leader.is_some() && self.image.load().version < quorum.committed {
                sleep(APPLY_POLL_INTERVAL).await;
            }
        };
        // After a timeout, the image counts as stale.
        let _ = timeout(self.extend(APPLY_TIMEOUT, 2), applied).await;
        (quorum, self.image.load_full())
    }
}

/// A voter's silence counts only beyond `expected_silence`, which slow links and disks explain.
fn quorum_facts(quorum: &QuorumDescription, expected_silence: Duration) -> QuorumFacts {
    let voter = |voter: &QuorumReplica| {
        let silent_ms = quorum.silent_ms.get(&voter.id).copied();
        let silent_ms = (quorum.leader == Some(voter.id)).then_some(0).or(silent_ms);
        let log_end = voter.log_end_offset.unwrap_or(0);
        let facts = VoterFacts {
            silence: silent_ms.map(|ms| Duration::from_millis(ms).saturating_sub(expected_silence)),
            lag: quorum.high_watermark.saturating_sub(log_end),
        };
        (voter.id, facts)
    };
    QuorumFacts {
        leader: quorum.leader,
        committed: quorum.high_watermark.saturating_sub(1),
        voters: quorum.voters.iter().map(voter).collect_tree(),
    }
}
