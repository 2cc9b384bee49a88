//! `milena storage restore`: shows what an object store holds, and with `--execute` creates a
//! cluster from it.

use std::fmt::Write as _;
use std::process::ExitCode;

use clap::Args;

use super::log_dirs::bytes;
use super::sources::SourceArguments;
use super::table::{NOTHING, Table};
use crate::broker::Environment;
use crate::broker::bootstrap_users::BootstrapUser;
use crate::config::ServerConfig;
use crate::restore::{Bucket, Contents, RestoreError, TopicContents};
use milena_actors::runtime::clock::Clock;
use milena_tier::Manifest;
use milena_wire::model::{Timestamp, shown};

/// The arguments of `milena storage restore`.
#[derive(Debug, Args)]
pub(super) struct RestoreArguments {
    #[command(flatten)]
    sources: SourceArguments,
    /// Create the cluster in the empty log directories, and take over the object store
    #[arg(long)]
    execute: bool,
    /// Add a SCRAM user to the restored cluster, as SCRAM-SHA-256=[name=alice,password=SECRET]
    /// (repeatable)
    #[arg(short = 'S', long, value_name = "USER")]
    add_scram: Vec<String>,
}

/// Runs `milena storage restore`.
pub(super) fn run(arguments: &RestoreArguments) -> ExitCode {
    let config = match arguments.sources.read() {
        Ok(config) => config,
        Err(message) => return super::fail(&message),
    };
    let users = match super::format::users(&arguments.add_scram, &Environment::system()) {
        Ok(users) => users,
        Err(message) => return super::fail(&message),
    };
    match actix_rt::System::new().block_on(restore(config, users, arguments.execute)) {
        Ok(text) => super::print(&text),
        Err(error) => super::fail(&error.to_string()),
    }
}

async fn restore(
    config: ServerConfig,
    users: Vec<BootstrapUser>,
    execute: bool,
) -> Result<String, RestoreError> {
    let node = config.node.id;
    let bucket = Bucket::open(config)?.with_users(users);
    let contents = Contents::read(&bucket.tier).await?;
    for error in &contents.damaged_backups {
        super::warn(&format!("{error}; using an older backup, if there is one"));
    }
    let now = Clock::system().wall();
    super::print(&describe(&bucket.tier.location(), &contents, now));
    if !execute {
        return Ok("dry run: stop all nodes of the old cluster, then add --execute\n".to_owned());
    }
    bucket.check_roles()?;
    let seconds = bucket.quiet_period(&contents).as_secs();
    if seconds > 0 {
        super::print(&format!(
            "waiting {seconds} s to confirm that the old cluster has stopped\n"
        ));
    }
    bucket.restore(&contents).await?;
    Ok(format!(
        "restored as cluster {}, with one replica of each partition on node {node}. Start this \
         node with the same configuration, then any other nodes with empty directories.\n",
        bucket.cluster_id
    ))
}

fn describe(location: &str, contents: &Contents, now: Timestamp) -> String {
    let backup = &contents.backup;
    let mut text = format!(
        "{location} has a backup of cluster {} from {}\ntopics: {}, groups: {}, ACLs: {}, quotas: {}\n",
        shown(&backup.cluster_id),
        age(Timestamp(backup.time_ms), now),
        contents.topics.len(),
        contents.groups.len(),
        backup.acls.len(),
        backup.quotas.len(),
    );
    let mut table = Table::new(&[
        ("TOPIC", 0),
        ("PARTITION", 0),
        ("START-OFFSET", 0),
        ("END-OFFSET", 0),
        ("SIZE", 0),
        ("NEWEST-RECORD", 0),
    ]);
    let mut notes = String::new();
    for topic in &contents.topics {
        if topic.topic.is_tiered {
            add_rows(&mut table, topic, now);
            continue;
        }
        let policy = topic.topic.configs.get("cleanup.policy");
        let is_compacted = policy.is_some_and(|policy| policy.contains("compact"));
        let reason = if is_compacted {
            "compacted"
        } else {
            "not tiered"
        };
        let name = shown(&topic.topic.name);
        let _ = writeln!(notes, "restored without records: {name} ({reason})");
    }
    for id in &contents.unknown_topics {
        let _ = writeln!(
            notes,
            "not restored: the objects of topic id {id}, which is not a tiered topic in the backup"
        );
    }
    if backup.scram_credentials > 0 {
        let count = backup.scram_credentials;
        let _ = writeln!(
            notes,
            "not restored: {count} SCRAM credentials; create those of the brokers and of an administrator with --add-scram"
        );
    }
    if !table.is_empty() {
        let _ = write!(text, "\n{}\n", table.text(None));
    }
    text + &notes
}

fn add_rows(table: &mut Table, topic: &TopicContents, now: Timestamp) {
    for index in 0..topic.partition_count() {
        let manifest = topic.manifests.get(&index);
        let offsets = topic.offsets(index);
        let newest = manifest.and_then(Manifest::last_segment);
        table.row([
            topic.topic.name.clone(),
            index.to_string(),
            offsets.start.to_string(),
            offsets.end.to_string(),
            bytes(manifest.map_or(0, Manifest::size_bytes)),
            newest.map_or_else(|| NOTHING.to_owned(), |it| age(it.retention_timestamp, now)),
        ]);
    }
}

fn age(then: Timestamp, now: Timestamp) -> String {
    match now.0.saturating_sub(then.0).max(0) / 1000 {
        seconds @ ..120 => format!("{seconds} s ago"),
        seconds @ ..7200 => format!("{} min ago", seconds / 60),
        seconds @ ..172_800 => format!("{} h ago", seconds / 3600),
        seconds => format!("{} days ago", seconds / 86_400),
    }
}
