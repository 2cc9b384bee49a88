//! `milena elect-leaders`: what `kafka-leader-election` does.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use serde_json::json;

use super::partition_files;
use super::session::{self, Failure, SessionArguments};
use milena_client::ElectionType;
use milena_wire::model::{ErrorCode, TopicPartition};

/// Which leaders are elected anew.
#[derive(Debug, Args)]
pub(super) struct ElectLeadersArguments {
    /// Who may lead
    #[arg(long, value_enum, ignore_case = true)]
    election_type: Election,
    /// All partitions that need it
    #[arg(long, group = "which")]
    all_topic_partitions: bool,
    /// A partition of this topic
    #[arg(long, value_name = "NAME", group = "which", requires = "partition")]
    topic: Option<String>,
    /// Its number
    #[arg(long, value_name = "NUMBER", requires = "topic")]
    partition: Option<i32>,
    /// A file: {"partitions":[{"topic":"letters","partition":0}]}
    #[arg(long, value_name = "FILE", group = "which")]
    path_to_json_file: Option<PathBuf>,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Election {
    /// The first replica, if it is in sync
    Preferred,
    /// Any replica, if none that is in sync is alive; records may be lost
    Unclean,
}

impl ElectLeadersArguments {
    /// The partitions that are meant; `None` is all.
    fn partitions(&self) -> Result<Option<BTreeSet<TopicPartition>>, Failure> {
        if let (Some(topic), Some(partition)) = (&self.topic, self.partition) {
            let one = TopicPartition::new(topic.as_str(), partition);
            return Ok(Some(BTreeSet::from([one])));
        }
        if let Some(path) = &self.path_to_json_file {
            let entries = partition_files::read(path)?.into_iter();
            return Ok(Some(entries.map(|entry| entry.at).collect()));
        }
        match self.all_topic_partitions {
            true => Ok(None),
            false => Err("which partitions? Add --topic and --partition, --path-to-json-file, or --all-topic-partitions".into()),
        }
    }
}

/// Runs the command.
pub(super) fn run(arguments: &ElectLeadersArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let partitions = arguments.partitions()?;
        let (kind, name) = match arguments.election_type {
            Election::Preferred => (ElectionType::Preferred, "PREFERRED"),
            Election::Unclean => (ElectionType::Unclean, "UNCLEAN"),
        };
        let (mut elected, mut needless) = (Vec::new(), Vec::new());
        for (at, result) in session.admin.elect_leaders(kind, partitions).await? {
            let at = format!("{}-{}", at.topic, at.partition);
            match result {
                Ok(()) => elected.push(at),
                Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                    needless.push(at);
                }
                Err(error) => session.failed(at, &error),
            }
        }
        if session.is_json() {
            session.print_json(&json!({"elected": elected, "notNeeded": needless}));
            return Ok(());
        }
        if !elected.is_empty() {
            let all = elected.join(", ");
            session.print(&format!(
                "Successfully completed leader election ({name}) for partitions {all}\n"
            ));
        }
        if !needless.is_empty() {
            let all = needless.join(", ");
            session.print(&format!(
                "Valid replica already elected for partitions {all}\n"
            ));
        }
        Ok(())
    })
}
