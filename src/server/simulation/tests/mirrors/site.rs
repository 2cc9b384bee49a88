//! Two simulated clusters, their operator, and the faults of both.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep};

use super::super::client::{Client, Topic};
use super::super::seeds::assert_no_panic;
use super::super::tier_site::BROKER_SETTINGS;
use super::super::transactional_client::committed;
use crate::simulation::node::Startup;
use crate::simulation::{Node, Simulation};
use milena_client::{Admin, ClientError, NewTopic, OffsetAndMetadata};
use milena_config::ServerConfig;
use milena_mirror::verify::{self, Verdict};
use milena_mirror::{Outside, Source};
use milena_tier::SeededStore;
use milena_wire::model::mirror::{Action, MirrorResponse, MirrorStatus, Operation, Properties};
use milena_wire::model::{Offset, TopicId, TopicPartition};
use milena_wire::record::batches;

pub(super) const MIRROR: &str = "old";
const PATIENCE: Duration = Duration::from_secs(900);
pub(super) const FLOOR_BYTES: u64 = 1 << 20;
const SETTINGS: [(&str, &str); 9] = [
    ("default.replication.factor", "3"),
    ("min.insync.replicas", "2"),
    ("auto.create.topics.enable", "false"),
    ("offsets.topic.num.partitions", "2"),
    ("transaction.state.log.num.partitions", "2"),
    ("replica.lag.time.max.ms", "3000"),
    ("unclean.leader.election.interval.ms", "1000"),
    ("milena.data.threads", "2"),
    ("milena.tier.delete.delay.ms", "60000"),
];

/// Repeats an attempt until it succeeds.
pub(super) async fn retry<T, E: Debug>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        match attempt().await {
            Ok(result) => return result,
            Err(error) => assert!(
                Instant::now() < deadline,
                "{what} did not succeed: {error:#?}"
            ),
        }
        assert_no_panic();
        sleep(Duration::from_millis(300)).await;
    }
}

/// A partition as consumers read it.
#[derive(Default)]
pub(super) struct Log {
    pub(super) start: i64,
    pub(super) end: i64,
    /// By their last offset.
    batches: BTreeMap<i64, Bytes>,
    /// The offsets and values that `read_committed` returns.
    pub(super) committed: Vec<(i64, u64)>,
}

impl Log {
    pub(super) fn batches_in(&self, offsets: Range<i64>) -> Vec<(&i64, &Bytes)> {
        self.batches
            .iter()
            .filter(|(last, _)| offsets.contains(last))
            .collect()
    }
}

/// A cluster of three nodes.
pub(super) struct Site {
    pub(super) simulation: Simulation,
    pub(super) hosts: [String; 3],
    pub(super) admin: Admin,
    client: Client,
    store: Option<SeededStore>,
    pub(super) nodes: [Mutex<Node>; 3],
    /// A broker stops when its handle is dropped.
    startups: RefCell<Vec<Startup>>,
}

impl Site {
    pub(super) async fn start(simulation: &Simulation, name: &str, is_tiered: bool) -> Site {
        let hosts = [1, 2, 3].map(|id| format!("{name}-{id}"));
        let operator = format!("{name}-operator");
        let outside = outside(simulation, &operator);
        let servers = servers(&hosts);
        let settings = [
            ("bootstrap.servers", &*servers),
            ("request.timeout.ms", "5000"),
            ("default.api.timeout.ms", "10000"),
        ];
        let admin = Admin::on_this_thread(outside.network, outside.random, &settings, 1 << 24);
        let site = Site {
            simulation: simulation.clone(),
            admin: admin.unwrap().0,
            client: Client::of_cluster(simulation, &operator, &hosts),
            store: is_tiered.then(|| SeededStore::new(simulation.number())),
            nodes: hosts
                .each_ref()
                .map(|host| Mutex::new(simulation.node(host))),
            startups: RefCell::default(),
            hosts,
        };
        for index in 0..3 {
            site.restart(index).await;
        }
        site.wait_for_brokers().await;
        site
    }

    pub(super) async fn wait_for_brokers(&self) {
        retry("the start", async || {
            let metadata = self.admin.metadata(Some(Vec::new()), false).await;
            let count = metadata.map(|it| it.brokers.len());
            (count.as_ref().ok() == Some(&3)).then_some(()).ok_or(count)
        })
        .await;
    }

    pub(super) async fn restart(&self, index: usize) {
        let host = &self.hosts[index];
        let voters = (1..)
            .zip(&self.hosts)
            .map(|(id, host)| format!("{id}@{host}:9093"));
        let own = [
            ("node.id", (index + 1).to_string()),
            ("milena.disk.free.bytes.min", FLOOR_BYTES.to_string()),
            (
                "listeners",
                format!("PLAINTEXT://{host}:9092,CONTROLLER://{host}:9093"),
            ),
            (
                "controller.quorum.voters",
                voters.collect::<Vec<_>>().join(","),
            ),
        ];
        let mut settings: BTreeMap<_, _> =
            BROKER_SETTINGS.iter().copied().chain(SETTINGS).collect();
        settings.retain(|key, _| {
            self.store.is_some() || !key.contains("remote.") && !key.contains(".tier.")
        });
        settings.extend(own.iter().map(|(key, value)| (*key, value.as_str())));
        let config = ServerConfig::of(&settings.into_iter().collect::<Vec<_>>()).unwrap();
        let mut node = self.nodes[index].lock().await;
        node.object_store = self.store.clone().map(|store| Arc::new(store) as _);
        let startup = node.launch(config).await;
        self.startups.borrow_mut().push(startup);
    }

    /// Whether its object store has a segment.
    pub(super) fn has_uploaded(&self) -> bool {
        let objects = self.store.iter().flat_map(SeededStore::objects);
        objects
            .into_iter()
            .any(|(key, _)| key.contains("/segments/"))
    }

    pub(super) async fn kill(&self, index: usize) {
        self.nodes[index].lock().await.kill().await;
    }

    pub(super) async fn create(&self, topic: NewTopic) {
        let created = self.admin.create_topics(vec![topic], false).await.unwrap();
        assert!(created.values().all(Result::is_ok), "{created:?}");
    }

    pub(super) async fn commit(&self, group: &str, offsets: &BTreeMap<TopicPartition, Offset>) {
        retry("the commit", async || {
            let offsets = offsets
                .iter()
                .map(|(key, it)| (key.clone(), OffsetAndMetadata::new(*it, "")));
            let results = self
                .admin
                .alter_consumer_group_offsets(group, offsets.collect())
                .await?;
            results.into_values().collect::<Result<(), _>>()
        })
        .await;
    }

    pub(super) async fn committed(&self, group: &str) -> BTreeMap<TopicPartition, Offset> {
        let offsets = retry("reading offsets", async || {
            let listed = self
                .admin
                .list_consumer_group_offsets(vec![group.to_owned()]);
            listed.await?.remove(group).unwrap()
        });
        offsets
            .await
            .into_iter()
            .map(|(key, it)| (key, it.offset))
            .collect()
    }

    pub(super) async fn topic_id(&self, name: &str) -> TopicId {
        retry("describing a topic", async || {
            let described = self.admin.describe_topics(vec![name.to_owned()]);
            described.await?.remove(name).unwrap().map(|it| it.id)
        })
        .await
    }

    /// Reads a partition up to its high watermark.
    pub(super) async fn log(&self, key: (&'static str, i32)) -> Log {
        self.read(key, 0).await
    }

    /// Like [`Site::log`], and fails if a transaction stays open.
    pub(super) async fn stable_log(&self, key: (&'static str, i32)) -> Log {
        self.read(key, 1).await
    }

    async fn read(&self, (name, index): (&'static str, i32), isolation: i8) -> Log {
        let topic = Topic {
            name,
            id: self.topic_id(name).await,
        };
        let mut log = Log::default();
        retry("reading a partition", async || {
            loop {
                let fetch =
                    self.client
                        .fetch_isolated((topic, index), log.end, Duration::ZERO, isolation);
                let fetched = fetch.await.map_err(|error| error.to_string())?;
                if fetched.error_code == 1 {
                    log = Log::default();
                    log.start = self.start_of(TopicPartition::new(name, index)).await;
                    log.end = log.start;
                }
                let bytes = fetched.records.clone().unwrap_or_default();
                if fetched.error_code != 0 || bytes.is_empty() && log.end != fetched.high_watermark
                {
                    return Err(format!("{name}-{index} at {}: {fetched:?}", log.end));
                }
                if bytes.is_empty() {
                    return Ok(());
                }
                for (header, batch) in batches(&bytes).flatten() {
                    log.batches
                        .insert(header.last_offset().0, bytes.slice_ref(batch));
                }
                let (records, next) = committed(&fetched, log.end);
                log.committed.extend(records);
                log.end = next;
            }
        })
        .await;
        log
    }

    async fn start_of(&self, key: TopicPartition) -> i64 {
        use milena_client::{IsolationLevel, OffsetSpec};
        retry("listing the start", async || {
            let wanted = BTreeMap::from([(key.clone(), OffsetSpec::Earliest)]);
            let listed = self
                .admin
                .list_offsets(wanted, IsolationLevel::ReadUncommitted);
            listed
                .await?
                .remove(&key)
                .unwrap()
                .map(|it| it.offset.unwrap().0)
        })
        .await
    }
}

fn servers(hosts: &[String; 3]) -> String {
    hosts
        .each_ref()
        .map(|host| format!("{host}:9092"))
        .join(",")
}

fn outside(simulation: &Simulation, host: &str) -> Outside {
    Outside {
        network: Arc::new(simulation.network().host(host)),
        random: Arc::new(|| [7; 16]),
        clock: simulation.clock,
        response_bytes_max: 1 << 24,
        aws_credentials: Vec::new(),
        keytabs: None,
    }
}

/// A source and the cluster that mirrors it.
pub(super) struct Pair {
    pub(super) old: Site,
    pub(super) new: Site,
    /// Faults follow each other closely, and mostly hit the new cluster.
    pub(super) is_turbulent: Cell<bool>,
    /// The highest start offset that the source was asked for.
    pub(super) deleted_before: Cell<i64>,
}

/// Faults that are being injected.
pub(super) struct Faults(Rc<Cell<bool>>, JoinHandle<()>);

impl Faults {
    pub(super) async fn end(self) {
        self.0.set(false);
        self.1.await.unwrap();
    }
}

impl Pair {
    pub(super) async fn start(simulation: &Simulation, is_tiered: bool) -> Pair {
        Pair {
            old: Site::start(simulation, "old", false).await,
            new: Site::start(simulation, "new", is_tiered).await,
            is_turbulent: Cell::new(false),
            deleted_before: Cell::new(0),
        }
    }

    fn properties(&self, more: &[(&str, &str)]) -> Properties {
        let servers = servers(&self.old.hosts);
        let all = [
            ("bootstrap.servers", &*servers),
            ("mirror.sync.interval.ms", "1000"),
        ];
        let all = all.iter().chain(more);
        Properties(
            all.map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                .collect(),
        )
    }

    /// Creates the mirror and starts it for all topics.
    pub(super) async fn mirror(&self, settings: &[(&str, &str)]) {
        self.create_mirror(settings).await;
        self.apply(Action::Start { exclude: None }).await;
    }

    pub(super) async fn create_mirror(&self, settings: &[(&str, &str)]) {
        let create = Operation::Create {
            mirror: MIRROR.to_owned(),
            properties: self.properties(settings),
        };
        retry("the creation", async || {
            self.new.admin.mirror(create.clone()).await
        })
        .await;
    }

    /// Sends an operation while both clusters are healthy.
    pub(super) async fn execute(&self, operation: Operation) -> MirrorResponse {
        self.new.admin.mirror(operation).await.unwrap()
    }

    pub(super) async fn start_topics(&self, topics: &str, exclude: Option<&str>) {
        let start = Operation::Apply {
            mirror: MIRROR.to_owned(),
            topics: topics.to_owned(),
            action: Action::Start {
                exclude: exclude.map(str::to_owned),
            },
        };
        self.execute(start).await;
    }

    pub(super) async fn alter(&self, key: &str, value: &str) {
        let alter = Operation::Alter {
            mirror: MIRROR.to_owned(),
            properties: Properties([(key.to_owned(), value.to_owned())].into()),
            is_partial: true,
        };
        self.execute(alter).await;
    }

    pub(super) async fn try_to_apply(&self, action: Action) -> Result<(), ClientError> {
        log::info!("the operator requests {action:?}");
        let (mirror, topics) = (MIRROR.to_owned(), ".*".to_owned());
        let operation = Operation::Apply {
            mirror,
            topics,
            action,
        };
        self.new.admin.mirror(operation).await.map(drop)
    }

    pub(super) async fn apply(&self, action: Action) {
        retry("an action", async || {
            self.try_to_apply(action.clone()).await
        })
        .await;
    }

    pub(super) async fn status_when(&self, holds: impl Fn(&MirrorStatus) -> bool) -> MirrorStatus {
        retry("waiting for a status", async || {
            let described = self
                .new
                .admin
                .mirror(Operation::Describe { mirror: None })
                .await;
            match described.map(|mut it| it.mirrors.pop()) {
                Ok(Some(status)) if holds(&status) => Ok(status),
                other => Err(other),
            }
        })
        .await
    }

    pub(super) async fn verify(&self, status: &MirrorStatus) -> Verdict {
        let outside = outside(&self.old.simulation, "verifier");
        // As in the command, the mirror's own keys select the groups.
        let own = status
            .properties
            .0
            .iter()
            .map(|(key, value)| (&**key, &**value));
        let own = Vec::from_iter(own.filter(|(key, _)| key.starts_with("mirror.")));
        let source = Source::open(&outside, &self.properties(&own), None).unwrap();
        let patience = Duration::from_secs(30);
        retry("the comparison", async || {
            verify::run(&source, &self.new.admin, status, ".*", patience).await
        })
        .await
    }

    /// Injects one fault after another. With `splits_source`, the source's replicas lose each other more often.
    pub(super) fn inject_faults(self: &Rc<Pair>, splits_source: bool) -> Faults {
        let is_running = Rc::new(Cell::new(true));
        let (pair, continues) = (Rc::clone(self), Rc::clone(&is_running));
        let task = spawn_local(async move {
            while continues.get() {
                // A promotion needs a time in which every partition of both clusters has a leader.
                let calm_ms = if pair.old.simulation.below(5) == 0 {
                    40_000
                } else {
                    8_000
                };
                let until = Instant::now() + pair.random_time(calm_ms);
                while Instant::now() < until && !pair.is_turbulent.get() {
                    sleep(Duration::from_millis(50)).await;
                }
                sleep(pair.random_time(3_000) / (1 << pair.old.simulation.below(6))).await;
                pair.inject_fault(splits_source).await;
            }
            pair.old.wait_for_brokers().await;
            pair.new.wait_for_brokers().await;
            sleep(Duration::from_secs(15)).await;
        });
        Faults(is_running, task)
    }

    fn random_time(&self, ms_max: u64) -> Duration {
        Duration::from_millis(self.old.simulation.below(ms_max))
    }

    async fn inject_fault(&self, splits_source: bool) {
        let simulation = &self.old.simulation;
        let network = simulation.network();
        let hits_source = simulation.below(if self.is_turbulent.get() { 5 } else { 2 }) == 0;
        let site = if hits_source { &self.old } else { &self.new };
        let index = usize::try_from(simulation.below(3)).unwrap();
        let (host, next) = (&site.hosts[index], (index + 1) % 3);
        let kind = simulation.below(if splits_source && hits_source { 12 } else { 8 });
        log::info!("fault {kind} on {host}");
        let mut down = Vec::new();
        match kind {
            0..3 => down.push(index),
            3 => down.extend(0..3),
            4 => site.nodes[index].lock().await.pause(),
            5 => network.isolate(host),
            6 => {
                for old in &self.old.hosts {
                    self.new.hosts.iter().for_each(|new| network.cut(old, new));
                }
            }
            7 => network.cut(host, &site.hosts[next]),
            // One replica misses records, and is then the only one left.
            _ => {
                site.kill(next).await;
                sleep(Duration::from_secs(10)).await;
                site.kill(index).await;
                site.restart(next).await;
                sleep(Duration::from_secs(15)).await;
                down.push(index);
            }
        }
        for index in &down {
            site.kill(*index).await;
        }
        sleep(self.random_time(12_000)).await;
        network.heal();
        site.nodes[index].lock().await.resume();
        for index in down {
            site.restart(index).await;
        }
    }
}
