//! A typed builder for embedded brokers.
//!
//! `ServerConfig` and `Environment` have only public fields, so they cannot gain any without
//! breaking released programs. New options for embedded brokers are methods of [`BrokerBuilder`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use milena_security::Authorizer;
use milena_storage::disk::MemoryDisk;

use super::{Broker, BrokerHandle, Environment, StartError};
use milena_config::{ConfigError, ServerConfig};

/// Configures and starts an embedded broker. Created by [`Broker::builder`].
///
/// By default the broker has no listener and keeps its data in the default `log.dirs`. When an
/// option is set twice, the later call wins.
///
/// ```
/// # use milena_server as milena;
/// use milena::broker::Broker;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let broker = Broker::builder()
///     .in_memory()
///     .default_partitions(3)
///     .listener("127.0.0.1:0")
///     .set("compression.type", "zstd")
///     .spawn()
///     .await?;
/// println!("bootstrap.servers={}", broker.listening()[0].1);
/// broker.stop().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct BrokerBuilder {
    settings: Vec<(String, String)>,
    /// A data directory that `log.dirs` cannot express, which fails the start.
    invalid_data_dir: Option<PathBuf>,
    environment: Environment,
}

/// The reason why a [`BrokerBuilder`] did not start a broker.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// A setting is invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The path of the data directory is not valid in `log.dirs`.
    #[error("data directory {0:?} must be valid UTF-8 and contain no comma")]
    DataDir(PathBuf),
    /// The configuration is valid, but the broker failed to start.
    #[error(transparent)]
    Start(#[from] StartError),
}

impl Broker {
    /// Returns a builder with the default configuration of an embedded broker.
    pub fn builder() -> BrokerBuilder {
        BrokerBuilder {
            settings: Vec::new(),
            invalid_data_dir: None,
            environment: Environment::system(),
        }
    }
}

impl BrokerBuilder {
    /// Keeps all data in memory. The broker creates no file.
    pub fn in_memory(mut self) -> Self {
        self.environment.disk = Arc::new(MemoryDisk::volatile());
        self
    }

    /// Sets the data directory (`log.dirs`), which is created if necessary.
    pub fn data_dir(mut self, path: impl AsRef<Path>) -> Self {
        let path = path.as_ref();
        let text = path.to_str().filter(|text| !text.contains(','));
        self.invalid_data_dir = text.is_none().then(|| path.to_owned());
        self.set("log.dirs", text.unwrap_or_default())
    }

    /// Serves Kafka clients in plaintext at `host:port` (`listeners`). Port 0 selects a free port,
    /// which [`BrokerHandle::listening`] returns.
    pub fn listener(self, address: impl std::fmt::Display) -> Self {
        self.set("listeners", format!("PLAINTEXT://{address}"))
    }

    /// Serves metrics and health checks at `host:port` (`milena.http.listener`).
    /// [`BrokerHandle::http_address`] returns the bound address.
    pub fn http_listener(self, address: impl std::fmt::Display) -> Self {
        self.set("milena.http.listener", address)
    }

    /// Serves the web console at `host:port` (`milena.console.listener`).
    /// [`BrokerHandle::console_address`] returns the bound address.
    pub fn console(self, address: impl std::fmt::Display) -> Self {
        self.set("milena.console.listener", address)
    }

    /// Serves the schema registry at `host:port`. [`BrokerHandle::registry_address`] returns the bound
    /// address. It needs the Cargo feature `registry`.
    #[cfg(feature = "registry")]
    pub fn registry(self, address: impl std::fmt::Display) -> Self {
        self.set("milena.registry.enable", true)
            .set("milena.registry.listener", address)
    }

    /// Serves the HTTP API, which produces and fetches records, at `host:port`.
    /// [`BrokerHandle::http_api_address`] returns the bound address. It needs the Cargo feature `http-api`.
    #[cfg(feature = "http-api")]
    pub fn http_api(self, address: impl std::fmt::Display) -> Self {
        self.set("milena.http.api.enable", true)
            .set("milena.http.api.listener", address)
    }

    /// Sets the number of partitions of topics that are created without one (`num.partitions`).
    pub fn default_partitions(self, partitions: u32) -> Self {
        self.set("num.partitions", partitions)
    }

    /// Sets whether a topic is created when a client first uses it (`auto.create.topics.enable`).
    pub fn auto_create_topics(self, enabled: bool) -> Self {
        self.set("auto.create.topics.enable", enabled)
    }

    /// Sets how long topics keep their records by default (`log.retention.ms`).
    pub fn retention(self, retention: Duration) -> Self {
        self.set("log.retention.ms", retention.as_millis())
    }

    /// Authorizes all client requests with `authorizer` instead of `authorizer.class.name`.
    pub fn authorizer(mut self, authorizer: impl Authorizer + 'static) -> Self {
        self.environment.authorizer = Some(Arc::new(authorizer));
        self
    }

    /// Replaces the disk, randomness, metrics, log levels and authorizer.
    pub fn environment(mut self, environment: Environment) -> Self {
        self.environment = environment;
        self
    }

    /// Sets any key of `server.properties`. The value is validated when the broker starts.
    pub fn set(mut self, key: &str, value: impl std::fmt::Display) -> Self {
        self.settings.push((key.to_owned(), value.to_string()));
        self
    }

    /// Starts the broker on its own thread, like [`Broker::spawn`].
    ///
    /// # Errors
    /// Fails if a setting is invalid, or if a listener or the data directory cannot be used.
    pub async fn spawn(self) -> Result<BrokerHandle, BuildError> {
        Ok(Broker::spawn(self.config()?, self.environment).await?)
    }

    /// Starts the broker in the current thread's actix `System`, like [`Broker::start`].
    ///
    /// # Errors
    /// The same as for [`BrokerBuilder::spawn`].
    pub async fn start(self) -> Result<BrokerHandle, BuildError> {
        Ok(Broker::start(self.config()?, self.environment).await?)
    }

    fn config(&self) -> Result<ServerConfig, BuildError> {
        if let Some(path) = &self.invalid_data_dir {
            return Err(BuildError::DataDir(path.clone()));
        }
        let pairs: Vec<(&str, &str)> = self
            .settings
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_str()))
            .collect();
        Ok(ServerConfig::embedded(&pairs)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::ProducerRecord;

    #[tokio::test]
    async fn typed_options_reach_the_broker() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let broker = Broker::builder()
            .in_memory()
            .data_dir(&data)
            .default_partitions(2)
            .default_partitions(3)
            .listener("127.0.0.1:0")
            .spawn()
            .await
            .unwrap();
        let producer = broker.client(&[]).unwrap().producer(&[]).unwrap();
        let record = ProducerRecord::new("a");
        producer.send("letters", record).await.unwrap();

        let topic = broker.describe_topic("letters").await.unwrap();
        assert_eq!(topic.partitions.len(), 3);
        assert_eq!(broker.listening().len(), 1);
        assert!(!data.exists());
        broker.stop().await.unwrap();
    }

    #[test]
    fn invalid_options_are_rejected_with_their_name() {
        let error = |builder: BrokerBuilder| builder.config().err().unwrap().to_string();
        assert!(error(Broker::builder().default_partitions(0)).contains("num.partitions"));
        assert!(error(Broker::builder().data_dir("a,b")).contains("no comma"));
    }
}
