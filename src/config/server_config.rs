//! The validated, typed configuration of one server, which `Broker::start` takes.
//!
//! `cli`, tests and embedding programs build it from a file's bytes and overrides; only config
//! providers open files. Invariant: a loaded [`ServerConfig`] has passed the validation of every
//! value and of the rules across keys.

mod derived;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use super::addresses::overrides_per_ip;
use super::authorizer::authorizer;
use super::console::{self, Https};
use super::error::ConfigError;
use super::listeners::{Listeners, listeners};
use super::log_dirs::LogDirsConfig;
use super::memory_budget::MemoryBudget;
use super::monitoring::{MonitoringConfig, derive_http_ports, monitoring};
use super::notice::Notice;
use super::sasl::{SaslConfig, sasl};
use super::sources::{ProcessSettings, Sources, read};
use super::validation;
use super::values::{Place, StaticValues};
use super::variables::Variable;
use super::{cluster, jaas_file, java_classes, keys, tls};
use super::{http_api, registry};
use milena_metadata::ConfigTables;
use milena_metadata::config_check::{CORDONED_LOG_DIRS, check_cordoned};
use milena_security::StandardAuthorizer;
use milena_settings::key;
use milena_wire::CollectTree as _;
use milena_wire::model::BrokerId;

/// The identity of this node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeConfig {
    /// `node.id`.
    pub id: BrokerId,
    /// `broker.rack`.
    pub rack: Option<String>,
}

/// Options of client sockets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SocketConfig {
    /// `socket.send.buffer.bytes`; `None` uses the operating system's default.
    pub send_buffer_bytes: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` uses the operating system's default.
    pub receive_buffer_bytes: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub backlog: u32,
}

/// Resource limits for connections and requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LimitsConfig {
    /// `max.connections`; can be changed dynamically.
    pub connections_max: usize,
    /// `max.connections.per.ip`; can be changed dynamically.
    pub connections_per_ip_max: usize,
    /// `max.connections.per.ip.overrides`; can be changed dynamically.
    pub connections_per_ip_overrides: BTreeMap<IpAddr, usize>,
    /// `connections.max.idle.ms`; `None` disables the timeout.
    pub connection_idle_ms_max: Option<u64>,
    /// `socket.request.max.bytes`.
    pub request_bytes_max: usize,
    /// `queued.max.request.bytes`; `None` is no limit.
    pub queued_request_bytes_max: Option<u64>,
    /// `milena.requests.per.connection.max`.
    pub requests_per_connection_max: usize,
    /// `milena.request.bytes.per.connection.max`.
    pub request_bytes_per_connection_max: u64,
    /// `milena.frame.stall.ms`.
    pub frame_stall_ms_max: u64,
    /// `milena.authentication.timeout.ms`.
    pub authentication_ms_max: u64,
    /// `milena.write.stall.ms`.
    pub write_stall_ms_max: u64,
    /// `milena.decompressed.bytes.max`.
    pub decompressed_bytes_max: u64,
    /// `milena.open.files.max`.
    pub open_files_max: usize,
    /// `fetch.max.bytes`.
    pub fetch_bytes_max: usize,
    /// `max.incremental.fetch.session.cache.slots`.
    pub fetch_sessions_max: usize,
    /// `max.request.partition.size.limit`.
    pub described_partitions_max: i32,
}

/// Thread counts and disk I/O settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EngineConfig {
    /// `milena.data.threads`; `None` is one for every two cores.
    pub data_threads: Option<usize>,
    /// `num.recovery.threads.per.data.dir`.
    pub recovery_threads_per_log_dir: usize,
    /// `milena.disk.threads.per.log.dir`.
    pub disk_threads_per_log_dir: usize,
    /// `milena.unflushed.bytes.max`, per log directory.
    pub unflushed_bytes_max: u64,
    /// `milena.sendfile.bytes.min`.
    pub sendfile_bytes_min: usize,
    /// `milena.scrub.max.bytes.per.second`, per log directory; 0 disables scrubbing.
    pub scrub_bytes_per_second: u64,
    /// `milena.scrub.interval.ms`.
    pub scrub_interval_ms: u64,
    /// `milena.shutdown.timeout.ms`.
    pub shutdown_timeout_ms: u64,
}

/// The intervals of retention checks and checkpoints.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogMaintenanceConfig {
    /// `log.retention.check.interval.ms`, or `producer.id.expiration.check.interval.ms` if that is
    /// shorter: one pass does both.
    pub retention_check_interval_ms: u64,
    /// `log.initial.task.delay.ms`.
    pub first_retention_check_ms: u64,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_point_interval_ms: u64,
    /// `log.flush.start.offset.checkpoint.interval.ms`.
    pub log_start_offset_interval_ms: u64,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_interval_ms: u64,
}

/// Settings for topic creation and deletion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicsConfig {
    /// `auto.create.topics.enable`.
    pub auto_create: bool,
    /// `delete.topic.enable`.
    pub can_delete: bool,
    /// `num.partitions`.
    pub partitions: i32,
    /// `default.replication.factor`.
    pub replication_factor: i16,
}

/// Settings for snapshots of the metadata log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuorumConfig {
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; `None` disables time-based snapshots.
    pub snapshot_interval_ms: Option<u64>,
}

/// The complete configuration of a server. Dynamic keys have their static values here; `metadata`
/// applies dynamic changes on top of [`StaticValues::explicit`].
#[derive(Debug, Clone)]
pub struct ServerConfig {
    /// The node's identity.
    pub node: NodeConfig,
    /// The listeners.
    pub listeners: Listeners,
    /// The SASL settings of the listeners, and this node's own credentials.
    pub sasl: SaslConfig,
    /// The data directories.
    pub log_dirs: LogDirsConfig,
    /// Socket options.
    pub sockets: SocketConfig,
    /// Resource limits.
    pub limits: LimitsConfig,
    /// Thread counts and disk I/O settings.
    pub engine: EngineConfig,
    /// Retention and checkpoint intervals.
    pub upkeep: LogMaintenanceConfig,
    /// Topic creation and deletion.
    pub topics: TopicsConfig,
    /// Snapshots of the metadata log.
    pub quorum: QuorumConfig,
    /// Metrics, health checks and the slow request log.
    pub monitoring: MonitoringConfig,
    /// The ACL authorizer, if it is enabled.
    pub authorizer: Option<StandardAuthorizer>,
    /// All values as text, with their sources.
    pub values: StaticValues,
    /// Messages to log at startup.
    pub notices: Vec<Notice>,
}

/// The use of a configuration, which determines the default listeners.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// A standalone process: a client listener and the HTTP endpoint.
    Server,
    /// A test: a client listener only.
    Test,
    /// A broker inside another program: no listeners.
    Embedded,
}

impl ServerConfig {
    /// Parses and validates a configuration.
    pub fn load(sources: Sources<'_>) -> Result<ServerConfig, ConfigError> {
        ServerConfig::validate(sources, &ProcessSettings::default(), Purpose::Server)
    }

    /// Like [`ServerConfig::load`], with environment variables that take precedence over the file
    /// but not over the overrides.
    ///
    /// # Errors
    /// As [`ServerConfig::load`].
    pub fn load_with_variables(
        sources: Sources<'_>,
        variables: &[Variable],
    ) -> Result<ServerConfig, ConfigError> {
        let process = ProcessSettings {
            variables,
            ..ProcessSettings::default()
        };
        ServerConfig::load_for_process(sources, &process)
    }

    /// Returns `milena.log.cache.bytes`, or `None` if the kernel decides what stays cached.
    #[doc(hidden)]
    pub fn log_cache_bytes(&self) -> Option<u64> {
        // The key's type and range were checked when the configuration was read.
        self.values
            .limit(key!("milena.log.cache.bytes"))
            .ok()
            .flatten()
    }

    /// Returns the memory that the broker may use.
    #[doc(hidden)]
    pub fn memory(&self) -> MemoryBudget {
        self.values.memory
    }

    /// As [`ServerConfig::load`], with everything that the environment of a process adds.
    #[doc(hidden)]
    pub fn load_for_process(
        sources: Sources<'_>,
        process: &ProcessSettings<'_>,
    ) -> Result<ServerConfig, ConfigError> {
        ServerConfig::validate(sources, process, Purpose::Server)
    }

    fn validate(
        sources: Sources<'_>,
        process: &ProcessSettings<'_>,
        purpose: Purpose,
    ) -> Result<ServerConfig, ConfigError> {
        let (mut values, mut notices) = read(sources, process)?;
        notices.extend(java_classes::ignore(&mut values));
        let embedded = purpose == Purpose::Embedded;
        if embedded {
            default_to_no_listeners(&mut values);
        }
        validation::resolve_node_id(&mut values)?;
        values.memory = MemoryBudget::of(&values)?;
        values.memory.lower_defaults(&mut values)?;
        validation::derive_request_memory(&mut values)?;
        cluster::validate(&values)?;
        validation::reject_conflicts(&values)?;
        let listeners = listeners(&values, sources.host_name, embedded)?;
        cluster::validate_listeners(&values, &listeners)?;
        tls::validate(&values, &listeners)?;
        cluster::replicate_internal_topics(&mut values, &listeners)?;
        if let Some(file) = &process.jaas_file {
            jaas_file::apply(file, &mut values, &listeners, &mut notices)?;
        }
        let sasl = sasl(&values, &listeners)?;
        notices.extend(super::sasl::kerberos::notices(&values, &listeners));
        super::audit::validate(&values)?;
        let authorizer = authorizer(&values, &listeners, &mut notices)?;
        if purpose == Purpose::Server {
            derive_http_ports(&mut values, &listeners);
        }
        let https_names = https_names(&values, &listeners, &sasl)?;
        notices.extend(validation::startup_notices(&listeners, &values));
        let controllers = values.list(key!("controller.listener.names"));
        let names: Vec<&str> = listeners
            .open
            .iter()
            .chain(&listeners.controller)
            .map(|listener| &*listener.name)
            .chain(controllers.iter().map(String::as_str))
            .chain(https_names)
            .collect();
        notices.extend(values.unmatched_listener_keys(&names));
        let log_dirs = log_dirs(&values)?;
        super::object_store::validate(&values, &log_dirs)?;
        Ok(ServerConfig {
            node: NodeConfig {
                id: BrokerId(values.number(key!("node.id"))?),
                rack: values
                    .text(&key!("broker.rack"))
                    .filter(|rack| !rack.is_empty()),
            },
            listeners,
            sasl,
            log_dirs,
            sockets: sockets(&values)?,
            limits: limits(&values)?,
            engine: engine(&values)?,
            upkeep: log_maintenance(&values)?,
            topics: topics(&values)?,
            quorum: quorum(&values)?,
            monitoring: monitoring(&values)?,
            authorizer,
            values,
            notices,
        })
    }

    /// Creates a configuration from key-value pairs, for tests and embedding programs. Later pairs
    /// override earlier ones.
    pub fn of(pairs: &[(&str, &str)]) -> Result<ServerConfig, ConfigError> {
        ServerConfig::of_pairs(pairs, Purpose::Test)
    }

    /// Like [`ServerConfig::of`], but for an embedded broker, which has no listeners unless
    /// `listeners` is set.
    ///
    /// # Errors
    /// As [`ServerConfig::of`].
    pub fn embedded(pairs: &[(&str, &str)]) -> Result<ServerConfig, ConfigError> {
        ServerConfig::of_pairs(pairs, Purpose::Embedded)
    }

    fn of_pairs(pairs: &[(&str, &str)], purpose: Purpose) -> Result<ServerConfig, ConfigError> {
        let overrides: Vec<(String, String)> = pairs
            .iter()
            .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
            .collect();
        let sources = Sources {
            overrides: &overrides,
            host_name: "localhost",
            ..Sources::default()
        };
        ServerConfig::validate(sources, &ProcessSettings::default(), purpose)
    }
}

/// Validates the keys of the console and of the APIs, and returns the listener names of those
/// that serve TLS.
fn https_names(
    values: &StaticValues,
    listeners: &Listeners,
    sasl: &SaslConfig,
) -> Result<Vec<&'static str>, ConfigError> {
    let servers = [
        (
            console::TLS_NAME,
            console::read(values, listeners, sasl)?.map(|it| it.https),
        ),
        (
            registry::TLS_NAME,
            registry::read(values, listeners)?.map(|registry| registry.endpoint.https),
        ),
        (
            http_api::TLS_NAME,
            http_api::read(values, listeners)?.map(|api| api.endpoint.https),
        ),
    ];
    let with_tls = servers
        .into_iter()
        .filter(|(_, https)| *https == Some(Https::On));
    Ok(with_tls.map(|(name, _)| name).collect())
}

impl ServerConfig {
    /// Returns the key tables and static values with which `metadata` and `api` resolve and
    /// describe configurations.
    pub fn tables(&self) -> ConfigTables {
        ConfigTables {
            topic: Arc::new(keys::topic_table()),
            broker: Arc::new(keys::broker_table()),
            broker_dynamic_only: Arc::new(keys::dynamic_only_table()),
            group: Arc::new(keys::group_table()),
            client_metrics: Arc::new(keys::client_metrics_table()),
            static_broker: self.values.shared(),
        }
    }
}

fn default_to_no_listeners(values: &mut StaticValues) {
    let table = Arc::clone(values.table());
    if let (Some(key), None) = (table.get("listeners"), values.get_set(&key!("listeners"))) {
        values.set(key, String::new(), Place::Override);
    }
}

fn log_dirs(values: &StaticValues) -> Result<LogDirsConfig, ConfigError> {
    let names = values.list(key!("log.dirs"));
    let Some(first) = names.first() else {
        return Err(ConfigError::combination(
            "log.dirs= names no directory; name at least one, for example ./milena-data",
        ));
    };
    let mut directories: Vec<PathBuf> = Vec::new();
    for name in &names {
        let directory = PathBuf::from(name);
        // As in Kafka, duplicates are ignored.
        if !directories.contains(&directory) {
            directories.push(directory);
        }
    }
    let metadata = values
        .text(&key!("metadata.log.dir"))
        .filter(|name| !name.is_empty())
        .unwrap_or_else(|| first.clone());
    let log_dirs = LogDirsConfig {
        directories,
        metadata: PathBuf::from(metadata),
    };
    let cordoned = values.text(&key!(CORDONED_LOG_DIRS)).unwrap_or_default();
    check_cordoned(&cordoned, &log_dirs.names())
        .map_err(|error| ConfigError::combination(error.0))?;
    Ok(log_dirs)
}

fn sockets(values: &StaticValues) -> Result<SocketConfig, ConfigError> {
    Ok(SocketConfig {
        send_buffer_bytes: values.limit(key!("socket.send.buffer.bytes"))?,
        receive_buffer_bytes: values.limit(key!("socket.receive.buffer.bytes"))?,
        backlog: values.number(key!("socket.listen.backlog.size"))?,
    })
}

fn limits(values: &StaticValues) -> Result<LimitsConfig, ConfigError> {
    let overrides = values
        .text(&key!("max.connections.per.ip.overrides"))
        .unwrap_or_default();
    let overrides = overrides_per_ip(&overrides)?
        .into_iter()
        .map(|(address, count)| (address, usize::try_from(count).unwrap_or(usize::MAX)))
        .collect_tree();
    Ok(LimitsConfig {
        connections_max: values.number(key!("max.connections"))?,
        connections_per_ip_max: values.number(key!("max.connections.per.ip"))?,
        connections_per_ip_overrides: overrides,
        connection_idle_ms_max: values.limit(key!("connections.max.idle.ms"))?,
        request_bytes_max: values.number(key!("socket.request.max.bytes"))?,
        queued_request_bytes_max: values
            .limit(key!("queued.max.request.bytes"))?
            .filter(|bytes| *bytes > 0),
        requests_per_connection_max: values.number(key!("milena.requests.per.connection.max"))?,
        request_bytes_per_connection_max: values
            .number(key!("milena.request.bytes.per.connection.max"))?,
        frame_stall_ms_max: values.number(key!("milena.frame.stall.ms"))?,
        authentication_ms_max: values.number(key!("milena.authentication.timeout.ms"))?,
        write_stall_ms_max: values.number(key!("milena.write.stall.ms"))?,
        decompressed_bytes_max: values.number(key!("milena.decompressed.bytes.max"))?,
        open_files_max: open_files_max(values)?,
        fetch_bytes_max: values.number(key!("fetch.max.bytes"))?,
        fetch_sessions_max: values.number(key!("max.incremental.fetch.session.cache.slots"))?,
        described_partitions_max: values.number(key!("max.request.partition.size.limit"))?,
    })
}

/// Returns `milena.open.files.max`, or else a quarter of the process's limit.
fn open_files_max(values: &StaticValues) -> Result<usize, ConfigError> {
    const KEY: &str = "milena.open.files.max";
    /// The kernel's memory for an open file is about 1 KiB, and they may take a 64th of the budget.
    const BUFFER_BYTES_PER_FILE: usize = 8 * 1024;
    let limit = milena_platform::process::open_files_limit();
    match limit.filter(|_| values.get_set(&key!(KEY)).is_none()) {
        Some(files) => Ok(usize::try_from(files / 4)
            .unwrap_or(usize::MAX)
            .min(values.memory.buffer_bytes() / BUFFER_BYTES_PER_FILE)
            .max(16)),
        None => values.number(key!(KEY)),
    }
}

fn engine(values: &StaticValues) -> Result<EngineConfig, ConfigError> {
    let data_threads: usize = values.number(key!("milena.data.threads"))?;
    Ok(EngineConfig {
        data_threads: Some(data_threads).filter(|threads| *threads > 0),
        recovery_threads_per_log_dir: values.number(key!("num.recovery.threads.per.data.dir"))?,
        disk_threads_per_log_dir: values.number(key!("milena.disk.threads.per.log.dir"))?,
        unflushed_bytes_max: values.number(key!("milena.unflushed.bytes.max"))?,
        sendfile_bytes_min: values.number(key!("milena.sendfile.bytes.min"))?,
        scrub_bytes_per_second: values.number(key!("milena.scrub.max.bytes.per.second"))?,
        scrub_interval_ms: values.number(key!("milena.scrub.interval.ms"))?,
        shutdown_timeout_ms: values.number(key!("milena.shutdown.timeout.ms"))?,
    })
}

fn log_maintenance(values: &StaticValues) -> Result<LogMaintenanceConfig, ConfigError> {
    let for_retention: u64 = values.number(key!("log.retention.check.interval.ms"))?;
    let for_producers: u64 = values.number(key!("producer.id.expiration.check.interval.ms"))?;
    Ok(LogMaintenanceConfig {
        retention_check_interval_ms: for_retention.min(for_producers),
        first_retention_check_ms: values.number(key!("log.initial.task.delay.ms"))?,
        recovery_point_interval_ms: values
            .number(key!("log.flush.offset.checkpoint.interval.ms"))?,
        log_start_offset_interval_ms: values
            .number(key!("log.flush.start.offset.checkpoint.interval.ms"))?,
        high_watermark_interval_ms: values
            .number(key!("replica.high.watermark.checkpoint.interval.ms"))?,
    })
}

fn topics(values: &StaticValues) -> Result<TopicsConfig, ConfigError> {
    Ok(TopicsConfig {
        auto_create: values.boolean(key!("auto.create.topics.enable"))?,
        can_delete: values.boolean(key!("delete.topic.enable"))?,
        partitions: values.number(key!("num.partitions"))?,
        replication_factor: values.number(key!("default.replication.factor"))?,
    })
}

fn quorum(values: &StaticValues) -> Result<QuorumConfig, ConfigError> {
    let interval: u64 = values.number(key!("metadata.log.max.snapshot.interval.ms"))?;
    Ok(QuorumConfig {
        snapshot_bytes: values.number(key!("metadata.log.max.record.bytes.between.snapshots"))?,
        snapshot_interval_ms: Some(interval).filter(|interval| *interval > 0),
    })
}

#[cfg(test)]
mod tests;
