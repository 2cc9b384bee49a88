//! Typed builders for producers and consumers.
//!
//! Each method sets one Kafka client property, and `build` passes the properties to
//! [`Client::producer`] or [`Client::consumer`]. Defaults and validation are therefore the same as
//! for string pairs. If a property is set twice, the later value wins.

use std::fmt;
use std::time::Duration;

use crate::settings::Settings;
use crate::{Client, ClientError, Consumer, IsolationLevel, Partitioner, Producer, ShareConsumer};
use milena_wire::record::Codec;

/// The acknowledgements that a producer waits for (`acks`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Acks {
    /// No acknowledgement. Records can be lost without an error, and their offsets are unknown.
    None,
    /// The leader has appended the record. It can be lost if the leader fails.
    Leader,
    /// All in-sync replicas have the record. Required for idempotence and transactions.
    #[default]
    All,
}

/// Where a consumer starts if a partition has no committed offset, or the offset is out of range
/// (`auto.offset.reset`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AutoOffsetReset {
    /// At the log start offset.
    Earliest,
    /// At the end of the partition.
    #[default]
    Latest,
    /// At the first record that is at most this old (KIP-1106).
    ByDuration(Duration),
    /// Nowhere: the poll returns an error, and the application must seek.
    None,
}

/// How a share consumer acknowledges records (`share.acknowledgement.mode`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcknowledgementMode {
    /// The next poll or commit accepts all records of a poll.
    #[default]
    Implicit,
    /// The application calls [`ShareConsumer::acknowledge`] for each record.
    Explicit,
}

/// How many records a share consumer acquires (`share.acquire.mode`, KIP-1206).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AcquireMode {
    /// Whole batches, so a poll can return more than `max.poll.records`.
    #[default]
    BatchOptimized,
    /// At most `max.poll.records`, even if that splits a batch.
    RecordLimit,
}

/// Configures and creates a [`Producer`]. Created by [`Client::producer_builder`].
///
/// Durations are rounded down to whole milliseconds. Invalid values are reported by
/// [`build`](Self::build).
///
/// ```
/// # use milena::broker::{Broker, Environment};
/// # use milena::config::ServerConfig;
/// use std::time::Duration;
///
/// use milena::client::Codec;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
/// # let client = broker.client(&[])?;
/// let producer = client
///     .producer_builder()
///     .linger(Duration::from_millis(20))
///     .compression(Codec::Zstd)
///     .set("max.request.size", 4 << 20)
///     .build()?;
/// producer.send("orders", "one coffee").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "call `build` to create the producer"]
pub struct ProducerBuilder {
    client: Client,
    properties: Properties,
}

/// Configures and creates a [`Consumer`]. Created by [`Client::consumer_builder`].
///
/// Durations are rounded down to whole milliseconds. Invalid values are reported by
/// [`build`](Self::build).
///
/// ```
/// # use milena::broker::{Broker, Environment};
/// # use milena::config::ServerConfig;
/// use std::time::Duration;
///
/// use milena::client::AutoOffsetReset;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
/// # let client = broker.client(&[])?;
/// # client.producer(&[])?.send("orders", "one coffee").await?;
/// let consumer = client
///     .consumer_builder()
///     .group_id("billing")
///     .auto_offset_reset(AutoOffsetReset::Earliest)
///     .set("group.protocol", "consumer")
///     .build()?;
/// consumer.subscribe(["orders"]).await?;
/// for record in consumer.poll(Duration::from_secs(10)).await? {
///     println!("{}: {:?}", record.offset, record.value);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
#[must_use = "call `build` to create the consumer"]
pub struct ConsumerBuilder {
    client: Client,
    properties: Properties,
}

/// Configures and creates a [`ShareConsumer`]. Created by [`Client::share_consumer_builder`].
///
/// Invalid values are reported by [`build`](Self::build).
#[derive(Debug, Clone)]
#[must_use = "call `build` to create the share consumer"]
pub struct ShareConsumerBuilder {
    client: Client,
    properties: Properties,
}

impl Client {
    /// Returns a builder for a producer that inherits this client's settings.
    pub fn producer_builder(&self) -> ProducerBuilder {
        ProducerBuilder {
            client: self.clone(),
            properties: Properties::default(),
        }
    }

    /// Returns a builder for a consumer that inherits this client's settings.
    pub fn consumer_builder(&self) -> ConsumerBuilder {
        ConsumerBuilder {
            client: self.clone(),
            properties: Properties::default(),
        }
    }

    /// Returns a builder for a share consumer that inherits this client's settings.
    pub fn share_consumer_builder(&self) -> ShareConsumerBuilder {
        ShareConsumerBuilder {
            client: self.clone(),
            properties: Properties::default(),
        }
    }
}

impl ProducerBuilder {
    /// Sets the acknowledgements to wait for (`acks`). The default is [`Acks::All`].
    pub fn acks(self, acks: Acks) -> Self {
        let value = match acks {
            Acks::None => "0",
            Acks::Leader => "1",
            Acks::All => "all",
        };
        self.set("acks", value)
    }

    /// Sets how long a batch waits for more records (`linger.ms`). The default is 5 ms.
    pub fn linger(self, linger: Duration) -> Self {
        self.set("linger.ms", linger.as_millis())
    }

    /// Sets the maximum size of a batch before compression (`batch.size`). The default is 16 KiB.
    pub fn batch_size(self, bytes: usize) -> Self {
        self.set("batch.size", bytes)
    }

    /// Sets the compression codec (`compression.type`). The default is no compression.
    pub fn compression(self, codec: Codec) -> Self {
        self.set("compression.type", codec.name())
    }

    /// Sets the time limit for delivering a record, including retries (`delivery.timeout.ms`). The
    /// default is two minutes.
    pub fn delivery_timeout(self, timeout: Duration) -> Self {
        self.set("delivery.timeout.ms", timeout.as_millis())
    }

    /// Makes the producer transactional (`transactional.id`).
    pub fn transactional_id(self, id: impl Into<String>) -> Self {
        self.set("transactional.id", id.into())
    }

    /// Sets any Kafka producer property. An unknown key is ignored with a warning in the log.
    pub fn set(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.properties.0.push((key.into(), value.to_string()));
        self
    }

    /// Creates the producer.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if a setting is invalid or conflicts with another.
    pub fn build(self) -> Result<Producer, ClientError> {
        self.client.producer(&self.properties.pairs())
    }

    /// Creates the producer with a custom partitioner.
    ///
    /// # Errors
    /// The same as for [`build`](Self::build).
    pub fn build_with_partitioner(
        self,
        partitioner: impl Partitioner,
    ) -> Result<Producer, ClientError> {
        self.client
            .producer_with(&self.properties.pairs(), partitioner)
    }
}

impl ConsumerBuilder {
    /// Sets the consumer group (`group.id`), which is required to subscribe and to commit offsets.
    pub fn group_id(self, id: impl Into<String>) -> Self {
        self.set("group.id", id.into())
    }

    /// Sets where to start without a valid committed offset (`auto.offset.reset`). The default is
    /// [`AutoOffsetReset::Latest`].
    pub fn auto_offset_reset(self, reset: AutoOffsetReset) -> Self {
        let value = match reset {
            AutoOffsetReset::Earliest => "earliest".to_owned(),
            AutoOffsetReset::Latest => "latest".to_owned(),
            AutoOffsetReset::ByDuration(age) => {
                format!(
                    "by_duration:PT{}.{:03}S",
                    age.as_secs(),
                    age.subsec_millis()
                )
            }
            AutoOffsetReset::None => "none".to_owned(),
        };
        self.set("auto.offset.reset", value)
    }

    /// Enables or disables automatic offset commits (`enable.auto.commit`). They are enabled by
    /// default if the consumer has a group.
    pub fn auto_commit(self, enabled: bool) -> Self {
        self.set("enable.auto.commit", enabled)
    }

    /// Sets the visibility of transactional records (`isolation.level`). The default is
    /// [`IsolationLevel::ReadUncommitted`].
    pub fn isolation_level(self, level: IsolationLevel) -> Self {
        let value = match level {
            IsolationLevel::ReadUncommitted => "read_uncommitted",
            IsolationLevel::ReadCommitted => "read_committed",
        };
        self.set("isolation.level", value)
    }

    /// Sets the maximum number of records per poll (`max.poll.records`). The default is 500.
    pub fn max_poll_records(self, records: usize) -> Self {
        self.set("max.poll.records", records)
    }

    /// Sets any Kafka consumer property. An unknown key is ignored with a warning in the log.
    pub fn set(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.properties.0.push((key.into(), value.to_string()));
        self
    }

    /// Creates the consumer.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if a setting is invalid or conflicts with another.
    pub fn build(self) -> Result<Consumer, ClientError> {
        self.client.consumer(&self.properties.pairs())
    }
}

impl ShareConsumerBuilder {
    /// Sets the share group (`group.id`), which is required.
    pub fn group_id(self, id: impl Into<String>) -> Self {
        self.set("group.id", id.into())
    }

    /// Sets how records are acknowledged (`share.acknowledgement.mode`). The default is
    /// [`AcknowledgementMode::Implicit`].
    pub fn acknowledgement_mode(self, mode: AcknowledgementMode) -> Self {
        let value = match mode {
            AcknowledgementMode::Implicit => "implicit",
            AcknowledgementMode::Explicit => "explicit",
        };
        self.set("share.acknowledgement.mode", value)
    }

    /// Sets whether `max.poll.records` is a strict limit (`share.acquire.mode`). The default is
    /// [`AcquireMode::BatchOptimized`].
    pub fn acquire_mode(self, mode: AcquireMode) -> Self {
        let value = match mode {
            AcquireMode::BatchOptimized => "batch_optimized",
            AcquireMode::RecordLimit => "record_limit",
        };
        self.set("share.acquire.mode", value)
    }

    /// Sets the number of records to acquire per poll (`max.poll.records`). The default is 500.
    pub fn max_poll_records(self, records: usize) -> Self {
        self.set("max.poll.records", records)
    }

    /// Sets any Kafka share consumer property. An unknown key is ignored with a warning in the log.
    pub fn set(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.properties.0.push((key.into(), value.to_string()));
        self
    }

    /// Creates the share consumer.
    ///
    /// # Errors
    /// Returns [`ClientError::Invalid`] if the group is missing or a setting is invalid.
    pub fn build(self) -> Result<ShareConsumer, ClientError> {
        self.client.share_consumer(&self.properties.pairs())
    }
}

/// A builder's properties, in the order in which they were set.
#[derive(Clone, Default)]
struct Properties(Vec<(String, String)>);

impl Properties {
    fn pairs(&self) -> Vec<(&str, &str)> {
        self.0
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .collect()
    }
}

/// Shows only the known keys, because values and unknown keys may be secrets.
impl fmt::Debug for Properties {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Settings::new(&self.pairs()).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consumer::settings::{ConsumerSettings, ResetPolicy};
    use crate::producer::settings::ProducerSettings;

    /// Returns a client that never connects, because the tests send no requests.
    fn client() -> Client {
        Client::new("127.0.0.1:1").unwrap()
    }

    fn producer_settings(builder: &ProducerBuilder) -> ProducerSettings {
        let settings = builder.client.settings.and(&builder.properties.pairs());
        ProducerSettings::new(&settings, &settings.common().unwrap()).unwrap()
    }

    fn consumer_settings(builder: &ConsumerBuilder) -> ConsumerSettings {
        ConsumerSettings::new(&Settings::new(&builder.properties.pairs())).unwrap()
    }

    #[test]
    fn producer_methods_set_their_properties() {
        let builder = client()
            .producer_builder()
            .linger(Duration::from_micros(20_900))
            .batch_size(1_000)
            .delivery_timeout(Duration::from_secs(40))
            .transactional_id("t");
        let settings = producer_settings(&builder);
        assert_eq!(settings.linger, Duration::from_millis(20));
        assert_eq!(settings.batch_size, 1_000);
        assert_eq!(settings.delivery_timeout, Duration::from_secs(40));
        assert_eq!(settings.transactional_id.as_deref(), Some("t"));
        for codec in Codec::ALL {
            let builder = builder.clone().compression(codec);
            assert_eq!(producer_settings(&builder).codec, codec);
        }
        for (acks, expected) in [(Acks::None, 0), (Acks::Leader, 1), (Acks::All, -1)] {
            let builder = client().producer_builder().acks(acks);
            assert_eq!(producer_settings(&builder).acks, expected);
        }
    }

    #[test]
    fn consumer_methods_set_their_properties() {
        let builder = client()
            .consumer_builder()
            .group_id("g")
            .auto_commit(false)
            .isolation_level(IsolationLevel::ReadCommitted)
            .max_poll_records(7);
        let settings = consumer_settings(&builder);
        assert!(settings.group.is_some());
        assert_eq!(settings.auto_commit, None);
        assert!(settings.committed_only);
        assert_eq!(settings.poll_records_max, 7);
        let age = Duration::from_millis(90_050);
        for (reset, expected) in [
            (AutoOffsetReset::Earliest, ResetPolicy::Earliest),
            (AutoOffsetReset::Latest, ResetPolicy::Latest),
            (AutoOffsetReset::None, ResetPolicy::Fail),
            (
                AutoOffsetReset::ByDuration(age),
                ResetPolicy::ByDuration(age),
            ),
        ] {
            let builder = builder.clone().auto_offset_reset(reset);
            assert_eq!(consumer_settings(&builder).reset, expected);
        }
    }

    #[test]
    fn last_value_wins_and_overrides_the_client() {
        let client = Client::with(&[("bootstrap.servers", "127.0.0.1:1"), ("linger.ms", "1")]);
        let builder = client.unwrap().producer_builder();
        assert_eq!(producer_settings(&builder).linger.as_millis(), 1);
        let builder = builder.linger(Duration::from_millis(2)).set("linger.ms", 3);
        assert_eq!(producer_settings(&builder).linger.as_millis(), 3);
    }

    #[test]
    fn build_reports_invalid_and_conflicting_settings() {
        let producer = || client().producer_builder();
        let consumer = || client().consumer_builder();
        let forever = AutoOffsetReset::ByDuration(Duration::MAX);
        for (key, error) in [
            ("linger.ms", producer().linger(Duration::MAX).build().err()),
            (
                "acks",
                producer()
                    .transactional_id("t")
                    .acks(Acks::Leader)
                    .build()
                    .err(),
            ),
            (
                "max.poll.records",
                consumer().max_poll_records(0).build().err(),
            ),
            (
                "auto.offset.reset",
                consumer().auto_offset_reset(forever).build().err(),
            ),
        ] {
            let is_named = matches!(&error, Some(ClientError::Invalid(text)) if text.contains(key));
            assert!(is_named, "{key}: {error:?}");
        }
    }

    #[test]
    fn debug_output_hides_values() {
        let builder = client()
            .consumer_builder()
            .set("ssl.key.password", "secret");
        let text = format!("{builder:?}");
        assert!(text.contains("ssl.key.password"), "{text}");
        assert!(!text.contains("secret"), "{text}");
    }
}
