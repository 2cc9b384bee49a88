//! Parses the producer properties, which have the names and defaults of Kafka's `ProducerConfig`.
//!
//! Explicit settings that conflict are rejected. A default that conflicts with an explicit setting
//! is adjusted, as in Kafka.

use std::sync::Arc;
use std::time::Duration;

use super::partitioner::Partitioning;
use crate::ClientError;
use crate::settings::{CommonSettings, Settings};
use milena_wire::record::Codec;

/// The limit on in-flight requests with idempotence, equal to the number of batches that a broker
/// retains for deduplication.
const IDEMPOTENT_IN_FLIGHT_MAX: u64 = 5;
/// The maximum value of a size setting.
const BYTES_MAX: u64 = i32::MAX as u64;

/// The validated settings of a producer.
#[derive(Debug, Clone)]
pub(crate) struct ProducerSettings {
    /// `acks`: 0, 1, or -1 for all.
    pub(crate) acks: i16,
    /// `batch.size` before compression, capped at `buffer.memory`.
    pub(crate) batch_size: usize,
    /// `linger.ms`.
    pub(crate) linger: Duration,
    /// `buffer.memory`.
    pub(crate) buffer_memory: usize,
    /// `max.block.ms`.
    pub(crate) max_block: Duration,
    /// `compression.type`.
    pub(crate) codec: Codec,
    /// `compression.gzip.level`, `compression.zstd.level`.
    pub(crate) level: Option<i32>,
    /// `max.request.size`.
    pub(crate) max_request_size: usize,
    /// `max.in.flight.requests.per.connection`.
    pub(crate) in_flight_max: usize,
    /// `enable.idempotence`.
    pub(crate) is_idempotent: bool,
    /// `delivery.timeout.ms`.
    pub(crate) delivery_timeout: Duration,
    /// `retries`.
    pub(crate) retries: u32,
    /// Whether `partitioner.class` is `RoundRobinPartitioner`.
    pub(crate) is_round_robin: bool,
    /// librdkafka's `partitioner`.
    pub(super) partitioner: Partitioning,
    /// `partitioner.ignore.keys`.
    pub(crate) ignores_keys: bool,
    /// `transactional.id`.
    pub(crate) transactional_id: Option<Arc<str>>,
    /// `transaction.timeout.ms`.
    pub(crate) transaction_timeout_ms: i32,
    /// `transaction.two.phase.commit.enable`.
    pub(crate) is_in_two_phases: bool,
}

impl ProducerSettings {
    pub(crate) fn new(
        settings: &Settings,
        common: &CommonSettings,
    ) -> Result<ProducerSettings, ClientError> {
        let bytes = |key, default| {
            let number = settings.number(key, default, 0..=BYTES_MAX)?;
            Ok::<_, ClientError>(usize::try_from(number).unwrap_or(usize::MAX))
        };
        let all = [("all", -1), ("-1", -1), ("1", 1), ("0", 0)];
        let codecs = Codec::ALL.map(|codec| (codec.name(), codec));
        let codec = settings.choice("compression.type", &codecs)?;
        let linger = settings.duration("linger.ms", 5)?;
        let in_flight = settings.number("max.in.flight.requests.per.connection", 5, 1..=1_000)?;
        let retries = settings.number("retries", BYTES_MAX, 0..=BYTES_MAX)?;
        let acks = settings.choice("acks", &all)?;
        let transactional_id = settings
            .text("transactional.id")
            .filter(|id| !id.is_empty());
        let conflicts = [
            (acks != -1, "acks=all"),
            (retries == 0, "retries above 0"),
            (
                in_flight > IDEMPOTENT_IN_FLIGHT_MAX,
                "max.in.flight.requests.per.connection of at most 5",
            ),
        ];
        let buffer_memory = bytes("buffer.memory", 32 << 20)?;
        Ok(ProducerSettings {
            acks,
            batch_size: bytes("batch.size", 16_384)?.min(buffer_memory),
            linger,
            buffer_memory,
            max_block: settings.duration("max.block.ms", 60_000)?,
            codec,
            level: level(settings, codec)?,
            max_request_size: bytes("max.request.size", 1 << 20)?,
            in_flight_max: usize::try_from(in_flight).unwrap_or(1),
            is_idempotent: is_idempotent(settings, transactional_id, &conflicts)?,
            delivery_timeout: delivery_timeout(settings, linger + common.request_timeout)?,
            retries: u32::try_from(retries).unwrap_or(u32::MAX),
            is_round_robin: is_round_robin(settings)?,
            partitioner: settings.choice("partitioner", &Partitioning::NAMED)?,
            ignores_keys: settings.value("partitioner.ignore.keys", false)?,
            transactional_id: transactional_id.map(Arc::from),
            transaction_timeout_ms: settings.value("transaction.timeout.ms", 60_000)?,
            is_in_two_phases: settings.value("transaction.two.phase.commit.enable", false)?,
        })
    }
}

fn level(settings: &Settings, codec: Codec) -> Result<Option<i32>, ClientError> {
    let (key, lowest, highest) = match codec {
        Codec::Gzip => ("compression.gzip.level", -1, 9),
        Codec::Zstd => ("compression.zstd.level", -131_072, 22),
        Codec::None | Codec::Snappy | Codec::Lz4 => return Ok(None),
    };
    if settings.text(key).is_none() {
        return Ok(None);
    }
    let level: i32 = settings.value(key, 0)?;
    if (lowest..=highest).contains(&level) && (codec, level) != (Codec::Gzip, 0) {
        return Ok(Some(level));
    }
    Err(ClientError::Invalid(format!(
        "{key}={level} is out of range: expected {lowest} to {highest}"
    )))
}

/// Returns whether idempotence is enabled. It is on by default, and turned off by a conflicting
/// setting unless it was requested explicitly.
fn is_idempotent(
    settings: &Settings,
    transactional_id: Option<&str>,
    conflicts: &[(bool, &str)],
) -> Result<bool, ClientError> {
    let is_explicit = settings.text("enable.idempotence").is_some();
    let is_on = settings.value("enable.idempotence", true)?;
    let needs = |needed: &str| {
        let key = match transactional_id {
            Some(_) => "transactional.id",
            None => "enable.idempotence",
        };
        Err(ClientError::Invalid(format!("{key} requires {needed}")))
    };
    if transactional_id.is_some() && !is_on {
        return needs("enable.idempotence=true");
    }
    match conflicts.iter().find(|(applies, _)| *applies) {
        Some((_, needed)) if is_on && (is_explicit || transactional_id.is_some()) => needs(needed),
        Some(_) => Ok(false),
        None => Ok(is_on),
    }
}

fn delivery_timeout(settings: &Settings, least: Duration) -> Result<Duration, ClientError> {
    let key = "delivery.timeout.ms";
    let timeout = settings.duration(key, 120_000)?;
    if timeout >= least {
        return Ok(timeout);
    }
    match settings.text(key) {
        None => Ok(least),
        Some(_) => Err(ClientError::Invalid(format!(
            "{key}={} must be at least the sum of linger.ms and request.timeout.ms",
            timeout.as_millis()
        ))),
    }
}

fn is_round_robin(settings: &Settings) -> Result<bool, ClientError> {
    let class = settings.text("partitioner.class").unwrap_or_default();
    match class.rsplit('.').next() {
        None | Some("") => Ok(false),
        Some("RoundRobinPartitioner") => Ok(true),
        Some(_) => Err(ClientError::Invalid(format!(
            "partitioner.class={class} is not supported: use RoundRobinPartitioner, or pass a \
             custom partitioner to Client::producer_with"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &str)]) -> Result<ProducerSettings, String> {
        let settings = Settings::new(&[("bootstrap.servers", "a:1")]).and(settings);
        let common = settings.common().map_err(|error| error.to_string())?;
        ProducerSettings::new(&settings, &common).map_err(|error| error.to_string())
    }

    #[test]
    fn conflicting_setting_disables_idempotence_unless_it_was_requested() {
        assert!(read(&[]).unwrap().is_idempotent);
        for (key, value) in [
            ("acks", "1"),
            ("retries", "0"),
            ("max.in.flight.requests.per.connection", "6"),
        ] {
            assert!(!read(&[(key, value)]).unwrap().is_idempotent);
            for is_explicit in [("enable.idempotence", "true"), ("transactional.id", "t")] {
                let error = read(&[(key, value), is_explicit]).unwrap_err();
                assert!(error.starts_with(is_explicit.0), "{error}");
                assert!(error.contains(key), "{error}");
            }
        }
        let off = ("enable.idempotence", "false");
        assert!(!read(&[off]).unwrap().is_idempotent);
        assert!(read(&[off, ("transactional.id", "t")]).is_err());
    }

    #[test]
    fn delivery_timeout_covers_at_least_one_request() {
        let request = ("request.timeout.ms", "200000");
        let timeout = read(&[request]).unwrap().delivery_timeout;
        assert_eq!(timeout, Duration::from_millis(200_005));
        read(&[request, ("delivery.timeout.ms", "120000")]).unwrap_err();
    }

    #[test]
    fn batch_size_is_capped_at_buffer_memory() {
        let settings = [("batch.size", "50000"), ("buffer.memory", "40000")];
        assert_eq!(read(&settings).unwrap().batch_size, 40_000);
    }

    #[test]
    fn invalid_values_are_rejected() {
        for (key, value) in [
            ("acks", "2"),
            ("compression.type", "rar"),
            ("partitioner", "crc64"),
            ("partitioner.class", "com.example.Mine"),
            ("max.in.flight.requests.per.connection", "0"),
        ] {
            assert!(read(&[(key, value)]).unwrap_err().contains(key));
        }
        let zstd = ("compression.type", "zstd");
        let level = |level| read(&[zstd, ("compression.zstd.level", level)]);
        assert_eq!(level("19").unwrap().level, Some(19));
        assert!(level("23").is_err());
    }
}
