//! Keys of Kafka's metrics reporters, which are accepted and ignored, and of client telemetry.

use super::entry::{int, list, long, string};
use crate::config_key::ConfigKey;

const OWN_METRICS: &str = "Without effect: Milena serves its metrics on `milena.http.listener` and loads no reporter classes.";

pub(super) const KEYS: &[ConfigKey] = &[
    list(
        "metric.reporters",
        "org.apache.kafka.common.metrics.JmxReporter",
    )
    .cluster_wide()
    .doc("In Kafka, the classes that report metrics.")
    .deviates(OWN_METRICS),
    int("metrics.num.samples", "2")
        .at_least(1)
        .doc("In Kafka, the number of samples from which a metric is computed.")
        .deviates(OWN_METRICS),
    long("metrics.sample.window.ms", "30000")
        .at_least(1)
        .doc("In Kafka, the duration of one metrics sample, in milliseconds.")
        .deviates(OWN_METRICS),
    string("metrics.recording.level", "INFO")
        .doc("In Kafka, the level of detail of metrics: INFO, DEBUG or TRACE.")
        .deviates(OWN_METRICS),
    list("kafka.metrics.reporters", "")
        .doc("In Kafka, the classes that report Yammer metrics.")
        .deviates(OWN_METRICS),
    int("kafka.metrics.polling.interval.secs", "10")
        .at_least(1)
        .doc("In Kafka, the polling interval of the Yammer metrics reporters, in seconds.")
        .deviates(OWN_METRICS),
    int("telemetry.max.bytes", "1048576")
        .at_least(1)
        .doc("The maximum size of the metrics that a client pushes in one request, in bytes, before and after decompression."),
];
