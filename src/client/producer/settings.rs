//! What the keys of a producer say.
//!
//! Read once, when it is made. The names and defaults are those of Kafka's `ProducerConfig`. Invariant:
//! settings that contradict each other are refused, unless Kafka's default gives way.

use std::sync::Arc;
use std::time::Duration;

use crate::ClientError;
use crate::settings::{CommonSettings, Settings};
use milena_wire::record::Codec;

/// As many requests may be in flight with idempotence: so many batches a broker remembers.
const IDEMPOTENT_IN_FLIGHT_MAX: u64 = 5;
/// What a setting of bytes may be.
const BYTES_MAX: u64 = i32::MAX as u64;

/// See the module.
#[derive(Debug, Clone)]
pub(super) struct ProducerSettings {
    /// `acks`: 0, 1, or -1 for all.
    pub(super) acks: i16,
    /// `batch.size`, uncompressed, and not above `buffer.memory`.
    pub(super) batch_size: usize,
    /// `linger.ms`.
    pub(super) linger: Duration,
    /// `buffer.memory`.
    pub(super) buffer_memory: usize,
    /// `max.block.ms`.
    pub(super) max_block: Duration,
    /// `compression.type`.
    pub(super) codec: Codec,
    /// `compression.gzip.level`, `compression.zstd.level`.
    pub(super) level: Option<i32>,
    /// `max.request.size`.
    pub(super) max_request_size: usize,
    /// `max.in.flight.requests.per.connection`.
    pub(super) in_flight_max: usize,
    /// `enable.idempotence`.
    pub(super) is_idempotent: bool,
    /// `delivery.timeout.ms`.
    pub(super) delivery_timeout: Duration,
    /// `retries`.
    pub(super) retries: u32,
    /// `partitioner.class`, of those that are there.
    pub(super) is_round_robin: bool,
    /// `partitioner.ignore.keys`.
    pub(super) ignores_keys: bool,
    /// `transactional.id`.
    pub(super) transactional_id: Option<Arc<str>>,
    /// `transaction.timeout.ms`.
    pub(super) transaction_timeout_ms: i32,
    /// `transaction.two.phase.commit.enable`.
    pub(super) is_in_two_phases: bool,
}

impl ProducerSettings {
    /// Reads them.
    pub(super) fn new(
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
        let why_not = [
            (acks != -1, "acks=all"),
            (retries == 0, "retries above 0"),
            (
                in_flight > IDEMPOTENT_IN_FLIGHT_MAX,
                "max.in.flight.requests.per.connection of 5 at the most",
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
            is_idempotent: is_idempotent(settings, transactional_id, &why_not)?,
            delivery_timeout: delivery_timeout(settings, linger + common.request_timeout)?,
            retries: u32::try_from(retries).unwrap_or(u32::MAX),
            is_round_robin: is_round_robin(settings)?,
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
    let wrong = format!("{key}={level} lies outside {lowest} to {highest}");
    Err(ClientError::Invalid(wrong))
}

/// On, unless it is turned off or another setting that somebody made has no place for it.
fn is_idempotent(
    settings: &Settings,
    transactional_id: Option<&str>,
    why_not: &[(bool, &str)],
) -> Result<bool, ClientError> {
    let asked = settings.text("enable.idempotence").is_some();
    let is_on = settings.value("enable.idempotence", true)?;
    let needs = |needed: &str| {
        let what = match transactional_id {
            Some(_) => "transactional.id",
            None => "enable.idempotence",
        };
        Err(ClientError::Invalid(format!("{what} needs {needed}")))
    };
    if transactional_id.is_some() && !is_on {
        return needs("enable.idempotence=true");
    }
    match why_not.iter().find(|(is_so, _)| *is_so) {
        Some((_, needed)) if is_on && (asked || transactional_id.is_some()) => needs(needed),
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
            "{key}={} is less than linger.ms and request.timeout.ms together",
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
            "partitioner.class={class} is not here: there is RoundRobinPartitioner, and \
             Client::producer_with for one of your own"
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
    fn idempotence_is_on_and_gives_way_only_if_nobody_asked_for_it() {
        assert!(read(&[]).unwrap().is_idempotent);
        for (key, value) in [
            ("acks", "1"),
            ("retries", "0"),
            ("max.in.flight.requests.per.connection", "6"),
        ] {
            assert!(!read(&[(key, value)]).unwrap().is_idempotent);
            for asked in [("enable.idempotence", "true"), ("transactional.id", "t")] {
                let error = read(&[(key, value), asked]).unwrap_err();
                assert!(error.starts_with(asked.0), "{error}");
                assert!(error.contains(key), "{error}");
            }
        }
        let off = ("enable.idempotence", "false");
        assert!(!read(&[off]).unwrap().is_idempotent);
        assert!(read(&[off, ("transactional.id", "t")]).is_err());
    }

    #[test]
    fn a_record_has_time_for_one_request_at_least() {
        let request = ("request.timeout.ms", "200000");
        let timeout = read(&[request]).unwrap().delivery_timeout;
        assert_eq!(timeout, Duration::from_millis(200_005));
        read(&[request, ("delivery.timeout.ms", "120000")]).unwrap_err();
    }

    #[test]
    fn a_batch_is_no_larger_than_the_buffer() {
        let settings = [("batch.size", "50000"), ("buffer.memory", "40000")];
        assert_eq!(read(&settings).unwrap().batch_size, 40_000);
    }

    #[test]
    fn values_that_cannot_be_are_refused() {
        for (key, value) in [
            ("acks", "2"),
            ("compression.type", "rar"),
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
