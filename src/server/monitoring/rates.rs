//! The metrics that Kafka exposes as rates instead of counters: the idle time of request handling,
//! and the growth of the metadata log.
//!
//! A rate covers the time since an earlier scrape, so the first scrape has none.

use std::time::Duration;

use super::BrokerView;
use milena_quorum::raft::QuorumDescription;
use milena_telemetry::exposition::{Exposition, Kind, labels};

/// The minimum time between the samples that are kept.
const WINDOW: Duration = Duration::from_secs(10);

/// The recent samples of a growing value.
#[derive(Default)]
struct Rate {
    older: Option<(Duration, f64)>,
    newer: Option<(Duration, f64)>,
}

impl Rate {
    /// Records a sample, and returns the growth per second.
    fn update(&mut self, now: Duration, value: f64) -> Option<f64> {
        if self.newer.is_none_or(|(at, _)| now >= at + WINDOW) {
            self.older = self.newer.replace((now, value));
        }
        let (at, earlier) = self.older.or(self.newer).filter(|(at, _)| *at < now)?;
        Some((value - earlier).max(0.0) / (now - at).as_secs_f64())
    }
}

/// The samples that are kept between scrapes.
#[derive(Default)]
pub(super) struct Rates {
    busy: Rate,
    metadata_log: Rate,
}

impl Rates {
    /// Writes the load of the data threads, which do the work of Kafka's network threads and of its
    /// request handlers.
    pub(super) fn write_threads(
        &mut self,
        text: &mut Exposition,
        view: &BrokerView,
        now: Duration,
    ) {
        let busy: Vec<f64> = view
            .data_threads
            .iter()
            .filter_map(|thread| Some(thread.get()?.worker_total_busy_duration(0).as_secs_f64()))
            .collect();
        if busy.is_empty() {
            return;
        }
        text.family(
            "milena_data_thread_busy_seconds",
            Kind::Counter,
            "The time that a data thread did not wait for work",
        );
        for (thread, seconds) in busy.iter().enumerate() {
            text.value(&labels(&[("thread", &thread.to_string())]), seconds);
        }
        let average = busy.iter().sum::<f64>() / busy.len() as f64;
        let Some(load) = self.busy.update(now, average) else {
            return;
        };
        for name in [
            "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent",
            "kafka_network_socketserver_networkprocessoravgidle_percent",
        ] {
            text.family(
                name,
                Kind::Gauge,
                "The idle time of the data threads, from 0 to 1",
            );
            text.value("", (1.0 - load).max(0.0));
        }
    }

    /// Writes the growth of the metadata log: as appends on the leader, and as fetches elsewhere.
    pub(super) fn write_quorum(
        &mut self,
        text: &mut Exposition,
        view: &BrokerView,
        quorum: &QuorumDescription,
        now: Duration,
    ) {
        let Some(rate) = self.metadata_log.update(now, quorum.high_watermark as f64) else {
            return;
        };
        let leads = quorum.leader == Some(view.broker);
        for (name, help, applies) in [
            (
                "append",
                "Metadata log entries per second on the leader",
                leads,
            ),
            (
                "fetch",
                "Metadata log entries per second on other nodes",
                !leads,
            ),
        ] {
            let name = format!("kafka_server_raftmetrics_{name}_records_rate");
            text.family(&name, Kind::Gauge, help);
            text.value("", if applies { rate } else { 0.0 });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frequent_scrapes_do_not_shorten_the_window() {
        let mut rate = Rate::default();
        let mut update = |second, value| rate.update(Duration::from_secs(second), value);
        assert_eq!(update(0, 0.0), None);
        assert_eq!(update(5, 10.0), Some(2.0));
        assert_eq!(update(10, 100.0), Some(10.0));
        assert_eq!(update(10, 100.0), Some(10.0));
        assert_eq!(update(16, 112.0), Some(7.0));
        assert_eq!(update(20, 120.0), Some(2.0));
    }
}
