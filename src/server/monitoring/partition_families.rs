//! Per-partition metric families. Every replica reports its log, but only the leader reports the
//! partition's state, so that sums across brokers are correct.

use std::sync::Arc;

use super::BrokerView;
use super::cluster_families::is_led_by_preferred;
use milena_actors::log_dir::open_logs::OpenLog;
use milena_metadata::{ConfigLayers, EffectiveConfig, Image, PartitionImage, TopicImage};
use milena_settings::key;
use milena_telemetry::exposition::{Exposition, Kind, labels};
use milena_wire::model::TopicPartition;

/// The values of one local replica.
struct Row {
    labels: String,
    size: u64,
    segments: usize,
    log_start: i64,
    log_end: i64,
    led: Option<LeaderValues>,
}

/// The values that only the leader reports.
struct LeaderValues {
    leader: i32,
    high_watermark: i64,
    last_stable_lag: i64,
    replicas: usize,
    in_sync: usize,
    is_under_replicated: bool,
    is_under_min_isr: bool,
    is_at_min_isr: bool,
    is_preferred: bool,
}

/// The per-partition values of one scrape.
pub(super) struct Partitions {
    rows: Vec<Row>,
    /// The labels and partition count of each topic whose partition 0 this broker leads.
    topics: Vec<(String, usize)>,
    /// The number of partitions that this broker leads.
    pub(super) led: usize,
    /// The number of partitions omitted because of the limit.
    pub(super) left_out: usize,
}

/// A topic's image and `min.insync.replicas`, cached across its partitions.
struct Topic<'a> {
    name: Arc<str>,
    found: Option<(&'a TopicImage, usize)>,
}

impl<'a> Topic<'a> {
    fn find(view: &BrokerView, image: &'a Image, name: &Arc<str>) -> Topic<'a> {
        let found = image.topic(name).map(|topic| {
            let tables = &view.tables;
            let layers = ConfigLayers::of_topic(image, tables, view.broker, name);
            let config = EffectiveConfig::of_topic(&layers, tables);
            (&**topic, config.read(key!("min.insync.replicas")))
        });
        let name = Arc::clone(name);
        Topic { name, found }
    }
}

impl Partitions {
    /// Reads every open log, and creates at most `rows_max` rows.
    pub(super) fn look(view: &BrokerView, image: &Image, rows_max: usize) -> Partitions {
        let mut partitions = Partitions {
            rows: Vec::new(),
            topics: Vec::new(),
            led: 0,
            left_out: 0,
        };
        let mut topic: Option<Topic<'_>> = None;
        for dir in view.log_dirs.all() {
            for (name, log) in dir.logs.list() {
                let known = topic.take().filter(|topic| topic.name == name.topic);
                let known = known.unwrap_or_else(|| Topic::find(view, image, &name.topic));
                partitions.add(view, &known, &name, &log, rows_max);
                topic = Some(known);
            }
        }
        partitions
    }

    fn add(
        &mut self,
        view: &BrokerView,
        topic: &Topic<'_>,
        name: &TopicPartition,
        log: &OpenLog,
        rows_max: usize,
    ) {
        let found = topic.found.and_then(|(topic, min_isr)| {
            let partition = topic.partition(name.partition)?;
            let is_led = partition.leader == view.broker;
            is_led.then_some((topic, partition, min_isr))
        });
        self.led += usize::from(found.is_some());
        if self.rows.len() >= rows_max {
            self.left_out += 1;
            return;
        }
        if let (Some((topic, ..)), 0) = (found, name.partition) {
            let labels = labels(&[("topic", &name.topic)]);
            self.topics.push((labels, topic.partitions.len()));
        }
        let (local_start, log_end) = log.reader.bounds();
        let remote = topic
            .found
            .and_then(|(topic, _)| topic.partition(name.partition)?.remote());
        let log_start = remote.map_or(local_start, |remote| remote.log_start_offset(local_start));
        self.rows.push(Row {
            labels: labels(&[
                ("topic", &name.topic),
                ("partition", &name.partition.to_string()),
            ]),
            size: log.reader.size(),
            segments: log.reader.segments_count(),
            log_start: log_start.0,
            log_end: log_end.0,
            led: found.map(|(_, partition, min_isr)| led(partition, min_isr, log)),
        });
    }

    /// Writes one family at a time to `emit`. Returns false if the reader has gone away.
    pub(super) fn write(
        &self,
        text: &mut Exposition,
        cluster: &str,
        emit: &mut dyn FnMut(String) -> bool,
    ) -> bool {
        text.family(
            "kafka_topic_partitions",
            Kind::Gauge,
            "Partitions of a topic",
        );
        for (labels, count) in &self.topics {
            text.value(labels, count);
        }
        let name = "burrow_kafka_topic_partition_offset";
        text.family(name, Kind::Gauge, "The high watermark");
        let cluster = labels(&[("cluster", cluster)]);
        for row in &self.rows {
            if let Some(led) = &row.led {
                // Joins the two sets of labels, each of which is in braces.
                let labels = format!("{},{}", &cluster[..cluster.len() - 1], &row.labels[1..]);
                text.value(&labels, led.high_watermark);
            }
        }
        FAMILIES.iter().all(|(name, help, value)| {
            text.family(name, Kind::Gauge, help);
            for row in &self.rows {
                if let Some(value) = value(row) {
                    text.value(&row.labels, value);
                }
            }
            emit(text.take())
        })
    }
}

fn led(partition: &PartitionImage, min_isr: usize, log: &OpenLog) -> LeaderValues {
    let in_sync = partition.isr.len();
    let replicas = partition.replicas.len();
    let needed = partition.required_isr(min_isr);
    let high_watermark = log.gauges.high_watermark();
    LeaderValues {
        leader: partition.leader.0,
        high_watermark: high_watermark.0,
        last_stable_lag: (high_watermark - log.gauges.last_stable_offset()).max(0),
        replicas,
        in_sync,
        // Replicas that a reassignment is still adding do not count as missing.
        is_under_replicated: in_sync + partition.special().adding.len() < replicas,
        is_under_min_isr: in_sync < needed,
        is_at_min_isr: in_sync == needed,
        is_preferred: is_led_by_preferred(partition),
    }
}

type Value = fn(&Row) -> Option<i64>;

fn count(count: usize) -> Option<i64> {
    i64::try_from(count).ok()
}

/// Name, help and value of each family.
const FAMILIES: &[(&str, &str, Value)] = &[
    (
        "kafka_log_log_size",
        "The size of the log in bytes",
        |row| i64::try_from(row.size).ok(),
    ),
    (
        "kafka_log_log_numlogsegments",
        "Segments of the log",
        |row| count(row.segments),
    ),
    (
        "kafka_log_log_logstartoffset",
        "The log start offset",
        |row| Some(row.log_start),
    ),
    ("kafka_log_log_logendoffset", "The log end offset", |row| {
        Some(row.log_end)
    }),
    ("kafka_cluster_partition_replicascount", "Replicas", |row| {
        count(row.led.as_ref()?.replicas)
    }),
    (
        "kafka_cluster_partition_insyncreplicascount",
        "In-sync replicas",
        |row| count(row.led.as_ref()?.in_sync),
    ),
    (
        "kafka_cluster_partition_underreplicated",
        "1 if not all replicas are in sync",
        |row| Some(row.led.as_ref()?.is_under_replicated.into()),
    ),
    (
        "kafka_cluster_partition_underminisr",
        "1 if fewer replicas are in sync than min.insync.replicas",
        |row| Some(row.led.as_ref()?.is_under_min_isr.into()),
    ),
    (
        "kafka_cluster_partition_atminisr",
        "1 if exactly min.insync.replicas are in sync",
        |row| Some(row.led.as_ref()?.is_at_min_isr.into()),
    ),
    (
        "kafka_cluster_partition_laststableoffsetlag",
        "The high watermark minus the last stable offset",
        |row| Some(row.led.as_ref()?.last_stable_lag),
    ),
    (
        "kafka_topic_partition_current_offset",
        "The high watermark",
        |row| Some(row.led.as_ref()?.high_watermark),
    ),
    (
        "kafka_topic_partition_oldest_offset",
        "The log start offset on the leader",
        |row| row.led.as_ref().map(|_| row.log_start),
    ),
    (
        "kafka_topic_partition_leader",
        "The id of the leader",
        |row| Some(row.led.as_ref()?.leader.into()),
    ),
    (
        "kafka_topic_partition_leader_is_preferred",
        "1 if the preferred replica is the leader",
        |row| Some(row.led.as_ref()?.is_preferred.into()),
    ),
    ("kafka_topic_partition_replicas", "Replicas", |row| {
        count(row.led.as_ref()?.replicas)
    }),
    (
        "kafka_topic_partition_in_sync_replica",
        "In-sync replicas",
        |row| count(row.led.as_ref()?.in_sync),
    ),
    (
        "kafka_topic_partition_under_replicated_partition",
        "1 if not all replicas are in sync",
        |row| Some(row.led.as_ref()?.is_under_replicated.into()),
    ),
];
