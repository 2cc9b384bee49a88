//! `milena quorum`, the equivalent of `kafka-metadata-quorum.sh`.

use std::process::ExitCode;

use chrono::Utc;
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use super::session::{self, Done, Session, SessionArguments};
use super::table::Table;
use milena_client::{QuorumInfo, QuorumReplica, VoterEndpoint};
use milena_wire::model::{BrokerId, DirectoryId};

/// The arguments of `milena quorum`.
#[derive(Debug, Args)]
pub(super) struct QuorumArguments {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    session: SessionArguments,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the leader, voters and observers, and their replication progress (default).
    Describe {
        /// Show a summary of the quorum (default)
        #[arg(long)]
        status: bool,
        /// Show the replication state of each node
        #[arg(long, conflicts_with = "status")]
        replication: bool,
        /// Print relative times, such as "3 ms ago"
        #[arg(long)]
        human_readable: bool,
    },
    /// Promote an observer controller to a voter.
    AddController {
        #[command(flatten)]
        controller: ControllerArguments,
        /// Controller listener of the new voter (repeatable)
        #[arg(long, value_name = "NAME://HOST:PORT", value_parser = endpoint)]
        endpoint: Vec<VoterEndpoint>,
    },
    /// Remove a controller from the voters.
    RemoveController {
        #[command(flatten)]
        controller: ControllerArguments,
        /// Also unregister the controller, which must be stopped
        #[arg(long)]
        unregister: bool,
    },
}

#[derive(Debug, Args)]
struct ControllerArguments {
    /// ID of the controller (node.id)
    #[arg(long, short = 'i', value_name = "ID")]
    controller_id: i32,
    /// ID of the controller's metadata log directory; ignored by Milena brokers
    #[arg(long, short = 'd', value_name = "ID")]
    controller_directory_id: Option<DirectoryId>,
    /// Print the change without requesting it
    #[arg(long)]
    dry_run: bool,
}

fn endpoint(text: &str) -> Result<VoterEndpoint, String> {
    let parts = text.split_once("://").and_then(|(listener, address)| {
        let (host, port) = address.rsplit_once(':')?;
        Some(VoterEndpoint {
            listener: listener.to_owned(),
            host: host.trim_matches(['[', ']']).to_owned(),
            port: port.parse().ok()?,
        })
    });
    parts.ok_or_else(|| "expected an endpoint such as CONTROLLER://host:9093".to_owned())
}

/// Runs `milena quorum`.
pub(super) fn run(arguments: &QuorumArguments) -> ExitCode {
    session::run(&arguments.session, &[], async |session| {
        let admin = &session.admin;
        let named = |controller: &ControllerArguments| {
            let directory = controller.controller_directory_id;
            (
                BrokerId(controller.controller_id),
                directory.unwrap_or_default(),
            )
        };
        match &arguments.action {
            Some(Action::AddController { controller, .. }) if controller.dry_run => {
                print_dry_run(session, "adding", controller)
            }
            Some(Action::RemoveController {
                controller,
                unregister,
            }) if controller.dry_run => {
                let change = if *unregister {
                    "removing and unregistering"
                } else {
                    "removing"
                };
                print_dry_run(session, change, controller)
            }
            Some(Action::AddController {
                controller,
                endpoint,
            }) => {
                let (id, directory) = named(controller);
                admin
                    .add_raft_voter(id, directory, endpoint.clone())
                    .await?;
                session.print_result(&format!("Added controller {id}"), &json!({"added": id.0}));
                Ok(())
            }
            Some(Action::RemoveController {
                controller,
                unregister,
            }) => {
                let (id, directory) = named(controller);
                session.name_cluster();
                admin.remove_raft_voter(id, directory).await?;
                session.print_result(
                    &format!("Removed controller {id}"),
                    &json!({"removed": id.0}),
                );
                if *unregister {
                    super::brokers::unregister_controller(session, id.0).await?;
                }
                Ok(())
            }
            Some(Action::Describe {
                replication: true,
                human_readable,
                ..
            }) => {
                let info = admin.describe_metadata_quorum().await?;
                replication(session, &info, *human_readable);
                Ok(())
            }
            _ => status(session).await,
        }
    })
}

fn print_dry_run(session: &Session, change: &str, controller: &ControllerArguments) -> Done {
    let id = controller.controller_id;
    session.print_result(
        &format!("DRY RUN of {change} controller {id}"),
        &json!({"dryRun": change, "controllerId": id}),
    );
    Ok(())
}

fn leader(info: &QuorumInfo) -> Option<&QuorumReplica> {
    info.voters.iter().find(|voter| voter.id == info.leader_id)
}

async fn status(session: &Session) -> Done {
    let info = session.admin.describe_metadata_quorum().await?;
    let cluster = session.admin.describe_cluster(false).await?;
    let slowest = info.voters.iter().min_by_key(|voter| voter.log_end_offset);
    let (lag, lag_ms) = match (leader(&info), slowest) {
        (Some(leader), Some(slowest)) if leader.id != slowest.id => {
            let caught_up = |item: &QuorumReplica| item.last_caught_up_timestamp;
            let lag_ms = caught_up(leader)
                .zip(caught_up(slowest))
                .map_or(-1, |(leader, slowest)| leader - slowest);
            (leader.log_end_offset - slowest.log_end_offset, lag_ms)
        }
        _ => (0, 0),
    };
    if session.is_json() {
        session.print_json(&json!({
            "clusterId": cluster.cluster_id,
            "leaderId": info.leader_id.0,
            "leaderEpoch": info.leader_epoch,
            "highWatermark": info.high_watermark,
            "maxFollowerLag": lag,
            "maxFollowerLagTimeMs": lag_ms,
            "currentVoters": info.voters.iter().map(replica).collect::<Vec<_>>(),
            "currentObservers": info.observers.iter().map(replica).collect::<Vec<_>>(),
        }));
        return Ok(());
    }
    let all = |replicas: &[QuorumReplica]| {
        let replicas: Vec<String> = replicas.iter().map(|item| line(&replica(item))).collect();
        format!("[{}]", replicas.join(", "))
    };
    let fields = [
        ("ClusterId:", cluster.cluster_id),
        ("LeaderId:", info.leader_id.to_string()),
        ("LeaderEpoch:", info.leader_epoch.to_string()),
        ("HighWatermark:", info.high_watermark.to_string()),
        ("MaxFollowerLag:", lag.to_string()),
        ("MaxFollowerLagTimeMs:", lag_ms.to_string()),
        ("CurrentVoters:", all(&info.voters)),
        ("CurrentObservers:", all(&info.observers)),
    ];
    let lines = fields.map(|(name, value)| format!("{name:<24}{value}\n"));
    session.print(&lines.concat());
    Ok(())
}

fn replica(item: &QuorumReplica) -> Value {
    let directory = Some(item.directory_id).filter(|id| !id.is_zero());
    let endpoints = item
        .endpoints
        .iter()
        .map(|item| format!("{}://{}:{}", item.listener, item.host, item.port));
    json!({
        "id": item.id.0,
        "directoryId": directory.map(|id| id.to_string()),
        "endpoints": endpoints.collect::<Vec<_>>(),
    })
}

/// Formats a replica as JSON with the spacing and field order of Kafka's tool.
fn line(replica: &Value) -> String {
    let fields = ["id", "directoryId", "endpoints"];
    let is_known = |name: &&str| !replica[name].is_null() && replica[name] != json!([]);
    let field = |name| format!("\"{name}\": {}", replica[name]);
    let fields: Vec<String> = fields.into_iter().filter(is_known).map(field).collect();
    format!("{{{}}}", fields.join(", "))
}

fn replication(session: &Session, info: &QuorumInfo, is_human: bool) {
    let mut table = Table::new(&[
        ("NodeId", 0),
        ("DirectoryId", 0),
        ("LogEndOffset", 0),
        ("Lag", 0),
        ("LastFetchTimestamp", 0),
        ("LastCaughtUpTimestamp", 0),
        ("Status", 0),
    ]);
    let now = Utc::now().timestamp_millis();
    let time = |timestamp: Option<i64>| match timestamp {
        Some(timestamp) if is_human => format!("{} ms ago", now.saturating_sub(timestamp).max(0)),
        timestamp => timestamp.unwrap_or(-1).to_string(),
    };
    let end = leader(info).map_or(info.high_watermark, |leader| leader.log_end_offset);
    let followers = info
        .voters
        .iter()
        .filter(|voter| voter.id != info.leader_id);
    for (item, status) in leader(info)
        .into_iter()
        .map(|item| (item, "Leader"))
        .chain(followers.map(|item| (item, "Follower")))
        .chain(info.observers.iter().map(|item| (item, "Observer")))
    {
        table.row([
            item.id.to_string(),
            item.directory_id.to_string(),
            item.log_end_offset.to_string(),
            (end - item.log_end_offset).to_string(),
            time(item.last_fetch_timestamp),
            time(item.last_caught_up_timestamp),
            status.to_owned(),
        ]);
    }
    let numeric = [
        "NodeId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
    ];
    session.print_records(&table, &numeric);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_has_a_listener_a_host_and_a_port() {
        let found = endpoint("CONTROLLER://[::1]:9093").unwrap();
        assert_eq!(
            (&*found.listener, &*found.host, found.port),
            ("CONTROLLER", "::1", 9093)
        );
        assert!(endpoint("host:9093").is_err());
    }
}
