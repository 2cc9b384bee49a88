//! Finds the topics that a consumer command reads, and decides whether to wait for a missing one.
//!
//! `consume` never creates a topic. It waits for one if it has a group and no end, or if it runs
//! under the name of Kafka's script, on which start-up scripts rely.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::ConsumeArguments;
use super::watchdog::partitions_of;
use crate::kafka_scripts::is_running_as_script;
use crate::selection::{missing, select};
use crate::session::{Done, Failure, Session};
use milena_client::{ClientError, TopicDescription};
use milena_wire::model::ErrorCode;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The topics of `milena consume`.
pub(super) struct Selected {
    /// Each has only its selected partitions. Empty if a group's subscription will find them.
    pub(super) topics: Vec<TopicDescription>,
    /// Whether they did not exist when the command started.
    pub(super) are_new: bool,
}

/// A result, or else a message about what does not exist.
type Found<T> = Result<Result<T, String>, Failure>;

/// Fails if the topic does not exist. Under the name of Kafka's script, it only warns.
pub(crate) async fn require_topic(session: &Session, name: &str) -> Done {
    match find_topic(session, name).await? {
        Ok(_) => {}
        Err(missing) if is_running_as_script() => announce_wait(session, &missing),
        Err(missing) => return Err(missing.into()),
    }
    Ok(())
}

fn announce_wait(session: &Session, missing: &str) {
    crate::warn(missing);
    session.note("waiting until the topic is created");
}

async fn find_topic(session: &Session, name: &str) -> Found<TopicDescription> {
    let mut described = session.admin.describe_topics(vec![name.to_owned()]).await?;
    match described.remove(name) {
        Some(Ok(topic)) => Ok(Ok(topic)),
        Some(Err(error)) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
            Err(format!("topic {name}: {error}").into())
        }
        _ => Ok(Err(missing("topic", name, &topic_names(session).await?))),
    }
}

async fn topic_names(session: &Session) -> Result<Vec<String>, ClientError> {
    let topics = session.admin.list_topics().await?;
    Ok(topics.into_iter().map(|topic| topic.name).collect())
}

impl ConsumeArguments {
    pub(super) async fn topics(
        &self,
        session: &Session,
        has_group: bool,
    ) -> Result<Selected, Failure> {
        let selected = |topics, are_new| Ok(Selected { topics, are_new });
        let subscribes = has_group && !self.has_end();
        let subscribes_to_pattern = subscribes && self.topic.is_none();
        if subscribes_to_pattern && !is_running_as_script() {
            return selected(Vec::new(), false);
        }
        let found = match self.find(session).await {
            // The group's pattern has Java's syntax, and the consumer validates it.
            Err(_) | Ok(Ok(_)) if subscribes_to_pattern => return selected(Vec::new(), false),
            found => found?,
        };
        let missing = match found {
            Ok(topics) => return selected(topics, false),
            Err(missing) => missing,
        };
        if !subscribes && (self.has_end() || !is_running_as_script()) {
            return Err(missing.into());
        }
        announce_wait(session, &missing);
        if subscribes && !is_running_as_script() {
            return selected(Vec::new(), true);
        }
        let began = Instant::now();
        let timeout = self.timeout_ms.map_or(Duration::MAX, Duration::from_millis);
        while began.elapsed() < timeout {
            sleep(POLL_INTERVAL).await;
            match self.find(session).await {
                Ok(Ok(_)) if subscribes_to_pattern => return selected(Vec::new(), true),
                Ok(Ok(topics)) => return selected(topics, true),
                Err(failure) if !failure.is_unreachable() => return Err(failure),
                _ => {}
            }
        }
        session.note("Processed a total of 0 messages");
        Err(Failure::stopped(0))
    }

    async fn find(&self, session: &Session) -> Found<Vec<TopicDescription>> {
        let mut topics = match (&self.topic, &self.include) {
            (Some(name), _) => match find_topic(session, name).await? {
                Ok(topic) => vec![topic],
                Err(missing) => return Ok(Err(missing)),
            },
            (_, pattern) => {
                let pattern = pattern.as_deref().unwrap_or(".*");
                let names = select(topic_names(session).await?, pattern)?;
                let described = session.admin.describe_topics(names).await?;
                described.into_values().collect::<Result<_, _>>()?
            }
        };
        if topics.is_empty() {
            return Ok(Err("no topic matches".to_owned()));
        }
        for topic in &mut topics {
            let is_selected = |index| self.partition.is_none_or(|number| number == index);
            topic.partitions.retain(|info| is_selected(info.partition));
        }
        match self.partition {
            Some(number) if partitions_of(&topics).is_empty() => {
                Err(format!("partition {number} does not exist").into())
            }
            _ => Ok(Ok(topics)),
        }
    }
}
