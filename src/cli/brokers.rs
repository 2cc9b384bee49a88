//! `milena brokers`, the equivalent of `kafka-cluster.sh`.

use std::process::ExitCode;

use clap::{Args, Subcommand};
use serde_json::json;

use super::session::{self, Done, Session, SessionArguments};
use super::table::Table;
use milena_wire::model::BrokerId;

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
    /// List the brokers and their addresses (default).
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
    /// Unregister a broker that has been permanently removed.
    Unregister {
        /// ID of the broker (node.id)
        #[arg(long, short)]
        id: i32,
    },
}

/// Runs `milena brokers`.
pub(super) fn run(arguments: &BrokersArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        match arguments.action {
            None => list(session, false).await?,
            Some(Action::ListEndpoints {
                include_fenced_brokers,
            }) => list(session, include_fenced_brokers).await?,
            Some(Action::UnregisterController { id }) => unregister_controller(session, id).await?,
            Some(Action::ClusterId) => {
                let id = session.admin.describe_cluster(false).await?.cluster_id;
                session.print_result(&format!("Cluster ID: {id}"), &json!({ "clusterId": id }));
            }
            Some(Action::Unregister { id }) => {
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
    session.admin.unregister_controller(BrokerId(id)).await?;
    let line = format!("Controller {id} is no longer registered.");
    session.print_result(&line, &json!({ "unregistered": id }));
    Ok(())
}

async fn list(session: &Session, with_fenced: bool) -> Done {
    let mut table = Table::new(
        &["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"].map(|name| (name, 10)),
    );
    let endpoint_type = if session.is_to_controllers() {
        "controller"
    } else {
        "broker"
    };
    let no_rack = if session.is_json() { "" } else { "null" };
    for node in session.admin.describe_cluster(with_fenced).await?.nodes {
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        table.row([
            node.id.to_string(),
            node.host,
            node.port.to_string(),
            node.rack.unwrap_or_else(|| no_rack.to_owned()),
            state.to_owned(),
            endpoint_type.to_owned(),
        ]);
    }
    if session.is_json() {
        session.print_json(&table.json(&["ID", "PORT"]))
    } else {
        session.print_table(&table)
    }
    session.warn_if_stale().await;
    Ok(())
}
