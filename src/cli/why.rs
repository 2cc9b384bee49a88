//! `milena why`: what happened to a group, a partition or a transaction, and how it is now, in sentences.

use std::fmt::Write as _;
use std::process::ExitCode;

use chrono::{DateTime, SecondsFormat};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::session::{self, SessionArguments};
use milena_wire::model::{Explained, Explanation, Timestamp};

/// What is asked about.
#[derive(Debug, Args)]
pub(super) struct WhyArguments {
    #[command(subcommand)]
    subject: Subject,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Subject {
    /// Why did a group rebalance, or refuse a commit?
    Group {
        /// The group's id
        name: String,
    },
    /// Why is a partition offline, or a replica not in sync?
    Partition {
        /// The topic and the partition's number, as in letters-0
        #[arg(value_name = "TOPIC-N", value_parser = partition)]
        partition: Explained,
    },
    /// Why does a transaction hang, or why was it aborted?
    Transaction {
        /// The transactional.id of its producer
        id: String,
    },
}

/// A topic may have dashes, and numbers, in its name.
fn partition(text: &str) -> Result<Explained, String> {
    let parts = text.rsplit_once('-');
    let parts = parts.and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
    let parts = parts.filter(|(topic, index)| !topic.is_empty() && *index >= 0);
    let (topic, index) =
        parts.ok_or("write the topic, a dash and the partition, as in letters-0")?;
    Ok(Explained::Partition(topic.to_owned(), index))
}

/// Runs the command.
pub(super) fn run(arguments: &WhyArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let explained = match &arguments.subject {
            Subject::Group { name } => Explained::Group(name.clone()),
            Subject::Partition { partition } => partition.clone(),
            Subject::Transaction { id } => Explained::TransactionalId(id.clone()),
        };
        let explanation = session.admin.explain(explained).await?;
        if session.is_json() {
            session.print_json(&to_json(&explanation));
        } else {
            session.print(&text(&explanation));
        }
        Ok(())
    })
}

/// As the lines of the log have it.
fn shown(at: Timestamp) -> String {
    let at = DateTime::from_timestamp_millis(at.0).unwrap_or_default();
    at.to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn text(explanation: &Explanation) -> String {
    let mut text = String::new();
    // Writing into a string does not fail.
    if let Some((since, why)) = &explanation.known_since {
        let _ = writeln!(text, "known since {}, {why}", shown(*since));
    }
    for (at, sentence) in &explanation.decisions {
        let _ = writeln!(text, "{}  {sentence}", shown(*at));
    }
    let _ = writeln!(text, "now: {}", explanation.present);
    if let Some(advice) = &explanation.advice {
        let _ = writeln!(text, "what helps: {advice}");
    }
    text
}

fn to_json(explanation: &Explanation) -> Value {
    let decisions = explanation.decisions.iter();
    let decisions = decisions.map(|(at, text)| json!({ "time": shown(*at), "text": text }));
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
    fn a_partition_is_a_topic_and_a_number() {
        let letters = Explained::Partition("my-letters".to_owned(), 12);
        assert_eq!(partition("my-letters-12"), Ok(letters));
        for mistake in ["letters", "-1", "letters-", "letters-x", "1"] {
            assert!(partition(mistake).is_err(), "{mistake}");
        }
    }

    #[test]
    fn what_happened_last_stands_above_how_it_is_now() {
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
what helps: come back
";
        assert_eq!(text(&explanation), expected);
        assert_eq!(to_json(&explanation)["decisions"][0]["text"], "a left");
    }
}
