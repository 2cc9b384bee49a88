//! `milena elect-leaders`, the equivalent of `kafka-leader-election.sh`.

mod candidates;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, ValueEnum};
use serde_json::json;

use super::partition_files;
use super::session::{self, Done, Failure, Session, SessionArguments};
use milena_client::ElectionType;
use milena_wire::CollectTree as _;
use milena_wire::model::{ErrorCode, TopicPartition};

/// The arguments of `milena elect-leaders`.
#[derive(Debug, Args)]
pub(super) struct ElectLeadersArguments {
    /// Type of election
    #[arg(long, value_enum, ignore_case = true)]
    election_type: Election,
    /// Elect leaders for all partitions that need one
    #[arg(long, group = "which")]
    all_topic_partitions: bool,
    /// Topic of the partition to elect a leader for
    #[arg(long, value_name = "NAME", group = "which", requires = "partition")]
    topic: Option<String>,
    /// Partition to elect a leader for
    #[arg(long, value_name = "NUMBER")]
    partition: Option<i32>,
    /// JSON file with partitions: {"partitions":[{"topic":"orders","partition":0}]}
    #[arg(long, value_name = "FILE", group = "which")]
    path_to_json_file: Option<PathBuf>,
    /// Show the replicas and what each would lose in an unclean election, and elect none
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Election {
    /// Elect the preferred (first) replica if it is in the ISR
    Preferred,
    /// Elect the most complete live replica if no ISR member is available; records may be lost
    Unclean,
}

impl ElectLeadersArguments {
    /// Returns the selected partitions, or `None` for all.
    fn partitions(&self) -> Result<Option<BTreeSet<TopicPartition>>, Failure> {
        if let (Some(topic), Some(partition)) = (&self.topic, self.partition) {
            let item = TopicPartition::new(topic.as_str(), partition);
            return Ok(Some(BTreeSet::from([item])));
        }
        if let Some(path) = &self.path_to_json_file {
            let entries = partition_files::read(path)?.into_iter();
            return Ok(Some(entries.map(|entry| entry.tp).collect_tree()));
        }
        if self.all_topic_partitions {
            Ok(None)
        } else {
            Err("no partitions specified; add --topic and --partition, --path-to-json-file, or --all-topic-partitions".into())
        }
    }
}

/// Runs `milena elect-leaders`.
pub(super) fn run(arguments: &ElectLeadersArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let partitions = arguments.partitions()?;
        if arguments.dry_run {
            return candidates::print_dry_run(session, partitions.as_ref()).await;
        }
        if arguments.election_type == Election::Unclean {
            session.name_cluster();
            candidates::note(session, partitions.as_ref()).await;
        }
        elect(session, arguments.election_type, partitions).await
    })
}

async fn elect(
    session: &Session,
    election: Election,
    partitions: Option<BTreeSet<TopicPartition>>,
) -> Done {
    let (kind, name) = match election {
        Election::Preferred => (ElectionType::Preferred, "PREFERRED"),
        Election::Unclean => (ElectionType::Unclean, "UNCLEAN"),
    };
    let mut elected = Vec::new();
    let mut not_needed = Vec::new();
    for (tp, result) in session.admin.elect_leaders(kind, partitions).await? {
        let tp = format!("{}-{}", tp.topic, tp.partition);
        match result {
            Ok(()) => elected.push(tp),
            Err(error) if error.code() == Some(ErrorCode::ElectionNotNeeded) => {
                not_needed.push(tp);
            }
            Err(error) => session.failed(tp, &error),
        }
    }
    if session.is_json() {
        session.print_json(&json!({"elected": elected, "notNeeded": not_needed}));
        return Ok(());
    }
    if !elected.is_empty() {
        let all = elected.join(", ");
        session.print(&format!(
            "Successfully completed leader election ({name}) for partitions {all}\n"
        ));
    }
    if !not_needed.is_empty() {
        let all = not_needed.join(", ");
        session.print(&format!(
            "Valid replica already elected for partitions {all}\n"
        ));
    }
    Ok(())
}
