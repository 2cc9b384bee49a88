//! Runs one task for each table that the metadata assigns to this broker.
//!
//! A task can be cancelled at any time, because its successor starts from the offsets in the table.

use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::task::{AbortHandle, JoinSet};

use super::table_task::{self, Assignment, Shared};
use crate::embedding::{InProcess, local_identity};
use crate::handles::Handles;
use crate::monitoring::Reporter;
use crate::threads::blocking;
use milena_actors::runtime::clock::Clock;
use milena_api::authorization::tables_principal;
use milena_client::registry_transports::BrokerTransport;
use milena_config::ServerConfig;
use milena_metadata::{ConfigLayers, ConfigTables, EffectiveConfig, Image, table_settings};
use milena_net::Network;
use milena_net::connector::Random;
use milena_registry::client::Client as Registry;
use milena_settings::key;
use milena_settings::properties::{parser, providers};
use milena_tables::{Lake, Mapping, Outside, SyncOptions, Worker};
use milena_telemetry::metrics::Metrics;
use milena_tier::Blocking;
use milena_wire::model::health::{Kind, Problem, Severity};

/// How often the metadata and the file of settings are compared with the running tasks.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(10);
const FILE_THREADS: usize = 2;

type Properties = Vec<(String, String)>;

pub(super) struct Service {
    warehouse: String,
    tables: Arc<ConfigTables>,
    in_process: Arc<InProcess>,
    metrics: Metrics,
    random: Random,
    network: Arc<dyn Network>,
    blocking: Blocking,
    clock: Clock,
    reporter: Reporter,
    held_bytes: Arc<AtomicU64>,
}

impl Service {
    /// Returns `None` if the broker has no warehouse, or must not write to it.
    pub(super) fn new(
        handles: &Handles,
        config: &ServerConfig,
        in_process: &Arc<InProcess>,
    ) -> Option<Service> {
        let tables = config.tables();
        let file = EffectiveConfig::of_file(&tables);
        let warehouse = file
            .get::<String>(key!("milena.tables.warehouse"))
            .filter(|text| !text.is_empty())?;
        if config.is_tier_read_only() {
            log::warn!("milena.tier.read.only is set, so this broker writes no Iceberg tables");
            return None;
        }
        // They are never joined, so that a hanging file system cannot delay the shutdown.
        let threads = handles.threads.start_low_priority("tables", FILE_THREADS);
        let threads = threads
            .inspect_err(|error| log::error!("cannot start the threads of tables: {error}"))
            .ok()?;
        let held_bytes = Arc::new(AtomicU64::new(0));
        let held = Arc::clone(&held_bytes);
        let limit = file.read(key!("milena.tables.memory.bytes"));
        handles.metrics.memory.add_pool(
            "tables",
            Some(limit),
            Box::new(move || held.load(Ordering::Relaxed)),
        );
        Some(Service {
            warehouse,
            tables: tables.into(),
            in_process: Arc::clone(in_process),
            metrics: handles.metrics.clone(),
            random: Arc::clone(&handles.random),
            network: Arc::clone(&handles.outside),
            blocking: blocking(threads),
            clock: handles.clock,
            reporter: handles.reporter.clone(),
            held_bytes,
        })
    }

    /// Runs until the broker's shutdown begins.
    pub(super) async fn run(self) {
        milena_platform::process::lower_thread_priority();
        let mut alarm = self.metrics.problems.alarm();
        let serve = async {
            loop {
                match self.open().await {
                    Ok((properties, shared)) => {
                        alarm.clear();
                        self.write_tables(&properties, &shared).await;
                    }
                    Err(error) => {
                        let message = format!("no table is written: {error}");
                        let advice = "correct milena.tables.warehouse, or the file in milena.tables.config.file";
                        alarm.raise(Problem::new(
                            Severity::Warning,
                            Kind::Table,
                            message,
                            advice,
                        ));
                        tokio::time::sleep(RETRY_INTERVAL).await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = self.in_process.shutdown.begun() => {}
            () = serve => {}
        }
    }

    fn properties(&self) -> Result<Properties, String> {
        let Some(path) =
            EffectiveConfig::of_file(&self.tables).get::<String>(key!("milena.tables.config.file"))
        else {
            return Ok(Vec::new());
        };
        let bytes = providers::read_file(Path::new(&path))
            .map_err(|error| format!("cannot read {path}: {error}"))?;
        let found = parser::parse(&bytes).map_err(|error| format!("{path}: {error}"))?;
        Ok(found
            .into_iter()
            .map(|property| (property.name, property.value))
            .collect())
    }

    async fn open(&self) -> Result<(Properties, Rc<Shared>), Box<dyn std::error::Error>> {
        let properties = self.properties()?;
        let clock = self.clock;
        let outside = Outside {
            network: Arc::clone(&self.network),
            blocking: self.blocking.clone(),
            now: Rc::new(move || clock.wall()),
            random: Arc::clone(&self.random),
        };
        let lake = Lake::open(&self.warehouse, &properties, outside, true).await?;
        let client = self.in_process.client(
            local_identity(tables_principal()),
            &[("client.id", "milena-tables")],
        )?;
        let registry = Registry(BrokerTransport(client.admin()?));
        let memory_bytes =
            EffectiveConfig::of_file(&self.tables).read(key!("milena.tables.memory.bytes"));
        let shared = Shared {
            worker: Worker::new(client, registry, lake, memory_bytes)?,
            metrics: self.metrics.clone(),
            reporter: self.reporter.clone(),
            clock,
        };
        Ok((properties, Rc::new(shared)))
    }

    /// Returns when the properties have changed.
    async fn write_tables(&self, properties: &Properties, shared: &Rc<Shared>) {
        let mut tasks = JoinSet::new();
        let mut running: BTreeMap<String, (Assignment, AbortHandle)> = BTreeMap::new();
        let mut version = None;
        while self
            .properties()
            .ok()
            .is_none_or(|current| current == *properties)
        {
            let image = self.in_process.image.load_full();
            if version.replace(image.version) != Some(image.version) {
                let wanted = self.assignments(&image);
                running.retain(|topic, (assignment, task)| {
                    let is_current = wanted.get(topic) == Some(assignment);
                    if !is_current {
                        task.abort();
                    }
                    is_current
                });
                // A task removes its status when it ends, which must precede its successor.
                while tasks.len() > running.len() {
                    tasks.join_next().await;
                }
                for (topic, assignment) in wanted {
                    running.entry(topic.clone()).or_insert_with(|| {
                        let task = tasks.spawn_local(table_task::run(
                            Rc::clone(shared),
                            topic,
                            assignment.clone(),
                        ));
                        (assignment, task)
                    });
                }
            }
            drop(image);
            self.held_bytes
                .store(shared.worker.buffered_bytes() as u64, Ordering::Relaxed);
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
        tasks.shutdown().await;
    }

    fn assignments(&self, image: &Image) -> BTreeMap<String, Assignment> {
        let file = EffectiveConfig::of_file(&self.tables);
        let broker = self.in_process.broker;
        let assignments = table_settings::written_by(image, broker).map(|topic| {
            let layers = ConfigLayers::of_topic(image, &self.tables, broker, &topic.name);
            let config = EffectiveConfig::of_topic(&layers, &self.tables);
            let deletes = config
                .list(key!("cleanup.policy"))
                .iter()
                .any(|policy| policy == "delete");
            let is_set = |name| {
                config
                    .get::<String>(name)
                    .is_some_and(|value| table_settings::is_true(&value))
            };
            let assignment = Assignment {
                topic_id: topic.id,
                retention_ms: config.limit(key!("retention.ms")).filter(|_| deletes),
                retention_bytes: config.limit(key!("retention.bytes")).filter(|_| deletes),
                options: SyncOptions {
                    mapping: Mapping {
                        is_raw: is_set(key!("milena.table.raw")),
                        columns: config.get(key!("milena.table.columns")),
                    },
                    commit_interval: file.millis(key!("milena.tables.commit.interval.ms")),
                    until_end: false,
                    skips_gaps: is_set(key!("milena.table.skip.gaps")),
                    maintains: file.read(key!("milena.tables.maintenance.enable")),
                    group: None,
                },
            };
            (topic.name.to_string(), assignment)
        });
        assignments.collect()
    }
}
