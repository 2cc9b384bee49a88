//! Runs the tasks of each mirror in the metadata, and executes the operations of clients.
//!
//! Invariants: a mirror's tasks always use its current properties. Every operation ends within
//! `OPERATION_TIMEOUT`.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::board::Board;
use crate::coordinator::Coordinator;
use crate::node::{Node, Task, changed};
use crate::settings::{Settings, check_for_broker, check_level};
use crate::{Call, CollectReports, MirrorError, Parts, Source};
use crate::{check, coordinator, inventory, leader, status};
use milena_metadata::controller::MirrorChange;
use milena_metadata::mirrors::{Mirror, require_mirrors};
use milena_metadata::{Image, Refusal};
use milena_net::LocalBoxFuture;
use milena_wire::model::mirror::{MirrorResponse, MirrorStatus, Operation, Properties};
use milena_wire::model::shown;

/// Below the default request timeout of clients.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(28);
const OPERATIONS_MAX: usize = 16;
const SAMPLE_INTERVAL: Duration = Duration::from_secs(1);

/// The tasks of one mirror.
struct Running {
    properties: Properties,
    source: Option<Rc<Source>>,
    board: Arc<Board>,
    leader: Task,
    coordinator: Option<Task>,
}

/// Runs until it is dropped, on a thread with a `LocalSet`.
pub fn run(
    parts: Parts,
    calls: mpsc::Receiver<Call>,
    reports: CollectReports,
) -> LocalBoxFuture<'static, ()> {
    Box::pin(async move {
        match Node::new(parts, reports) {
            Ok(node) => serve(Rc::new(node), calls).await,
            Err(error) => log::error!("mirrors cannot run: {error}"),
        }
    })
}

async fn serve(node: Rc<Node>, mut calls: mpsc::Receiver<Call>) {
    let parts = &node.parts;
    let mut images = parts.images.clone();
    let mut mirrors = BTreeMap::new();
    let mut operations = JoinSet::new();
    let mut samples = interval(SAMPLE_INTERVAL);
    samples.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let link = Arc::downgrade(&parts.link);
    let newest = parts.images.clone();
    let broker = parts.broker;
    parts.problems.add_check("mirrors", move || {
        let image = Arc::clone(&newest.borrow());
        let problems = link
            .upgrade()
            .map(|it| status::problems(&image, (broker, it.report())));
        problems.unwrap_or_default()
    });
    loop {
        let image = Arc::clone(&images.borrow_and_update());
        reconcile(&node, &image, &mut mirrors);
        tokio::select! {
            biased;
            _ = samples.tick(), if !mirrors.is_empty() => mirrors.values().for_each(|it| it.board.sample()),
            Some(_) = operations.join_next() => {}
            Some(Call { operation, reply }) = calls.recv(), if operations.len() < OPERATIONS_MAX => {
                let execution = execute(Rc::clone(&node), operation);
                operations.spawn_local(async move {
                    let result = timeout(OPERATION_TIMEOUT, execution).await;
                    // The client may have gone away.
                    let _ = reply.send(result.unwrap_or(Err(MirrorError::Undecided)));
                });
            }
            () = changed(&mut images) => {}
        }
    }
}

/// Starts and stops tasks, and replaces those that have panicked.
fn reconcile(node: &Rc<Node>, image: &Image, mirrors: &mut BTreeMap<String, Running>) {
    let parts = &node.parts;
    let defined = &image.mirrors.by_name;
    parts
        .link
        .boards()
        .retain(|name, _| defined.contains_key(name));
    mirrors.retain(|name, running| {
        defined
            .get(name)
            .is_some_and(|it| it.properties == running.properties)
            && !running.leader.has_ended()
    });
    let coordinates = image
        .alive_brokers()
        .next()
        .is_some_and(|it| it.id == parts.broker);
    for (name, mirror) in defined {
        let running = mirrors
            .entry(name.clone())
            .or_insert_with(|| start(node, name, mirror));
        if running
            .coordinator
            .take_if(|it| !coordinates || it.has_ended())
            .is_some()
        {
            running.board.clear_notes();
        }
        if let Some(source) = running.source.clone().filter(|_| coordinates) {
            let board = &running.board;
            running.coordinator.get_or_insert_with(|| {
                let coordinator = Coordinator::new(Rc::clone(node), name.clone(), source);
                Task::spawn(coordinator::run(coordinator, Arc::clone(board)))
            });
        }
    }
}

fn start(node: &Rc<Node>, name: &str, mirror: &Mirror) -> Running {
    let clock = node.parts.outside.clock;
    let mut boards = node.parts.link.boards();
    let board = boards.entry(name.to_owned());
    let new_board = || Arc::new(Board::new(clock, node.parts.hold.clone()));
    let board = Arc::clone(board.or_insert_with(new_board));
    drop(boards);
    let source = open(node, &mirror.properties, Some(&mirror.source_cluster_id));
    let error = source.as_ref().err();
    board.set_source_error(error.map(|error| format!("its properties are invalid: {error}")));
    board.clear_notes();
    let source = source.ok().map(Rc::new);
    let leader = leader::run(
        Rc::clone(node),
        name.to_owned(),
        source.clone(),
        Arc::clone(&board),
    );
    Running {
        properties: mirror.properties.clone(),
        source,
        board,
        leader: Task::spawn(leader),
        coordinator: None,
    }
}

fn open(
    node: &Node,
    properties: &Properties,
    cluster_id: Option<&str>,
) -> Result<Source, MirrorError> {
    check_for_broker(properties)?;
    Source::open(&node.parts.outside, properties, cluster_id)
}

fn open_known(node: &Node, mirror: &str) -> Result<Source, MirrorError> {
    let known = find(&node.image(), mirror)?;
    open(node, &known.properties, Some(&known.source_cluster_id))
}

fn find(image: &Image, name: &str) -> Result<Arc<Mirror>, MirrorError> {
    let unknown = || Refusal::ResourceNotFound(format!("There is no mirror {}.", shown(name)));
    Ok(image
        .mirrors
        .by_name
        .get(name)
        .cloned()
        .ok_or_else(unknown)?)
}

async fn execute(node: Rc<Node>, operation: Operation) -> Result<MirrorResponse, MirrorError> {
    let image = node.image();
    let mut response = MirrorResponse::default();
    let (name, change) = match operation {
        Operation::Describe { mirror } => {
            response.mirrors = describe(&node, mirror.as_deref()).await?;
            return Ok(response);
        }
        Operation::Check {
            mirror,
            properties,
            topics,
            exclude,
        } => {
            let source = match (properties, &mirror) {
                (Some(properties), _) => open(&node, &properties, None)?,
                (None, name) => open_known(&node, name.as_deref().unwrap_or_default())?,
            };
            let rules: Vec<_> = [(topics, true)]
                .into_iter()
                .chain(exclude.map(|it| (it, false)))
                .collect();
            response.check = check::run(&node, &source, mirror.as_deref(), &rules).await?;
            return Ok(response);
        }
        Operation::TakeInventory { mirror, topics } => {
            let source = open_known(&node, &mirror)?;
            response.inventory =
                Some(inventory::of_mirror(&node, &source, &mirror, &topics).await?);
            return Ok(response);
        }
        Operation::MoveGroup { mirror, group } => {
            let source = open_known(&node, &mirror)?;
            let coordinator = Coordinator::new(node, mirror, Rc::new(source));
            response.pending = coordinator.move_group(&group).await?;
            return Ok(response);
        }
        Operation::Create { mirror, properties } => (mirror, creation(&node, properties).await?),
        Operation::Alter {
            mirror,
            properties,
            is_partial,
        } => {
            let known = find(&image, &mirror)?;
            (
                mirror,
                alteration(&node, &known, properties, is_partial).await?,
            )
        }
        Operation::Apply {
            mirror,
            topics,
            action,
        } => (mirror, MirrorChange::Apply { topics, action }),
        Operation::Delete { mirror } => (mirror, MirrorChange::Delete),
    };
    node.change(&name, change)
        .await?
        .into_iter()
        .collect::<Result<(), _>>()?;
    Ok(response)
}

/// Returns the status of one mirror or of all.
async fn describe(node: &Node, mirror: Option<&str>) -> Result<Vec<MirrorStatus>, MirrorError> {
    mirror.map(|name| find(&node.image(), name)).transpose()?;
    let reports = (node.reports)().await;
    let image = node.image();
    let all = image.mirrors.by_name.iter();
    let wanted = all.filter(|(name, _)| mirror.is_none_or(|wanted| wanted == *name));
    let statuses =
        wanted.map(|(name, definition)| status::describe(&image, (name, definition), &reports));
    Ok(statuses.collect())
}

async fn creation(node: &Node, properties: Properties) -> Result<MirrorChange, MirrorError> {
    require_mirrors(&node.image())?;
    check_level(&properties, &node.image())?;
    let source = open(node, &properties, None)?;
    check::topic_configs(node, &source.settings)?;
    let source_cluster_id = source.view(Some(Vec::new())).await?.cluster_id;
    check::is_other_cluster(node, &source_cluster_id)?;
    Ok(MirrorChange::Create {
        source_cluster_id,
        properties,
    })
}

/// Validates new properties. Only a change of the connection needs the source.
async fn alteration(
    node: &Node,
    mirror: &Mirror,
    given: Properties,
    is_partial: bool,
) -> Result<MirrorChange, MirrorError> {
    let mut properties = if is_partial {
        mirror.properties.clone()
    } else {
        Properties::default()
    };
    properties.0.extend(given.0);
    check::topic_configs(node, &Settings::parse(&properties)?)?;
    check_for_broker(&properties)?;
    check_level(&properties, &node.image())?;
    let connection = |it: &Properties| {
        let mut values = it.0.clone();
        values.retain(|key, _| !key.starts_with("mirror."));
        values
    };
    if connection(&properties) != connection(&mirror.properties) {
        if is_partial {
            // The stored credentials would go to an address that their owner has not chosen.
            return Err(MirrorError::Invalid(
                "only mirror.* keys can be changed one by one; give all properties with --mirror-config".to_owned(),
            ));
        }
        let source = open(node, &properties, Some(&mirror.source_cluster_id))?;
        source.view(Some(Vec::new())).await?;
    }
    Ok(MirrorChange::Configure(properties))
}
