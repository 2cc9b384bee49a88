//! Records this broker's throughput and lag for the charts of all consoles. It sends no requests.

use std::sync::Arc;
use std::time::Duration;

use super::lag_monitor::led_shards;
use super::{BrokerView, Reporter};
use milena_client::lag::Estimate;
use milena_console::Sample;
use milena_telemetry::topic_metrics::TopicCount;

const RETRY_BACKOFF: Duration = Duration::from_secs(5);
const COUNTERS: [TopicCount; 3] = [
    TopicCount::BytesIn,
    TopicCount::BytesOut,
    TopicCount::MessagesIn,
];

/// Runs until the future is dropped.
pub(super) async fn run(reporter: Reporter, view: Arc<BrokerView>) {
    if !view.is_broker {
        return;
    }
    loop {
        let node = reporter.clone();
        let clock = view.clock;
        let shards = led_shards(&view.image.load(), view.broker);
        let record = move || {
            let sample = sample(&node, &shards);
            node.history().record(clock.now(), sample)
        };
        let interval = reporter.run_aside(record).await;
        tokio::time::sleep(interval.unwrap_or(RETRY_BACKOFF)).await;
    }
}

/// The total lag is known only if its measurement covers the `shards` that the broker leads now.
fn sample(node: &Reporter, shards: &[usize]) -> Sample {
    let topics = node.metrics.topics.look().by_topic.into_iter();
    let lag = node.lag.load_full();
    let groups = Vec::from_iter(
        lag.groups
            .iter()
            .map(|(id, group)| (Arc::clone(id), group.total().records.value())),
    );
    let total = groups
        .iter()
        .map(|(_, lag)| lag.map_or(Estimate::UNKNOWN, Estimate::exact))
        .fold(Estimate::default(), Estimate::plus);
    Sample {
        topics: topics
            .map(|(topic, sums)| (topic, COUNTERS.map(|it| sums[it as usize])))
            .collect(),
        lag: total.value().filter(|_| lag.shards == shards),
        groups,
    }
}
