//! Creates the topics of `KAFKA_CREATE_TOPICS` that do not exist, at every start.

use std::convert::Infallible;
use std::time::Duration;

use milena_metadata::Refusal;
use milena_server::broker::{BrokerHandle, CreateTopicError};
use milena_wire::model::{shown, validate_topic_name};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// The number of attempts between two warnings.
const ATTEMPTS_PER_WARNING: u64 = 60;

struct Topic {
    name: String,
    partitions: i32,
    replicas: i16,
    cleanup_policy: Option<String>,
}

/// The topics that are still to be created.
pub(crate) struct InitialTopics {
    topics: Vec<Topic>,
    attempts: u64,
}

impl Topic {
    fn parse(text: &str) -> Option<Topic> {
        let mut fields = text.split(':').map(str::trim);
        let topic = Topic {
            name: fields
                .next()
                .filter(|it| validate_topic_name(it).is_ok())?
                .to_owned(),
            partitions: fields.next()?.parse().ok().filter(|it| *it > 0)?,
            replicas: fields.next()?.parse().ok().filter(|it| *it > 0)?,
            cleanup_policy: fields.next().filter(|it| !it.is_empty()).map(str::to_owned),
        };
        fields.next().is_none().then_some(topic)
    }
}

impl InitialTopics {
    /// Parses entries that any character of `separators` separates.
    pub(super) fn parse(text: &str, separators: &str) -> Result<InitialTopics, String> {
        // Compose files spell a line break as in bash.
        let separators = separators.replace(r"$'\n'", "\n");
        let topics = (text.split(|it| separators.contains(it)).map(str::trim))
            .filter(|entry| !entry.is_empty())
            .map(|entry| {
                Topic::parse(entry).ok_or_else(|| {
                    format!(
                        "KAFKA_CREATE_TOPICS contains {}, which is not NAME:PARTITIONS:REPLICAS[:CLEANUP_POLICY]; correct it",
                        shown(entry)
                    )
                })
            })
            .collect::<Result<_, _>>()?;
        Ok(InitialTopics {
            topics,
            attempts: 0,
        })
    }

    pub(crate) fn replicas_max(&self) -> i16 {
        self.topics.iter().map(|it| it.replicas).max().unwrap_or(1)
    }

    /// Makes one attempt, and keeps the topics that need other nodes.
    pub(crate) async fn create(&mut self, broker: &BrokerHandle) {
        let is_warning_due = self.attempts.is_multiple_of(ATTEMPTS_PER_WARNING);
        self.attempts += 1;
        let mut index = 0;
        while let Some(topic) = self.topics.get(index) {
            let policy = topic
                .cleanup_policy
                .as_deref()
                .map(|it| ("cleanup.policy", it));
            let created = broker.create_replicated_topic(
                &topic.name,
                topic.partitions,
                topic.replicas,
                policy.as_slice(),
            );
            match created.await {
                Ok(_) | Err(CreateTopicError::Exists(_)) => {}
                Err(
                    error @ (CreateTopicError::Undecided { .. }
                    | CreateTopicError::Refused {
                        refusal: Refusal::InvalidReplicationFactor(_),
                        ..
                    }),
                ) => {
                    if is_warning_due {
                        log::warn!("KAFKA_CREATE_TOPICS: {error}; retrying");
                    }
                    index += 1;
                    continue;
                }
                Err(error) => log::error!("KAFKA_CREATE_TOPICS: {error}"),
            }
            self.topics.remove(index);
        }
    }

    /// Retries until all topics exist, and then waits forever. It may be cancelled and called again.
    pub(crate) async fn keep_creating(&mut self, broker: &BrokerHandle) -> Infallible {
        while !self.topics.is_empty() {
            tokio::time::sleep(RETRY_INTERVAL).await;
            self.create(broker).await;
        }
        std::future::pending().await
    }
}
