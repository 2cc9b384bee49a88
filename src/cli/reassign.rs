//! `milena reassign`, the equivalent of `kafka-reassign-partitions.sh`.
//!
//! [`plan`] reads and generates reassignment files, and [`throttles`] sets and clears replication
//! throttles.

mod plan;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};

use self::plan::{Directories, Plan, Replicas, spread, to_json};
use super::session::{self, Done, Failure, Session, SessionArguments, read_json};
use milena_client::{LogDirDescription, PartitionReassignment, TopicPartitionInfo};
use milena_wire::CollectTree as _;
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};

/// The retry interval for a log directory move whose replica does not exist yet.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The arguments of `milena reassign`.
#[derive(Debug, Args)]
pub(super) struct ReassignArguments {
    /// List the reassignments in progress (default)
    #[arg(long, group = "action")]
    list: bool,
    /// Start the reassignments in --reassignment-json-file
    #[arg(long, group = "action")]
    execute: bool,
    /// Show the progress of the reassignments in the file, and clear the throttles once all are
    /// complete
    #[arg(long, group = "action")]
    verify: bool,
    /// Cancel the reassignments in the file
    #[arg(long, group = "action")]
    cancel: bool,
    /// Propose a reassignment that spreads topics over the brokers in --broker-list
    #[arg(long, group = "action", requires_all = ["topics_to_move_json_file", "broker_list"])]
    generate: bool,
    /// Reassignment file:
    /// {"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,2]}]}
    #[arg(long, value_name = "FILE")]
    reassignment_json_file: Option<PathBuf>,
    /// With --generate, a file with the topics to move: {"version":1,"topics":[{"topic":"orders"}]}
    #[arg(long, value_name = "FILE")]
    topics_to_move_json_file: Option<PathBuf>,
    /// With --generate, the comma-separated IDs of the target brokers
    #[arg(long, value_name = "IDS", value_delimiter = ',', value_parser = crate::typed_values::list_entry::<i32>)]
    broker_list: Vec<i32>,
    /// Start even if other reassignments are in progress
    #[arg(long)]
    additional: bool,
    /// Reject reassignments that change a partition's replication factor
    #[arg(long)]
    disallow_replication_factor_change: bool,
    /// Maximum wait, in milliseconds, for log directory moves to start
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = crate::typed_values::milliseconds::<u64>)]
    timeout: u64,
    /// Ignore broker racks when generating a reassignment
    #[arg(long)]
    disable_rack_aware: bool,
    /// Limit the replication traffic of the moving replicas, in bytes per second per broker. With
    /// --additional, also applies to reassignments in progress
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true, default_value_t = -1, hide_default_value = true)]
    throttle: i64,
    /// Limit moves between the log directories of a broker, in bytes per second
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true, default_value_t = -1, hide_default_value = true)]
    replica_alter_log_dirs_throttle: i64,
    /// Do not clear the throttles after --verify or --cancel
    #[arg(long)]
    preserve_throttles: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs `milena reassign`.
pub(super) fn run(arguments: &ReassignArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        if arguments.generate {
            return generate(session, arguments).await;
        }
        if !arguments.execute && !arguments.verify && !arguments.cancel {
            return list(session).await;
        }
        let path = arguments.reassignment_json_file.as_ref();
        let plan = Plan::read(
            path.ok_or("no reassignment specified; add --reassignment-json-file FILE")?,
        )?;
        if arguments.execute {
            execute(session, arguments, plan).await
        } else if arguments.cancel {
            cancel(session, arguments, plan).await
        } else {
            verify(session, arguments, plan).await
        }
    })
}

fn name(tp: &TopicPartition) -> String {
    format!("{}-{}", tp.topic, tp.partition)
}

fn ids(brokers: &[BrokerId]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    ids.join(",")
}

async fn list(session: &Session) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    if session.is_json() {
        let replicas = moving.into_iter().map(|(tp, moving)| (tp, moving.replicas));
        session.print_json(&to_json(&replicas.collect_tree(), &Directories::new()));
        return Ok(());
    }
    if moving.is_empty() {
        session.print("No partition reassignments found.\n");
        return Ok(());
    }
    let lines: String = moving
        .iter()
        .map(|(tp, moving)| {
            let more = |label, brokers: &[BrokerId]| {
                if brokers.is_empty() {
                    String::new()
                } else {
                    format!("  {label}: {}.", ids(brokers))
                }
            };
            let adding = more("adding", &moving.adding_replicas);
            let removing = more("removing", &moving.removing_replicas);
            format!(
                "{}: replicas: {}.{adding}{removing}\n",
                name(tp),
                ids(&moving.replicas)
            )
        })
        .collect();
    session.print(&format!("Current partition reassignments:\n{lines}"));
    Ok(())
}

/// Returns the current partitions of `topics`.
async fn described(
    session: &Session,
    topics: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, Vec<TopicPartitionInfo>>, Failure> {
    let topics: BTreeSet<String> = topics.into_iter().collect_tree();
    let described = session.admin.describe_topics(topics.into_iter().collect());
    let mut found = BTreeMap::new();
    for (name, topic) in described.await? {
        let topic = topic.map_err(|error| format!("topic {name}: {error}"))?;
        found.insert(name, topic.partitions);
    }
    Ok(found)
}

fn replicas(topics: &BTreeMap<String, Vec<TopicPartitionInfo>>) -> Replicas {
    topics
        .iter()
        .flat_map(|(topic, partitions)| {
            let tp =
                |info: &TopicPartitionInfo| TopicPartition::new(topic.as_str(), info.partition);
            partitions
                .iter()
                .map(move |info| (tp(info), info.replicas.clone()))
        })
        .collect_tree()
}

/// Returns the rollback file for the current assignment. Log directories that a broker does not
/// report become `any`.
async fn rollback_plan(session: &Session, current: &Replicas) -> Value {
    let mut directories = Directories::new();
    let results = session.admin.describe_log_dirs(None).await;
    for (broker, found) in results.into_iter().flatten() {
        for directory in found.into_iter().flatten() {
            let replicas = directory
                .replicas
                .into_iter()
                .filter(|(_, replica)| !replica.is_future);
            directories.extend(replicas.map(|(tp, _)| ((broker, tp), directory.path.clone())));
        }
    }
    to_json(current, &directories)
}

async fn generate(session: &Session, arguments: &ReassignArguments) -> Done {
    let path = arguments.topics_to_move_json_file.as_ref();
    let path = path.ok_or("no topics specified; add --topics-to-move-json-file FILE")?;
    let file = read_json(path)?;
    let topics = file.get("topics").and_then(Value::as_array);
    let topics = topics
        .into_iter()
        .flatten()
        .filter_map(|topic| Some(topic.get("topic")?.as_str()?.to_owned()));
    let topics = described(session, topics).await?;
    if topics.is_empty() {
        return Err(format!("{} lists no `topics`", path.display()).into());
    }
    let nodes = session.admin.describe_cluster(false).await?.nodes;
    let rack = |id: &i32| {
        let node = nodes.iter().find(|node| node.id == BrokerId(*id));
        node.and_then(|node| node.rack.clone())
    };
    let brokers: Vec<_> = arguments
        .broker_list
        .iter()
        .map(|id| {
            (
                BrokerId(*id),
                rack(id).filter(|_| !arguments.disable_rack_aware),
            )
        })
        .collect();
    let proposed = spread(&replicas(&topics), &brokers)?;
    for (id, _) in brokers
        .iter()
        .filter(|(id, _)| nodes.iter().all(|node| node.id != *id))
    {
        session.note(&format!(
            "warning: broker {id} is not a live broker of this cluster"
        ));
    }
    let current = rollback_plan(session, &replicas(&topics)).await;
    let proposed = to_json(&proposed, &Directories::new());
    let lines = format!(
        "Current partition replica assignment\n{current}\n\nProposed partition reassignment configuration\n{proposed}"
    );
    session.print_result(&lines, &json!({ "current": current, "proposed": proposed }));
    Ok(())
}

async fn execute(session: &Session, arguments: &ReassignArguments, plan: Plan) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    if !moving.is_empty() && !arguments.additional {
        return Err(
            "other reassignments are in progress; wait for them, or add --additional".into(),
        );
    }
    let topics = plan.replicas.keys().map(|tp| tp.topic.to_string());
    let mut current = replicas(&described(session, topics).await?);
    current.retain(|tp, _| plan.replicas.contains_key(tp));
    session.print(&format!(
        "Current partition replica assignment\n\n{}\n\nSave this to use as the --reassignment-json-file option during rollback\n",
        rollback_plan(session, &current).await
    ));
    let moves: BTreeMap<_, _> = plan
        .replicas
        .iter()
        .map(|(tp, ids)| (tp.clone(), Some(ids.clone())))
        .collect_tree();
    throttle(session, arguments, &current, &plan).await?;
    let may_change = !arguments.disallow_replication_factor_change;
    let mut started = Vec::new();
    for (tp, result) in session
        .admin
        .alter_partition_reassignments(moves, may_change)
        .await?
    {
        match result {
            Ok(()) => started.push(name(&tp)),
            Err(error) => session.failed(name(&tp), &error),
        }
    }
    if !started.is_empty() {
        let all = started.join(",");
        let plural = if started.len() > 1 { "s" } else { "" };
        session.print(&format!(
            "Successfully started partition reassignment{plural} for {all}\n"
        ));
    }
    choose_directories(session, plan, Duration::from_millis(arguments.timeout)).await
}

/// Sets the requested throttles.
async fn throttle(
    session: &Session,
    arguments: &ReassignArguments,
    current: &Replicas,
    plan: &Plan,
) -> Done {
    let rate = arguments.throttle;
    let directories = arguments.replica_alter_log_dirs_throttle;
    if rate < 0 && directories < 0 {
        return Ok(());
    }
    session.print(
        "Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed.\n",
    );
    if rate >= 0 {
        throttles::between_brokers(session, current, &plan.replicas, rate).await?;
    }
    if directories >= 0 {
        let brokers = plan.directories.keys().map(|(broker, _)| *broker);
        throttles::between_directories(session, brokers.collect_tree(), directories).await?;
    }
    Ok(())
}

/// Moves replicas to the plan's log directories, retrying until each replica exists on its broker.
async fn choose_directories(session: &Session, plan: Plan, timeout: Duration) -> Done {
    let mut open = plan.directories;
    let mut rounds = timeout.as_millis() / RETRY_INTERVAL.as_millis();
    while !open.is_empty() {
        for (replica, result) in session.admin.alter_replica_log_dirs(open.clone()).await? {
            let (broker, tp) = &replica;
            let title = format!("{}-{broker}", name(tp));
            match result {
                Ok(()) => session.print(&format!(
                    "Successfully started moving log directory to {} for replica {title}\n",
                    open.get(&replica).map_or("", String::as_str)
                )),
                Err(error)
                    if error.code() == Some(ErrorCode::ReplicaNotAvailable) && rounds > 0 =>
                {
                    continue;
                }
                Err(error) => session.failed(title, &error),
            }
            open.remove(&replica);
        }
        rounds = rounds.saturating_sub(1);
        if !open.is_empty() {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
    Ok(())
}

async fn cancel(session: &Session, arguments: &ReassignArguments, plan: Plan) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    let moves: BTreeMap<_, _> = plan
        .replicas
        .keys()
        .filter(|tp| moving.contains_key(tp))
        .map(|tp| (tp.clone(), None))
        .collect_tree();
    if moves.is_empty() {
        session.print("None of the specified partition reassignments are active.\n");
        return Ok(());
    }
    let results = session.admin.alter_partition_reassignments(moves, true);
    let mut cancelled = Vec::new();
    for (tp, result) in results.await? {
        match result {
            Ok(()) => cancelled.push(name(&tp)),
            Err(error) => session.failed(name(&tp), &error),
        }
    }
    let all = cancelled.join(",");
    session.print(&format!(
        "Successfully cancelled partition reassignments for: {all}\n"
    ));
    if arguments.preserve_throttles {
        Ok(())
    } else {
        throttles::clear(session, &plan.replicas).await
    }
}

async fn verify(session: &Session, arguments: &ReassignArguments, plan: Plan) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    let topics = plan.replicas.keys().map(|tp| tp.topic.to_string());
    let current = replicas(&described(session, topics).await?);
    session.print("Status of partition reassignment:\n");
    for (tp, wanted) in &plan.replicas {
        session.print(&progress(tp, wanted, moving.get(tp), current.get(tp)));
    }
    let is_moving = verify_directories(session, &plan).await?;
    if is_moving || !moving.is_empty() || arguments.preserve_throttles {
        return Ok(());
    }
    throttles::clear(session, &plan.replicas).await
}

/// Prints the status of each log directory move, and returns whether any is still in progress.
async fn verify_directories(session: &Session, plan: &Plan) -> Result<bool, Failure> {
    if plan.directories.is_empty() {
        return Ok(false);
    }
    let brokers: BTreeSet<BrokerId> = plan
        .directories
        .keys()
        .map(|(broker, _)| *broker)
        .collect_tree();
    let brokers = Some(brokers.into_iter().collect());
    let found = session.admin.describe_log_dirs(brokers).await?;
    let mut is_moving = false;
    for ((broker, tp), path) in &plan.directories {
        let directories = found.get(broker).and_then(|found| found.as_ref().ok());
        let directories = directories.map_or(&[][..], Vec::as_slice);
        session.print(&directory_status(*broker, tp, path, directories));
        let mut replicas = directories.iter().filter_map(|item| item.replicas.get(tp));
        is_moving |= replicas.any(|replica| replica.is_future);
    }
    Ok(is_moving)
}

fn progress(
    tp: &TopicPartition,
    wanted: &[BrokerId],
    moving: Option<&PartitionReassignment>,
    current: Option<&Vec<BrokerId>>,
) -> String {
    let name = name(tp);
    let current = current.map_or(&[][..], Vec::as_slice);
    match (moving.is_some(), current == wanted) {
        (true, _) => format!("Reassignment of partition {name} is still in progress.\n"),
        (false, true) => format!("Reassignment of partition {name} is completed.\n"),
        (false, false) => format!(
            "There is no active reassignment of partition {name}, but replica set is {} rather than {}.\n",
            ids(current),
            ids(wanted)
        ),
    }
}

fn directory_status(
    broker: BrokerId,
    tp: &TopicPartition,
    path: &str,
    directories: &[LogDirDescription],
) -> String {
    let name = name(tp);
    let found = |is_future: bool| {
        let found = directories.iter().find(|item| {
            let replica = item.replicas.get(tp);
            replica.is_some_and(|replica| replica.is_future == is_future)
        });
        found.map(|item| item.path.as_str())
    };
    match (found(false), found(true)) {
        (_, Some(future)) if future == path => {
            format!("Reassignment of replica {name}-{broker} is still in progress.\n")
        }
        (_, Some(future)) => format!(
            "Partition {name} on broker {broker} is being moved to log dir {future} instead of {path}.\n"
        ),
        (Some(current), None) if current == path => {
            format!("Reassignment of replica {name}-{broker} completed successfully.\n")
        }
        (Some(current), None) => format!(
            "Partition {name} on broker {broker} is not being moved from log dir {current} to {path}.\n"
        ),
        (None, None) => format!(
            "Partition {name} cannot be found in any live log directory on broker {broker}.\n"
        ),
    }
}
