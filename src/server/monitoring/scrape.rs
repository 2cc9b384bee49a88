//! Renders one Prometheus scrape in chunks, on a thread that ends with the scrape.
//!
//! Metrics that Kafka has as MBeans use the names produced by the JMX exporter's rules for Kafka
//! (`kafka-2_0_0.yml`, which Strimzi follows). Others use kafka_exporter's names, and Milena's own
//! start with `milena_`.

use std::io::Write as _;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;

use super::lag::LagReport;
use super::partition_families::Partitions;
use super::problem_table::ProblemTable;
use super::rates::Rates;
use super::scrape_options::Detail;
use super::{BrokerView, Stage, cluster_families, kafka_families};
use milena_quorum::raft::QuorumDescription;
use milena_telemetry::exposition::{Exposition, Format, Kind, labels};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::process_metrics;
use milena_telemetry::request_metrics::RecentTimes;

/// The inputs of one scrape.
pub(super) struct Scrape {
    pub(super) format: Format,
    pub(super) stage: Stage,
    /// `None` until the broker is assembled.
    pub(super) view: Option<Arc<BrokerView>>,
    pub(super) lag: Arc<LagReport>,
    pub(super) metrics: Metrics,
    pub(super) problems: Arc<ProblemTable>,
    pub(super) quorum: Option<QuorumDescription>,
    pub(super) recent: Arc<Mutex<RecentTimes>>,
    pub(super) rates: Arc<Mutex<Rates>>,
    /// Monotonic time since an arbitrary origin.
    pub(super) now: Duration,
    pub(super) partitions_max: usize,
    pub(super) detail: Detail,
}

impl Scrape {
    /// Renders the scrape. `emit` receives each chunk, and returns false to cancel.
    pub(super) fn write(&self, emit: &mut dyn FnMut(String) -> bool) {
        let mut text = Exposition::new(self.format);
        text.add(&self.metrics.encode_text());
        process_metrics::write(&mut text);
        kafka_families::of_broker(&mut text, self.stage, &self.metrics);
        self.problems.write(&mut text);
        self.write_requests(&mut text);
        if !emit(text.take()) {
            return;
        }
        if let Some(view) = &self.view
            && !self.write_cluster(view, &mut text, emit)
        {
            return;
        }
        text.end();
        emit(text.take());
    }

    /// Like [`Self::write`], compressed with gzip.
    pub(super) fn write_gzip(&self, emit: &mut dyn FnMut(Vec<u8>) -> bool) {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        self.write(&mut |text| {
            encoder.write_all(text.as_bytes()).is_ok()
                && (encoder.get_ref().is_empty() || emit(std::mem::take(encoder.get_mut())))
        });
        if let Ok(rest) = encoder.finish() {
            emit(rest);
        }
    }

    /// Returns how many items of a kind get their own series.
    fn items_max(&self, kind: Detail) -> usize {
        if self.detail >= kind {
            self.partitions_max
        } else {
            0
        }
    }

    fn write_requests(&self, text: &mut Exposition) {
        let all = self.metrics.requests.look();
        let mut recent = self.recent.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = recent.look(self.now, &all);
        kafka_families::of_requests(text, &all, &recent);
    }

    fn write_rates(&self, view: &BrokerView, text: &mut Exposition) {
        let mut rates = self.rates.lock().unwrap_or_else(PoisonError::into_inner);
        rates.write_threads(text, view, self.now);
        if let Some(quorum) = &self.quorum {
            rates.write_quorum(text, view, quorum, self.now);
        }
    }

    fn write_cluster(
        &self,
        view: &BrokerView,
        text: &mut Exposition,
        emit: &mut dyn FnMut(String) -> bool,
    ) -> bool {
        let image = view.image.load_full();
        let partitions = Partitions::look(view, &image, self.items_max(Detail::Partition));
        let topics_max = self.items_max(Detail::Topic);
        cluster_families::of_controller(text, view, &image, self.quorum.as_ref());
        kafka_families::of_replicas(text, &self.metrics, partitions.led);
        write_directories(text, view);
        self.write_rates(view, text);
        let topics = self.metrics.topics.look();
        kafka_families::of_topics(text, &topics, topics_max);
        self.metrics.tier.write(text, self.partitions_max);
        self.metrics.tables.write(text, topics_max);
        view.mirrors
            .write_metrics(text, &image, view.broker, topics_max);
        let topics_left_out = topics.by_topic.len().saturating_sub(topics_max);
        let left_out = [
            ("partitions", partitions.left_out),
            ("topics", topics_left_out),
            ("partitions of groups", self.lag.left_out()),
        ];
        text.family(
            "milena_metrics_left_out",
            Kind::Gauge,
            "Items without their own series because of milena.metrics.partitions.max or the detail of the scrape",
        );
        for (what, count) in left_out {
            text.value(&labels(&[("what", what)]), count);
        }
        self.lag.write(text, &view.cluster_id);
        view.client_metrics.write(text);
        emit(text.take()) && partitions.write(text, &view.cluster_id, emit)
    }
}

/// Writes the size and free space of each log directory, and the number of offline ones.
fn write_directories(text: &mut Exposition, view: &BrokerView) {
    let all = view.log_dirs.all();
    let offline = all.iter().filter(|dir| dir.device.is_offline()).count();
    text.family(
        "kafka_log_logmanager_offlinelogdirectorycount",
        Kind::Gauge,
        "Log directories that have failed",
    );
    text.value("", offline + view.log_dirs.unusable().len());
    let spaces: Vec<_> = all
        .iter()
        .filter_map(|dir| {
            let path = dir.device.path();
            let space = dir.device.disk().space(path).ok()?;
            let path = path.display().to_string();
            Some((labels(&[("directory", &path)]), space.total, space.free))
        })
        .collect();
    text.family(
        "milena_log_dir_total_bytes",
        Kind::Gauge,
        "The size of the log directory's file system in bytes",
    );
    for (labels, total, _) in &spaces {
        text.value(labels, total);
    }
    text.family(
        "milena_log_dir_free_bytes",
        Kind::Gauge,
        "The free space of the log directory's file system in bytes",
    );
    for (labels, _, free) in &spaces {
        text.value(labels, free);
    }
}
