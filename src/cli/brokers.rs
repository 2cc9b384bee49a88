//! `milena brokers`, the equivalent of `kafka-cluster.sh`, with decommissioning and maintenance mode.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::json;

use super::balance::{self, RebalanceArguments};
use super::session::{self, Done, Session, SessionArguments};
use super::table::Table;
use super::topics::deleted::warn_of_last_copies;
use super::{terminal, warn};
use milena_wire::model::BrokerId;
use milena_wire::model::health::NodeVersions;
use milena_wire::model::operations::{Goal, Operation};

/// The arguments of `milena brokers`. Without a subcommand it lists the brokers.
#[derive(Debug, Args)]
pub(super) struct BrokersArguments {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Print the cluster ID.
    ClusterId,
    /// List the version of every node, including dedicated controllers.
    Versions,
    /// List the brokers and their addresses. Without a subcommand, their versions are added.
    ListEndpoints {
        /// Include fenced brokers, which are starting, stopped or unresponsive
        #[arg(long)]
        include_fenced_brokers: bool,
    },
    /// Unregister a stopped controller that is no longer a voter.
    UnregisterController {
        /// ID of the controller (node.id)
        #[arg(long, short)]
        id: i32,
    },
    /// Remove brokers from the cluster: move their replicas, remove their votes, unregister them.
    ///
    /// Prints the plan, and executes it with --execute or after asking on a terminal. A broker may be
    /// running or dead. `milena balance` has the subcommands to follow or cancel the work.
    Decommission {
        /// Comma-separated IDs of the brokers (node.id)
        #[arg(long, short, required = true, value_delimiter = ',', value_parser = crate::typed_values::list_entry::<i32>)]
        id: Vec<i32>,
        /// Proceed even if partitions will span fewer racks
        #[arg(long)]
        allow_fewer_racks: bool,
        #[command(flatten)]
        rebalance: RebalanceArguments,
    },
    /// Allow a decommissioned broker to register again when it is next started.
    Recommission(BrokerArgument),
    /// Move a broker's leaderships away, and keep them away until end-maintenance.
    ///
    /// The broker keeps its replicas, and still leads a partition that no other replica can lead.
    /// The mode survives restarts.
    StartMaintenance(BrokerArgument),
    /// End maintenance mode, and return the leaderships that prefer the broker.
    EndMaintenance(BrokerArgument),
    /// Unregister a broker that has been permanently removed, without moving its replicas.
    Unregister {
        /// ID of the broker (node.id)
        #[arg(long, short)]
        id: i32,
        /// Do not ask, even if the broker is running or has replicas
        #[arg(long)]
        force: bool,
    },
}

#[derive(Debug, Clone, Copy, Args)]
struct BrokerArgument {
    /// ID of the broker (node.id)
    #[arg(long, short)]
    id: i32,
}

/// Runs `milena brokers`.
pub(super) fn run(arguments: &BrokersArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        match arguments.action {
            None => list(session, false, !session.is_to_controllers()).await?,
            Some(Action::Versions) => list_versions(session).await?,
            Some(Action::ListEndpoints {
                include_fenced_brokers,
            }) => list(session, include_fenced_brokers, false).await?,
            Some(Action::UnregisterController { id }) => unregister_controller(session, id).await?,
            Some(Action::ClusterId) => {
                let id = session.admin.describe_cluster(false).await?.cluster_id;
                session.print_result(&format!("Cluster ID: {id}"), &json!({ "clusterId": id }));
            }
            Some(Action::Decommission {
                ref id,
                allow_fewer_racks,
                ref rebalance,
            }) => {
                let brokers = Vec::from_iter(id.iter().copied().map(BrokerId));
                warn_of_last_copies(session, &brokers).await;
                let goal = Goal::Decommission {
                    brokers,
                    allow_fewer_racks,
                };
                balance::rebalance(session, goal, rebalance).await?;
            }
            Some(Action::Recommission(BrokerArgument { id })) => {
                session
                    .admin
                    .operate(Operation::Recommission(BrokerId(id)))
                    .await?;
                let line = format!("Broker {id} can register again. Start or restart it.");
                session.print_result(&line, &json!({ "recommissioned": id }));
            }
            Some(Action::StartMaintenance(BrokerArgument { id })) => {
                set_maintenance(session, BrokerId(id), true).await?;
            }
            Some(Action::EndMaintenance(BrokerArgument { id })) => {
                set_maintenance(session, BrokerId(id), false).await?;
            }
            Some(Action::Unregister { id, force }) => {
                session.name_cluster();
                if warn_if_in_use(session, BrokerId(id)).await
                    && !force
                    && terminal::is_interactive()
                    && !terminal::confirm("Unregister it anyway?")
                {
                    return Err("nothing was changed".into());
                }
                session.admin.unregister_broker(BrokerId(id)).await?;
                let line = format!("Broker {id} is no longer registered.");
                session.print_result(&line, &json!({ "unregistered": id }));
            }
        }
        Ok(())
    })
}

/// Unregisters a controller and prints the result.
pub(super) async fn unregister_controller(session: &Session, id: i32) -> Done {
    session.name_cluster();
    session.admin.unregister_controller(BrokerId(id)).await?;
    let line = format!("Controller {id} is no longer registered.");
    session.print_result(&line, &json!({ "unregistered": id }));
    Ok(())
}

async fn set_maintenance(session: &Session, broker: BrokerId, is_on: bool) -> Done {
    let operation = Operation::Maintenance { broker, is_on };
    let status = session.admin.operate(operation).await?.status;
    let leaders = status.broker(broker).map_or(0, |it| it.load.leaders);
    let mode = if is_on { "in" } else { "not in" };
    let line = format!("Broker {broker} is {mode} maintenance, and leads {leaders} partition(s).");
    session.print_result(&line, &json!(status.broker(broker)));
    if is_on && leaders > 0 {
        warn(
            "those partitions have no other in-sync replica outside maintenance; stopping the broker may take them offline",
        );
    }
    Ok(())
}

/// Warns if a broker is running or has replicas, and returns whether it did. A check that the
/// cluster does not support or permit is skipped.
async fn warn_if_in_use(session: &Session, broker: BrokerId) -> bool {
    let (is_running, replicas) = match session.admin.describe_operations().await {
        Ok(status) => status
            .broker(broker)
            .map_or((false, 0), |it| (!it.is_fenced, it.load.replicas)),
        Err(_) => {
            let cluster = session.admin.describe_cluster(false).await;
            let is_listed = cluster.is_ok_and(|it| it.nodes.iter().any(|node| node.id == broker));
            (is_listed, 0)
        }
    };
    let state = match (is_running, replicas) {
        (false, 0) => return false,
        (true, 0) => "is running".to_owned(),
        (false, _) => format!("has {replicas} replica(s)"),
        (true, _) => format!("is running and has {replicas} replica(s)"),
    };
    warn(&format!(
        "broker {broker} {state}. Unregistering it moves no data; to remove it safely, run: milena brokers decommission --id {broker}"
    ));
    true
}

fn version_of(versions: &NodeVersions, node: BrokerId) -> String {
    versions
        .get(&node)
        .cloned()
        .flatten()
        .unwrap_or_else(|| "unknown".to_owned())
}

async fn list_versions(session: &Session) -> Done {
    if session.is_to_controllers() {
        let hint = "use --bootstrap-server with a broker's address; a broker also reports the controllers' versions";
        return Err(hint.into());
    }
    let versions = session.admin.node_versions().await?;
    let mut table = Table::new(&[("ID", 10), ("VERSION", 10)]);
    for node in versions.keys() {
        table.row([node.to_string(), version_of(&versions, *node)]);
    }
    print(session, &table).await
}

async fn list(session: &Session, with_fenced: bool, with_versions: bool) -> Done {
    let nodes = session.admin.describe_cluster(with_fenced).await?.nodes;
    // Kafka reports no versions, and Milena only with Describe on the cluster.
    let versions = if with_versions {
        session.admin.node_versions().await.ok()
    } else {
        None
    };
    let columns = ["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]
        .into_iter()
        .chain(versions.is_some().then_some("VERSION"));
    let mut table = Table::new(&Vec::from_iter(columns.map(|name| (name, 10))));
    let endpoint_type = if session.is_to_controllers() {
        "controller"
    } else {
        "broker"
    };
    let no_rack = if session.is_json() { "" } else { "null" };
    for node in nodes {
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        let cells = [
            node.id.to_string(),
            node.host,
            node.port.to_string(),
            node.rack.unwrap_or_else(|| no_rack.to_owned()),
            state.to_owned(),
            endpoint_type.to_owned(),
        ];
        let version = versions.as_ref().map(|all| version_of(all, node.id));
        table.row(cells.into_iter().chain(version));
    }
    print(session, &table).await
}

async fn print(session: &Session, table: &Table) -> Done {
    if session.is_json() {
        session.print_json(&table.json(&["ID", "PORT"]))
    } else {
        session.print_table(table)
    }
    session.warn_if_stale().await;
    Ok(())
}
