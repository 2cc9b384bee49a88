//! Waits for new topics, a promotion or the move of a group, and says what it waits for.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Command, report};
use crate::session::{Done, Failure, Session};
use milena_wire::model::mirror::{MirrorStatus, Operation, TopicMode};
use milena_wire::model::shown;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// An ordinary promotion ends before the first line.
const LINE_INTERVAL: Duration = Duration::from_secs(4);

struct Waiter<'a> {
    session: &'a Session,
    deadline: Instant,
    next_line: Instant,
    shown: String,
}

impl<'a> Waiter<'a> {
    fn new(command: &Command<'a>) -> Waiter<'a> {
        Waiter {
            session: command.session,
            deadline: Instant::now() + command.timeout(),
            next_line: Instant::now() + LINE_INTERVAL,
            shown: String::new(),
        }
    }

    /// Sleeps until the next attempt. Returns the reason once the time is up.
    async fn wait(&mut self, reason: String) -> Result<(), String> {
        let now = Instant::now();
        if now >= self.deadline {
            return Err(reason);
        }
        if now >= self.next_line && reason != self.shown {
            self.session.note(&reason);
            self.next_line = now + LINE_INTERVAL;
            self.shown = reason;
        }
        sleep(POLL_INTERVAL).await;
        Ok(())
    }
}

pub(super) async fn for_group(command: &Command<'_>, group: &str) -> Done {
    let mut waiter = Waiter::new(command);
    loop {
        let operation = Operation::MoveGroup {
            mirror: command.mirror.to_owned(),
            group: group.to_owned(),
        };
        let Some(reason) = command.session.admin.mirror(operation).await?.pending else {
            return Ok(());
        };
        let reason = format!("the group {} is not moved: {reason}", shown(group));
        waiter.wait(reason).await?;
    }
}

/// Waits until the topics that a mirror has started to copy exist.
pub(super) async fn for_topics(command: &Command<'_>, names: &[String]) -> Done {
    let mut waiter = Waiter::new(command);
    loop {
        let status = command.status().await?;
        let is_missing = |name: &&String| {
            status
                .topics
                .binary_search_by(|it| it.name.cmp(name))
                .is_err()
        };
        let Some(name) = names.iter().find(is_missing) else {
            return Ok(());
        };
        let notes = status.notes.iter().map(|note| format!("; {note}"));
        let reason = format!(
            "{} is not created yet{}",
            shown(name),
            notes.collect::<String>()
        );
        waiter.wait(reason).await.map_err(Failure::undecided)?;
    }
}

pub(super) fn is_promoted(status: &MirrorStatus) -> bool {
    status
        .topics
        .iter()
        .all(|it| it.mode == TopicMode::Promoted)
}

/// Returns the status once the topics are writable, and after the mirror's last topic also the
/// schema registry.
pub(super) async fn for_promotion(
    command: &Command<'_>,
    is_planned: bool,
) -> Result<MirrorStatus, Failure> {
    let mut waiter = Waiter::new(command);
    let all_topics = Command {
        topics: super::ALL_TOPICS,
        ..*command
    };
    let alternative = if is_planned {
        ", or cancel it with --resume"
    } else {
        ""
    };
    loop {
        let reason = match command.status().await {
            Ok(status) if !is_promoted(&status) => report::obstacle(&status),
            Ok(status) if !status.is_holding_registry => return Ok(status),
            Ok(status) => match all_topics.status().await {
                Ok(all) if !is_promoted(&all) => return Ok(status),
                _ => "the schema registry does not accept new schemas yet".to_owned(),
            },
            Err(failure) => failure.to_string(),
        };
        waiter.wait(reason).await.map_err(|reason| {
            Failure::undecided(format!(
                "{reason}. The promotion continues: repeat the command to wait for it{alternative}."
            ))
        })?;
    }
}
