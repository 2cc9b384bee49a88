//! One scrape: everything there is to see, written piece by piece.
//!
//! Runs on a thread of its own, which ends with it. Names are those of Kafka's MBeans as the rules print them
//! that Prometheus' JMX exporter ships for Kafka (`kafka-2_0_0.yml`, and Strimzi's after it), and of what is no
//! MBean those of kafka_exporter; our own begin with `milena_`.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use super::lag::LagReport;
use super::partition_families::Partitions;
use super::{Stage, Watched, cluster_families, kafka_families};
use milena_actors::quorum::QuorumDescription;
use milena_telemetry::exposition::{Exposition, Format, Kind, labels};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::process_metrics;
use milena_telemetry::request_metrics::RecentTimes;

/// What is looked at.
pub(super) struct Scrape {
    pub(super) format: Format,
    pub(super) stage: Stage,
    /// None while the broker is being put together.
    pub(super) watched: Option<Arc<Watched>>,
    pub(super) lag: Arc<LagReport>,
    pub(super) metrics: Metrics,
    pub(super) quorum: Option<QuorumDescription>,
    pub(super) recent: Arc<Mutex<RecentTimes>>,
    /// Since some fixed moment.
    pub(super) now: Duration,
    pub(super) partitions_max: usize,
}

impl Scrape {
    /// Writes all of it. `give` takes the pieces, and says whether anybody still wants more.
    pub(super) fn write(&self, give: &mut dyn FnMut(String) -> bool) {
        let mut text = Exposition::new(self.format);
        text.add(&self.metrics.encode_text());
        process_metrics::write(&mut text);
        kafka_families::of_broker(&mut text, self.stage, &self.metrics);
        self.write_requests(&mut text);
        if !give(text.take()) {
            return;
        }
        if let Some(watched) = &self.watched
            && !self.write_cluster(watched, &mut text, give)
        {
            return;
        }
        text.end();
        give(text.take());
    }

    fn write_requests(&self, text: &mut Exposition) {
        let all = self.metrics.requests.look();
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = recent.look(self.now, &all);
        kafka_families::of_requests(text, &all, &recent);
    }

    fn write_cluster(
        &self,
        watched: &Watched,
        text: &mut Exposition,
        give: &mut dyn FnMut(String) -> bool,
    ) -> bool {
        let image = watched.image.load_full();
        let partitions = Partitions::look(watched, &image, self.partitions_max);
        cluster_families::of_controller(text, watched, &image, self.quorum.as_ref());
        kafka_families::of_replicas(text, &self.metrics, partitions.led);
        write_directories(text, watched);
        let topics = self.metrics.topics.look();
        kafka_families::of_topics(text, &topics, self.partitions_max);
        let topics_left_out = topics.by_topic.len().saturating_sub(self.partitions_max);
        let left_out = [
            ("partitions", partitions.left_out),
            ("topics", topics_left_out),
            ("partitions of groups", self.lag.left_out),
        ];
        text.family(
            "milena_metrics_left_out",
            Kind::Gauge,
            "What is not told of one by one, because of milena.metrics.partitions.max",
        );
        for (what, count) in left_out {
            text.value(&labels(&[("what", what)]), count);
        }
        self.lag.write(text, &watched.cluster_id);
        give(text.take()) && partitions.write(text, give)
    }
}

/// How much room there is in each log directory, and how many are offline.
fn write_directories(text: &mut Exposition, watched: &Watched) {
    let all = watched.log_dirs.all();
    let offline = all.iter().filter(|dir| dir.device.is_offline()).count();
    text.family(
        "kafka_log_logmanager_offlinelogdirectorycount",
        Kind::Gauge,
        "Log directories that have failed",
    );
    text.value("", offline + watched.log_dirs.unusable().len());
    let spaces = all.iter().filter_map(|dir| {
        let (path, device) = (dir.device.path(), &dir.device);
        let space = device.disk().space(path).ok()?;
        let path = path.display().to_string();
        Some((labels(&[("directory", &path)]), space.total, space.free))
    });
    let spaces: Vec<_> = spaces.collect();
    text.family(
        "milena_log_dir_total_bytes",
        Kind::Gauge,
        "Size of its file system",
    );
    for (labels, total, _) in &spaces {
        text.value(labels, total);
    }
    text.family(
        "milena_log_dir_free_bytes",
        Kind::Gauge,
        "What is free of it",
    );
    for (labels, _, free) in &spaces {
        text.value(labels, free);
    }
}
