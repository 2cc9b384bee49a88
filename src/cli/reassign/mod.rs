//! `milena reassign`: what `kafka-reassign-partitions` does.
//!
//! [`plan`] reads and makes the files, [`throttles`] says how fast replicas may move.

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
use milena_wire::model::{BrokerId, ErrorCode, TopicPartition};

/// How often it is looked whether a replica is there that is to lie in a certain directory.
const LOOK_AGAIN: Duration = Duration::from_millis(100);

/// What is to be done with which replicas. Without an action those that move are listed.
#[derive(Debug, Args)]
pub(super) struct ReassignArguments {
    /// List the partitions whose replicas move
    #[arg(long, group = "action")]
    list: bool,
    /// Have replicas move as a file says
    #[arg(long, group = "action")]
    execute: bool,
    /// Tell how far the moves of a file are
    #[arg(long, group = "action")]
    verify: bool,
    /// Stop the moves of a file
    #[arg(long, group = "action")]
    cancel: bool,
    /// Print a file that spreads topics over brokers
    #[arg(long, group = "action", requires_all = ["topics_to_move_json_file", "broker_list"])]
    generate: bool,
    /// {"version":1,"partitions":[{"topic":"letters","partition":0,"replicas":[1,2]}]}
    #[arg(long, value_name = "FILE")]
    reassignment_json_file: Option<PathBuf>,
    /// {"version":1,"topics":[{"topic":"letters"}]}
    #[arg(long, value_name = "FILE")]
    topics_to_move_json_file: Option<PathBuf>,
    /// The brokers that are to have them, with commas in between
    #[arg(long, value_name = "IDS", value_delimiter = ',')]
    broker_list: Vec<i32>,
    /// Begin although others move
    #[arg(long)]
    additional: bool,
    /// Refuse to change how many replicas partitions have
    #[arg(long)]
    disallow_replication_factor_change: bool,
    /// How long replicas may take until they are in the directories that a file names, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 10_000)]
    timeout: u64,
    /// Spread replicas over brokers, whatever racks they are in
    #[arg(long)]
    disable_rack_aware: bool,
    /// The most bytes a second that replicas may take and give on each broker while they move; with
    /// --additional, also those that move already
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true, default_value_t = -1, hide_default_value = true)]
    throttle: i64,
    /// The most bytes a second that replicas may write that move between directories of a broker
    #[arg(long, value_name = "BYTES", allow_hyphen_values = true, default_value_t = -1, hide_default_value = true)]
    replica_alter_log_dirs_throttle: i64,
    /// Leave throttles as they are when nothing moves any more
    #[arg(long)]
    preserve_throttles: bool,
    #[command(flatten)]
    session: SessionArguments,
}

/// Runs the command.
pub(super) fn run(arguments: &ReassignArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        if arguments.generate {
            return generate(session, arguments).await;
        }
        if !arguments.execute && !arguments.verify && !arguments.cancel {
            return list(session).await;
        }
        let path = arguments.reassignment_json_file.as_ref();
        let plan = Plan::read(path.ok_or("which ones? Add --reassignment-json-file FILE")?)?;
        if arguments.execute {
            execute(session, arguments, plan).await
        } else if arguments.cancel {
            cancel(session, arguments, plan).await
        } else {
            verify(session, arguments, plan).await
        }
    })
}

fn name(at: &TopicPartition) -> String {
    format!("{}-{}", at.topic, at.partition)
}

fn ids(brokers: &[BrokerId]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    ids.join(",")
}

async fn list(session: &Session) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    if session.is_json() {
        let replicas = moving.into_iter().map(|(at, moving)| (at, moving.replicas));
        session.print_json(&to_json(&replicas.collect(), &Directories::new()));
        return Ok(());
    }
    if moving.is_empty() {
        session.print("No partition reassignments found.\n");
        return Ok(());
    }
    let lines = moving.iter().map(|(at, moving)| {
        let more = |what, brokers: &[BrokerId]| match brokers.is_empty() {
            true => String::new(),
            false => format!("  {what}: {}.", ids(brokers)),
        };
        let (adding, removing) = (&moving.adding_replicas, &moving.removing_replicas);
        let (adding, removing) = (more("adding", adding), more("removing", removing));
        format!(
            "{}: replicas: {}.{adding}{removing}\n",
            name(at),
            ids(&moving.replicas)
        )
    });
    let lines: String = lines.collect();
    session.print(&format!("Current partition reassignments:\n{lines}"));
    Ok(())
}

/// The partitions of topics as they are.
async fn described(
    session: &Session,
    topics: impl IntoIterator<Item = String>,
) -> Result<BTreeMap<String, Vec<TopicPartitionInfo>>, Failure> {
    let topics: BTreeSet<String> = topics.into_iter().collect();
    let described = session.admin.describe_topics(topics.into_iter().collect());
    let mut found = BTreeMap::new();
    for (name, topic) in described.await? {
        let topic = topic.map_err(|error| format!("topic {name}: {error}"))?;
        found.insert(name, topic.partitions);
    }
    Ok(found)
}

fn replicas(topics: &BTreeMap<String, Vec<TopicPartitionInfo>>) -> Replicas {
    let partitions = topics.iter().flat_map(|(topic, partitions)| {
        let at = |info: &TopicPartitionInfo| TopicPartition::new(topic.as_str(), info.partition);
        partitions
            .iter()
            .map(move |info| (at(info), info.replicas.clone()))
    });
    partitions.collect()
}

/// The file that brings replicas back to where they are now; into any directory of a broker that does not tell.
async fn way_back(session: &Session, current: &Replicas) -> Value {
    let mut directories = Directories::new();
    let told = session.admin.describe_log_dirs(None).await;
    for (broker, found) in told.into_iter().flatten() {
        for directory in found.into_iter().flatten() {
            let replicas = directory.replicas.into_iter();
            let replicas = replicas.filter(|(_, replica)| !replica.is_future);
            directories.extend(replicas.map(|(at, _)| ((broker, at), directory.path.clone())));
        }
    }
    to_json(current, &directories)
}

async fn generate(session: &Session, arguments: &ReassignArguments) -> Done {
    let path = arguments.topics_to_move_json_file.as_ref();
    let path = path.ok_or("which topics? Add --topics-to-move-json-file FILE")?;
    let file = read_json(path)?;
    let topics = file.get("topics").and_then(Value::as_array);
    let topics = topics.into_iter().flatten();
    let topics = topics.filter_map(|topic| Some(topic.get("topic")?.as_str()?.to_owned()));
    let topics = described(session, topics).await?;
    if topics.is_empty() {
        return Err(format!("{} names no `topics`", path.display()).into());
    }
    let nodes = session.admin.describe_cluster(false).await?.nodes;
    let rack = |id: &i32| {
        let node = nodes.iter().find(|node| node.id == BrokerId(*id));
        node.and_then(|node| node.rack.clone())
    };
    let brokers = arguments.broker_list.iter();
    let brokers: Vec<_> = brokers
        .map(|id| {
            (
                BrokerId(*id),
                rack(id).filter(|_| !arguments.disable_rack_aware),
            )
        })
        .collect();
    let proposed = spread(&topics, &brokers)?;
    for (id, _) in brokers
        .iter()
        .filter(|(id, _)| nodes.iter().all(|node| node.id != *id))
    {
        session.note(&format!("warning: no broker {id} runs in this cluster"));
    }
    let current = way_back(session, &replicas(&topics)).await;
    let proposed = to_json(&proposed, &Directories::new());
    let lines = format!(
        "Current partition replica assignment\n{current}\n\nProposed partition reassignment configuration\n{proposed}"
    );
    session.tell(&lines, &json!({ "current": current, "proposed": proposed }));
    Ok(())
}

async fn execute(session: &Session, arguments: &ReassignArguments, plan: Plan) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    if !moving.is_empty() && !arguments.additional {
        return Err("other partitions move already: wait for them, or add --additional".into());
    }
    let topics = plan.replicas.keys().map(|at| at.topic.to_string());
    let mut current = replicas(&described(session, topics).await?);
    current.retain(|at, _| plan.replicas.contains_key(at));
    session.print(&format!(
        "Current partition replica assignment\n\n{}\n\nSave this to use as the --reassignment-json-file option during rollback\n",
        way_back(session, &current).await
    ));
    let moves = plan.replicas.iter();
    let moves: BTreeMap<_, _> = moves
        .map(|(at, ids)| (at.clone(), Some(ids.clone())))
        .collect();
    throttle(session, arguments, &current, &plan).await?;
    let may_change = !arguments.disallow_replication_factor_change;
    let mut started = Vec::new();
    let told = session
        .admin
        .alter_partition_reassignments(moves, may_change);
    for (at, result) in told.await? {
        match result {
            Ok(()) => started.push(name(&at)),
            Err(error) => session.failed(name(&at), &error),
        }
    }
    if !started.is_empty() {
        let (all, plural) = (started.join(","), if started.len() > 1 { "s" } else { "" });
        session.print(&format!(
            "Successfully started partition reassignment{plural} for {all}\n"
        ));
    }
    choose_directories(session, plan, Duration::from_millis(arguments.timeout)).await
}

/// Sets the throttles that were asked for.
async fn throttle(
    session: &Session,
    arguments: &ReassignArguments,
    current: &Replicas,
    plan: &Plan,
) -> Done {
    let (rate, directories) = (
        arguments.throttle,
        arguments.replica_alter_log_dirs_throttle,
    );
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
        throttles::between_directories(session, brokers.collect(), directories).await?;
    }
    Ok(())
}

/// Has replicas go to the directories that were named, as soon as they are there.
async fn choose_directories(session: &Session, plan: Plan, timeout: Duration) -> Done {
    let mut open = plan.directories;
    let mut rounds = timeout.as_millis() / LOOK_AGAIN.as_millis();
    while !open.is_empty() {
        for (replica, result) in session.admin.alter_replica_log_dirs(open.clone()).await? {
            let (broker, at) = &replica;
            let title = format!("{}-{broker}", name(at));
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
            tokio::time::sleep(LOOK_AGAIN).await;
        }
    }
    Ok(())
}

async fn cancel(session: &Session, arguments: &ReassignArguments, plan: Plan) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    let moves = plan.replicas.keys().filter(|at| moving.contains_key(at));
    let moves: BTreeMap<_, _> = moves.map(|at| (at.clone(), None)).collect();
    if moves.is_empty() {
        session.print("None of the specified partition reassignments are active.\n");
        return Ok(());
    }
    let told = session.admin.alter_partition_reassignments(moves, true);
    let mut cancelled = Vec::new();
    for (at, result) in told.await? {
        match result {
            Ok(()) => cancelled.push(name(&at)),
            Err(error) => session.failed(name(&at), &error),
        }
    }
    let all = cancelled.join(",");
    session.print(&format!(
        "Successfully cancelled partition reassignments for: {all}\n"
    ));
    match arguments.preserve_throttles {
        true => Ok(()),
        false => throttles::clear(session, &plan.replicas).await,
    }
}

async fn verify(session: &Session, arguments: &ReassignArguments, plan: Plan) -> Done {
    let moving = session.admin.list_partition_reassignments(None).await?;
    let topics = plan.replicas.keys().map(|at| at.topic.to_string());
    let current = replicas(&described(session, topics).await?);
    session.print("Status of partition reassignment:\n");
    for (at, wanted) in &plan.replicas {
        session.print(&progress(at, wanted, moving.get(at), current.get(at)));
    }
    let is_moving = verify_directories(session, &plan).await?;
    if is_moving || !moving.is_empty() || arguments.preserve_throttles {
        return Ok(());
    }
    throttles::clear(session, &plan.replicas).await
}

/// Tells whether replicas are in the directories that were named; answers whether some are on their way.
async fn verify_directories(session: &Session, plan: &Plan) -> Result<bool, Failure> {
    if plan.directories.is_empty() {
        return Ok(false);
    }
    let brokers: BTreeSet<BrokerId> = plan.directories.keys().map(|(broker, _)| *broker).collect();
    let brokers = Some(brokers.into_iter().collect());
    let found = session.admin.describe_log_dirs(brokers).await?;
    let mut is_moving = false;
    for ((broker, at), path) in &plan.directories {
        let directories = found.get(broker).and_then(|found| found.as_ref().ok());
        let directories = directories.map_or(&[][..], Vec::as_slice);
        session.print(&place(*broker, at, path, directories));
        let mut replicas = directories.iter().filter_map(|one| one.replicas.get(at));
        is_moving |= replicas.any(|replica| replica.is_future);
    }
    Ok(is_moving)
}

fn progress(
    at: &TopicPartition,
    wanted: &[BrokerId],
    moving: Option<&PartitionReassignment>,
    current: Option<&Vec<BrokerId>>,
) -> String {
    let name = name(at);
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

fn place(
    broker: BrokerId,
    at: &TopicPartition,
    path: &str,
    directories: &[LogDirDescription],
) -> String {
    let name = name(at);
    let found = |is_future: bool| {
        let mut directories = directories.iter();
        let found = directories.find(|one| {
            let replica = one.replicas.get(at);
            replica.is_some_and(|replica| replica.is_future == is_future)
        });
        found.map(|one| one.path.as_str())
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
