//! `milena why`: prints the recent history and current state of a group, partition or transaction,
//! or the rules that decide on an operation.

mod access;

use std::fmt::Write as _;
use std::process::ExitCode;
use std::time::Duration;

use chrono::{DateTime, SecondsFormat};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::groups::lag::GroupLag;
use super::session::{self, Session, SessionArguments};
use milena_client::ClientError;
use milena_wire::model::health::Severity;
use milena_wire::model::{Explained, Explanation, Timestamp};

/// The timeout of each lookup for a group's lag. It is short because the user is diagnosing
/// something that already hangs.
const TIMEOUT_MS: u32 = 10_000;
const HEALTH_TIMEOUT: Duration = Duration::from_secs(3);

/// The arguments of `milena why`.
#[derive(Debug, Args)]
pub(super) struct WhyArguments {
    #[command(subcommand)]
    subject: Subject,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Subject {
    /// Explain why a group rebalanced, rejected a commit or lags.
    Group {
        /// Group ID
        name: String,
    },
    /// Explain why a partition is offline or a replica is out of sync.
    Partition {
        /// Topic and partition number, such as orders-0
        #[arg(value_name = "TOPIC-N", value_parser = partition)]
        partition: Explained,
    },
    /// Explain why a transaction is hanging or was aborted.
    Transaction {
        /// Transactional ID of the producer
        id: String,
    },
    /// Explain which rule allows or denies an operation for a user.
    Access(access::AccessArguments),
}

/// Parses `TOPIC-N` at the last dash, because topic names may contain dashes and digits.
fn partition(text: &str) -> Result<Explained, String> {
    let parts = text.rsplit_once('-');
    let parts = parts.and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
    let (topic, index) = parts
        .filter(|(topic, index)| !topic.is_empty() && *index >= 0)
        .ok_or("expected TOPIC-PARTITION, such as orders-0")?;
    Ok(Explained::Partition(topic.to_owned(), index))
}

/// Runs `milena why`.
pub(super) fn run(arguments: &WhyArguments) -> ExitCode {
    let timeout = ("default.api.timeout.ms", TIMEOUT_MS.to_string());
    session::run(&arguments.session, &[timeout], async |session| {
        let explained = match &arguments.subject {
            Subject::Group { name } => Explained::Group(name.clone()),
            Subject::Partition { partition } => partition.clone(),
            Subject::Transaction { id } => Explained::TransactionalId(id.clone()),
            Subject::Access(arguments) => return access::explain(session, arguments).await,
        };
        // The explanation of a partition contains the problems of its replicas.
        if !matches!(explained, Explained::Partition(..)) {
            note_critical_problems(session).await;
        }
        let explanation = session.admin.explain(explained).await?;
        let mut json = to_json(&explanation);
        if !session.is_json() {
            session.print(&text(&explanation));
        }
        if let Subject::Group { name } = &arguments.subject {
            let lag =
                GroupLag::of_group(&session.admin, name, explanation.has_hidden_topics()).await;
            json["lag"] = match &lag {
                Ok(lag) => lag.to_json(),
                Err(error) => json!({ "error": error.to_string() }),
            };
            if !session.is_json() {
                session.print(&lag_text(&lag));
            }
        }
        if session.is_json() {
            session.print_json(&json);
        }
        Ok(())
    })
}

/// Prints the problems that affect clients, if the user may see them. They can also be the reason
/// why no coordinator responds.
async fn note_critical_problems(session: &Session) {
    let health = tokio::time::timeout(HEALTH_TIMEOUT, session.admin.cluster_health()).await;
    let problems = health.into_iter().flatten().flat_map(|it| it.problems);
    for problem in problems.filter(|it| it.severity == Severity::Critical) {
        session.note(&format!(
            "the cluster has a problem [{}]: {}",
            problem.kind, problem.message
        ));
    }
}

fn lag_text(lag: &Result<GroupLag, ClientError>) -> String {
    let lag = match lag {
        Ok(lag) => lag,
        Err(error) => return format!("lag: unknown ({error})\n"),
    };
    let summary = lag.summary().map(|summary| format!("lag: {summary}\n"));
    let notes = lag.notes().into_iter();
    let notes = notes.map(|note| format!("warning: {note}\n"));
    let waiting = lag
        .waiting_summary()
        .map(|waiting| format!("not due yet: {waiting}\n"));
    summary.into_iter().chain(waiting).chain(notes).collect()
}

/// Formats a timestamp as in log lines.
fn shown(at: Timestamp) -> String {
    let at = DateTime::from_timestamp_millis(at.0).unwrap_or_default();
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn text(explanation: &Explanation) -> String {
    let mut text = String::new();
    // Writing to a `String` cannot fail.
    if let Some((since, why)) = &explanation.known_since {
        let _ = writeln!(text, "known since {}, {why}", shown(*since));
    }
    for (at, message) in &explanation.decisions {
        let _ = writeln!(text, "{}  {message}", shown(*at));
    }
    let _ = writeln!(text, "now: {}", explanation.present);
    if let Some(advice) = &explanation.advice {
        let _ = writeln!(text, "advice: {advice}");
    }
    text
}

fn to_json(explanation: &Explanation) -> Value {
    let decisions = explanation
        .decisions
        .iter()
        .map(|(at, text)| json!({ "time": shown(*at), "text": text }));
    let since = explanation.known_since.as_ref();
    json!({
        "knownSince": since.map(|(since, _)| shown(*since)),
        "knownSinceReason": since.map(|(_, why)| why),
        "decisions": decisions.collect::<Vec<_>>(),
        "now": explanation.present,
        "advice": explanation.advice,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_argument_is_split_at_the_last_dash() {
        let letters = Explained::Partition("my-letters".to_owned(), 12);
        assert_eq!(partition("my-letters-12"), Ok(letters));
        for mistake in ["letters", "-1", "letters-", "letters-x", "1"] {
            assert!(partition(mistake).is_err(), "{mistake}");
        }
    }

    #[test]
    fn history_is_printed_before_the_current_state() {
        let explanation = Explanation {
            known_since: Some((Timestamp(0), "when it began".to_owned())),
            decisions: vec![(Timestamp(1_000), "a left".to_owned())],
            present: "no members".to_owned(),
            advice: Some("come back".to_owned()),
        };
        let expected = "\
known since 1970-01-01T00:00:00Z, when it began
1970-01-01T00:00:01Z  a left
now: no members
advice: come back
";
        assert_eq!(text(&explanation), expected);
        assert_eq!(to_json(&explanation)["decisions"][0]["text"], "a left");
    }
}
