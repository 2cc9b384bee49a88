//! Determines the memory budget, and lowers the defaults of keys to fit it.
//!
//! The budget is `milena.memory.bytes`, or else what the system allows. Invariant: it only ever
//! lowers a default, and never changes a value that was set.

use std::sync::Arc;

use super::error::ConfigError;
use super::listeners::has_tls_listener;
use super::memory_budget::MIB;
pub use super::memory_budget::MemoryBudget;
use super::values::{Place, StaticValues};
use milena_platform::memory::{self, MemoryLimit};
use milena_settings::key;
use milena_settings::keys::KeyName;

const KEY: &str = "milena.memory.bytes";
/// The smallest budget. Below it, a batch of the default maximum size would not fit the limits.
const BYTES_MIN: u64 = 64 * MIB;

/// A key whose default is at most the budget divided by a number. For a count, that number is the
/// inverse of the pool's share, times the bytes of one item.
const SHARES: &[(KeyName, u64)] = &[
    (key!("queued.max.request.bytes"), 8),
    (key!("socket.request.max.bytes"), 16),
    (key!("milena.group.state.bytes.max"), 8),
    (key!("milena.producer.state.bytes.max"), 8),
    (key!("log.cleaner.dedupe.buffer.size"), 16),
    (key!(UNFLUSHED), 16),
    (key!("fetch.max.bytes"), 16),
    (key!("replica.fetch.response.max.bytes"), 64),
    (key!("milena.mirror.memory.bytes"), 16),
    (key!("milena.tables.memory.bytes"), 8),
    (key!("milena.http.api.memory.bytes"), 4),
    (key!(RECORD), 16),
    (key!("offsets.load.buffer.size"), 128),
    (key!("transaction.state.log.load.buffer.size"), 128),
    (key!("share.coordinator.load.buffer.size"), 128),
    (key!("max.connections"), 4 * 8192),
    (key!("milena.broker.partitions.max"), 4 * 8192),
    (key!("milena.settings.bytes.max"), 8),
    (key!("milena.transactional.ids.max"), 16 * 512),
    (key!("milena.metrics.client.series.max"), 64 * 512),
    (key!("milena.metrics.partitions.max"), 16 * 4096),
    (
        key!("remote.log.manager.copier.thread.pool.size"),
        8 * 24 * MIB,
    ),
    (key!("remote.log.reader.threads"), 8 * 8 * MIB),
];
/// A busy TLS connection uses about this many times the memory of a plaintext one.
const TLS_WEIGHT: u64 = 8;
/// The smallest budget with which the kernel sizes send buffers. It gives a connection up to 4 MiB,
/// which is in no pool.
const TUNED_BUFFERS_BYTES_MIN: u64 = 2048 * MIB;
const SEND_BUFFER_BYTES: u64 = 102_400;
const SEND_BUFFER: &str = "socket.send.buffer.bytes";
const UNFLUSHED: &str = "milena.unflushed.bytes.max";
const RECORD: &str = "max.decompressed.message.bytes";

impl MemoryBudget {
    /// Returns the configured budget, or else the system's.
    pub(super) fn of(values: &StaticValues) -> Result<MemoryBudget, ConfigError> {
        let (bytes, source) = match values.number(key!(KEY))? {
            0 => match memory::limit() {
                Some(MemoryLimit::Cgroup(bytes)) => (bytes, "the cgroup's limit"),
                Some(MemoryLimit::Machine(bytes)) => (bytes, "the machine's memory"),
                None => return Ok(MemoryBudget::UNKNOWN),
            },
            bytes @ ..BYTES_MIN => {
                return Err(ConfigError::combination(format!(
                    "{KEY}={bytes} is too small; set at least {BYTES_MIN} (64 MiB), or 0 for the system's limit"
                )));
            }
            bytes => (bytes, KEY),
        };
        Ok(MemoryBudget {
            bytes: bytes.max(BYTES_MIN),
            source,
        })
    }

    /// Lowers the defaults that exceed their share.
    pub(super) fn lower_defaults(self, values: &mut StaticValues) -> Result<(), ConfigError> {
        let table = Arc::clone(values.table());
        for &(name, divisor) in SHARES {
            let share = self.share_of(&name, divisor, values)?;
            if let (None, Some(key)) = (values.get_set(&name), table.get(&name))
                && share < values.number(name)?
            {
                values.set(key, share.to_string(), Place::Derived(KEY));
            }
        }
        if let (None, Some(key)) = (values.get_set(SEND_BUFFER), table.get(SEND_BUFFER))
            && self.bytes < TUNED_BUFFERS_BYTES_MIN
        {
            values.set(key, SEND_BUFFER_BYTES.to_string(), Place::Derived(KEY));
        }
        Ok(())
    }

    /// Returns the share of a key, within the rules that relate it to other keys.
    fn share_of(self, name: &str, divisor: u64, values: &StaticValues) -> Result<u64, ConfigError> {
        let share = (self.bytes / divisor).max(1);
        Ok(match name {
            UNFLUSHED => (share / values.list(key!("log.dirs")).len().max(1) as u64).max(MIB),
            "log.cleaner.dedupe.buffer.size" => {
                share.max(2 * MIB * values.number::<u64>(key!("log.cleaner.threads"))?)
            }
            "socket.request.max.bytes" => {
                share.max(values.number::<u64>(key!("message.max.bytes"))? + MIB)
            }
            "max.connections" if has_tls_listener(values) => share / TLS_WEIGHT,
            // No record is larger than its batch.
            RECORD if share >= values.number(key!("milena.decompressed.bytes.max"))? => u64::MAX,
            _ => share,
        })
    }
}

/// Whether the budget has lowered the default of a key.
#[doc(hidden)]
pub fn is_lowered(values: &StaticValues, name: &str) -> bool {
    values
        .get_set(name)
        .is_some_and(|value| value.place == Place::Derived(KEY))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::ServerConfig;

    fn lowered(pairs: &[(&str, &str)]) -> String {
        let values = ServerConfig::of(pairs).unwrap().values;
        let names = SHARES.iter().filter(|(name, _)| is_lowered(&values, name));
        names.map(|(name, _)| values.named(name) + "\n").collect()
    }

    #[test]
    fn a_small_budget_lowers_the_defaults_that_were_not_set() {
        expect![[r#"
            queued.max.request.bytes=16777216
            socket.request.max.bytes=8388608
            milena.group.state.bytes.max=16777216
            milena.producer.state.bytes.max=16777216
            log.cleaner.dedupe.buffer.size=8388608
            milena.unflushed.bytes.max=4194304
            replica.fetch.response.max.bytes=2097152
            milena.mirror.memory.bytes=8388608
            milena.tables.memory.bytes=16777216
            milena.http.api.memory.bytes=33554432
            max.decompressed.message.bytes=8388608
            offsets.load.buffer.size=1048576
            transaction.state.log.load.buffer.size=1048576
            share.coordinator.load.buffer.size=1048576
            max.connections=4096
            milena.broker.partitions.max=4096
            milena.settings.bytes.max=16777216
            milena.transactional.ids.max=16384
            milena.metrics.client.series.max=4096
            milena.metrics.partitions.max=2048
            remote.log.manager.copier.thread.pool.size=1
            remote.log.reader.threads=2
        "#]]
        .assert_eq(&lowered(&[
            (KEY, "134217728"),
            ("fetch.max.bytes", "99999999"),
            ("log.dirs", "/a,/b"),
        ]));
    }

    #[test]
    fn the_kernel_sizes_send_buffers_unless_the_budget_is_small_or_they_are_set() {
        let buffer = |pairs: &[(&str, &str)]| {
            let config = ServerConfig::of(pairs).unwrap();
            config.sockets.send_buffer_bytes
        };
        assert_eq!(buffer(&[(KEY, "2147483648")]), None);
        assert_eq!(buffer(&[(KEY, "2147483647")]), Some(102_400));
        assert_eq!(buffer(&[(KEY, "134217728"), (SEND_BUFFER, "-1")]), None);
    }

    #[test]
    fn a_small_budget_allows_few_compute_jobs() {
        let config = ServerConfig::of(&[(KEY, "134217728")]).unwrap();
        assert_eq!(config.memory().compute_jobs(), 1);
    }

    #[test]
    fn a_tls_listener_lowers_the_number_of_connections() {
        let lowered = lowered(&[
            (KEY, "134217728"),
            (
                "listeners",
                "PLAINTEXT://127.0.0.1:9092,SSL://127.0.0.1:9094",
            ),
            ("ssl.keystore.location", "/broker.pem"),
        ]);
        assert!(lowered.contains("max.connections=512\n"), "{lowered}");
    }

    #[test]
    fn a_large_budget_lowers_nothing_and_a_tiny_one_is_rejected() {
        assert_eq!(lowered(&[(KEY, &(16 * 1024 * MIB).to_string())]), "");
        let error = ServerConfig::of(&[(KEY, "128")]).unwrap_err().to_string();
        assert!(error.contains("set at least 67108864"), "{error}");
    }
}
