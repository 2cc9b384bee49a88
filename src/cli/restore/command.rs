//! `milena storage restore`: shows what an object store holds, and with `--execute` creates a
//! cluster from it.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Args;

use crate::restore::{Bucket, Contents, Controller, RestoreError, TopicContents};
use crate::sources::SourceArguments;
use crate::table::{NOTHING, Table, bytes};
use milena_actors::runtime::clock::Clock;
use milena_config::ServerConfig;
use milena_server::broker::Environment;
use milena_server::broker::bootstrap_users::BootstrapUser;
use milena_settings::key;
use milena_tier::{Manifest, Snapshot};
use milena_wire::model::{BrokerId, TRANSACTION_STATE, Timestamp, shown};

/// The arguments of `milena storage restore`.
#[derive(Debug, Args)]
pub(crate) struct RestoreArguments {
    #[command(flatten)]
    sources: SourceArguments,
    /// Create the cluster in the empty log directories, and take over the object store
    #[arg(long)]
    execute: bool,
    /// Add a SCRAM user to the restored cluster, as SCRAM-SHA-256=[name=alice,password=SECRET]
    /// (repeatable)
    #[arg(short = 'S', long, value_name = "USER")]
    add_scram: Vec<String>,
    /// On a node that is only a broker: an empty directory that receives the metadata for the first
    /// controller
    #[arg(long, value_name = "DIR")]
    controller_dir: Option<PathBuf>,
    /// The node id of that controller [default: the lowest in controller.quorum.voters]
    #[arg(long, value_name = "ID", requires = "controller_dir", value_parser = clap::value_parser!(i32).range(0..))]
    controller_id: Option<i32>,
}

/// Runs `milena storage restore`.
pub(crate) fn run(arguments: &RestoreArguments) -> ExitCode {
    let config = match arguments.sources.read() {
        Ok(config) => config,
        Err(message) => return crate::fail(&message),
    };
    let users = match crate::format::users(&arguments.add_scram, &Environment::system()) {
        Ok(users) => users,
        Err(message) => return crate::fail(&message),
    };
    match actix_rt::System::new().block_on(restore(config, users, arguments)) {
        Ok(text) => crate::print(&text),
        Err(error) => crate::fail(&error.to_string()),
    }
}

async fn restore(
    config: ServerConfig,
    users: Vec<BootstrapUser>,
    arguments: &RestoreArguments,
) -> Result<String, RestoreError> {
    let node = config.node.id;
    let bucket = Bucket::open(config)?.with_users(users);
    let contents = Contents::read(&bucket.tier).await?;
    for error in &contents.damaged_backups {
        crate::warn(&format!("{error}; using an older backup, if there is one"));
    }
    let now = Clock::system().wall();
    crate::print_part(&describe(&bucket.tier.location(), &contents, now));
    if !arguments.execute {
        return Ok("dry run: stop all nodes of the old cluster, then add --execute\n".to_owned());
    }
    let controller_id = arguments.controller_id.map(BrokerId);
    let bucket = bucket.with_controller(arguments.controller_dir.as_deref(), controller_id)?;
    let seconds = bucket.quiet_period(&contents).as_secs();
    if seconds > 0 {
        crate::print_part(&format!(
            "waiting {seconds} s to confirm that the old cluster has stopped\n"
        ));
    }
    bucket.restore(&contents).await?;
    Ok(next_steps(&bucket, &contents, node))
}

fn next_steps(bucket: &Bucket, contents: &Contents, node: BrokerId) -> String {
    let mut steps = Vec::new();
    if let Some(Controller { id, directory, .. }) = &bucket.controller {
        steps.push(format!(
            "Copy the content of {} into the empty metadata directory of controller {id}, and start that controller.",
            directory.display()
        ));
    }
    steps.push("Start this node with the same configuration.".to_owned());
    steps.push("Start any other nodes with empty directories.".to_owned());
    if bucket.has_dynamic_quorum() {
        steps.push(
            "Give each other controller a vote, unless it joins by itself: milena quorum add-controller --controller-id ID".to_owned(),
        );
    }
    match contents.backup.replication_factors.values().max() {
        None => steps.push(
            "The backup has no replication factors. In a cluster, run: milena replicate --replication-factor 3 --all-topics --execute".to_owned(),
        ),
        Some(factor @ 2..) => steps.push(format!(
            "With {factor} brokers running, the topics regain their replication factors. Wait for that with: milena cluster health --wait 3600 --ignore decision-needed"
        )),
        Some(_) => {}
    }
    steps.push("Deletion is on hold. Lift the hold, which first lists any pending decisions: milena cluster hold --lift".to_owned());
    let mut text = format!(
        "restored as cluster {}, with one replica of each partition on node {node}. Next:\n",
        bucket.cluster_id
    );
    for (number, step) in (1..).zip(steps) {
        let _ = writeln!(text, "  {number}. {step}");
    }
    text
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
        ("SNAPSHOT", 0),
    ]);
    for topic in &contents.topics {
        if topic.topic.is_tiered || !topic.snapshots.is_empty() {
            add_rows(&mut table, topic, now);
        }
    }
    if !table.is_empty() {
        let _ = write!(text, "\n{}\n", table.text(None));
    }
    text + &omissions(contents)
}

/// Lists what the restored cluster will lack.
fn omissions(contents: &Contents) -> String {
    let backup = &contents.backup;
    let mut notes = String::new();
    for TopicContents {
        topic, snapshots, ..
    } in &contents.topics
    {
        let name = shown(&topic.name);
        if !snapshots.is_empty() {
            let partitions = (0..).zip(&topic.partitions);
            for (index, _) in partitions.filter(|(index, _)| !snapshots.contains_key(index)) {
                let _ = writeln!(
                    notes,
                    "restored without records: {name}-{index} (compacted, without a snapshot)"
                );
            }
        }
        if topic.is_tiered || !snapshots.is_empty() {
            continue;
        }
        let policy = topic.configs.get(&*key!("cleanup.policy"));
        let reason = if topic.is_compacted || policy.is_some_and(|it| it.contains("compact")) {
            "compacted, without a snapshot"
        } else {
            "not tiered"
        };
        let _ = writeln!(notes, "restored without records: {name} ({reason})");
    }
    for id in &contents.unknown_topics {
        let _ = writeln!(
            notes,
            "not restored: the objects of topic id {id}, which is not a tiered or compacted topic in the backup"
        );
    }
    if backup.scram_credentials > 0 {
        let count = backup.scram_credentials;
        let _ = writeln!(
            notes,
            "not restored: {count} SCRAM credentials; create those of the brokers and of an administrator with --add-scram"
        );
    }
    for name in backup.mirrors.keys() {
        let _ = writeln!(
            notes,
            "not restored: the credentials of the mirror {name}, which is paused; continue it with --alter, --start and --resume, or end it with --stop"
        );
    }
    if backup.delegation_tokens > 0 {
        let count = backup.delegation_tokens;
        let _ = writeln!(notes, "not restored: {count} delegation tokens");
    }
    for setting in &backup.omitted_settings {
        let _ = writeln!(
            notes,
            "not restored: the dynamic setting {}",
            shown(setting)
        );
    }
    if backup.replication_factors.contains_key(TRANSACTION_STATE) {
        notes.push_str("not restored: transactional ids; restart their producers\n");
    }
    notes
}

fn add_rows(table: &mut Table, topic: &TopicContents, now: Timestamp) {
    for index in 0..topic.partition_count() {
        let manifest = topic.manifests.get(&index);
        let snapshot = topic.snapshots.get(&index);
        let size = manifest.map(Manifest::size_bytes);
        let offsets = topic.offsets(index);
        let newest = manifest.and_then(Manifest::last_segment);
        table.row([
            topic.topic.name.clone(),
            index.to_string(),
            offsets.start.to_string(),
            offsets.end.to_string(),
            bytes(size.or(snapshot.map(Snapshot::size_bytes)).unwrap_or(0)),
            newest.map_or_else(|| NOTHING.to_owned(), |it| age(it.retention_timestamp, now)),
            snapshot.map_or_else(|| NOTHING.to_owned(), |it| age(it.time, now)),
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
