//! The brokers, the metadata quorum and the log directories.

use std::time::Duration;

use maud::{Html, html};
use tokio::time::timeout;

use crate::context::Context;
use crate::error::Result;
use crate::format;
use crate::layout::Page;
use crate::widgets::{self, Tone, badge, table};
use milena_client::{ClusterDescription, Each, LogDirDescription, Node, QuorumInfo};
use milena_wire::model::health::NodeVersions;
use milena_wire::model::{BrokerId, shown};

/// The page is shown without the quorum or the versions if they take longer than this.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The state of the cluster's nodes, as far as the caller may see it.
pub(super) struct Cluster {
    pub(super) description: ClusterDescription,
    pub(super) quorum: Option<QuorumInfo>,
    log_dirs: Each<BrokerId, Vec<LogDirDescription>>,
}

impl Cluster {
    pub(super) async fn load(cx: &Context) -> Result<Cluster> {
        let admin = cx.admin()?;
        let mut description = admin.describe_cluster(true).await?;
        description.nodes.sort_by_key(|node| node.id);
        let mut cluster = Cluster {
            description,
            quorum: None,
            log_dirs: Each::new(),
        };
        if cx.sees_cluster() {
            let nodes = cluster.description.nodes.iter();
            let online = nodes.filter(|node| cluster.status(cx, node).0 != Tone::Bad);
            let (quorum, log_dirs) = tokio::join!(
                timeout(QUORUM_TIMEOUT, admin.describe_metadata_quorum()),
                admin.describe_log_dirs(Some(online.map(|node| node.id).collect()))
            );
            cluster.quorum = quorum.ok().and_then(|quorum| quorum.ok());
            cluster.log_dirs = log_dirs?;
        }
        Ok(cluster)
    }

    /// Returns the tone and label of a broker's status, and a clause that explains it.
    pub(super) fn status(&self, cx: &Context, node: &Node) -> (Tone, &'static str, String) {
        let activity = cx.state.activity.borrow();
        let has_failed = self
            .log_dirs
            .get(&node.id)
            .is_some_and(|result| result.is_err());
        let problem = activity
            .problems
            .iter()
            .find(|(broker, _)| *broker == node.id);
        if node.is_fenced {
            (
                Tone::Bad,
                "Fenced",
                "is fenced: it has stopped, or its heartbeats do not reach the controller"
                    .to_owned(),
            )
        } else if has_failed || activity.unresponsive.contains(&node.id) {
            (Tone::Bad, "No response", "did not respond".to_owned())
        } else if let Some((_, problem)) = problem.filter(|_| cx.sees_cluster()) {
            (
                Tone::Warn,
                "Not ready",
                format!("is not ready: {}", shown(problem)),
            )
        } else {
            (Tone::Good, "Online", "is online".to_owned())
        }
    }

    fn directories(&self) -> impl Iterator<Item = (BrokerId, &LogDirDescription)> {
        self.log_dirs.iter().flat_map(|(broker, directories)| {
            directories
                .iter()
                .flatten()
                .map(|directory| (*broker, directory))
        })
    }

    fn role(&self, broker: BrokerId) -> &'static str {
        match &self.quorum {
            None => "–",
            Some(quorum) if quorum.leader_id == broker => "Active controller",
            Some(quorum) if quorum.voters.iter().any(|voter| voter.id == broker) => "Voter",
            Some(_) => "Observer",
        }
    }

    pub(super) fn broker_table(&self, cx: &Context) -> Html {
        let rows = html! { @for node in &self.description.nodes {
            @let (tone, label, reason) = self.status(cx, node);
            @let directories: Vec<_> = self.directories().filter(|(id, _)| *id == node.id).map(|(_, directory)| directory).collect();
            tr {
                td { a href={ "/broker?broker=" (node.id) } { "Broker " (node.id) } }
                td title={ "The broker " (reason) "." } { (badge(tone, label)) }
                td {
                    @for address in cx.state.host.addresses(node.id) { div { code { (shown(address)) } } }
                    @if let Some(rack) = &node.rack { (badge(Tone::Plain, format_args!("Rack {rack}"))) }
                }
                td { (self.role(node.id)) }
                @if directories.is_empty() { td.number { "–" } td.number { "–" } } @else {
                    td.number { (format::count(directories.iter().map(|directory| directory.replicas.len()).sum::<usize>())) }
                    td.number { (format::bytes(directories.iter().copied().map(stored_bytes).sum())) }
                }
                td { (usage(directories.iter().copied().filter_map(used_percent).max())) }
            }
        } };
        let headings = [
            "Broker",
            "Status",
            "Address",
            "Quorum role",
            "#Replicas",
            "#Stored",
            "Disk used",
        ];
        widgets::card("Brokers", &table(&headings, &rows))
    }
}

pub(crate) async fn list(cx: &Context) -> Result<Page> {
    let versions = async {
        timeout(QUORUM_TIMEOUT, cx.admin().ok()?.node_versions())
            .await
            .ok()?
            .ok()
    };
    let (cluster, versions) = tokio::join!(Cluster::load(cx), versions);
    let cluster = cluster?;
    let directories = html! { @for (broker, directory) in cluster.directories() { tr {
        td { (broker) }
        td.wrap { code { (shown(&directory.path)) } }
        td { @if directory.error.is_some() { (badge(Tone::Bad, "Offline")) }
            @else if directory.is_cordoned { (badge(Tone::Warn, "Cordoned")) }
            @else { (badge(Tone::Good, "Online")) } }
        td.number { (format::bytes(stored_bytes(directory))) }
        td.number { (directory.usable_bytes.map_or("–".to_owned(), format::bytes)) }
        td { (usage(used_percent(directory))) }
    } } };
    let body = html! {
        @for node in &cluster.description.nodes {
            @let (tone, _, reason) = cluster.status(cx, node);
            @if tone != Tone::Good { p class={ "notice " (tone.class()) } { "Broker " (node.id) " " (reason) "." } }
        }
        (cluster.broker_table(cx))
        @if cx.sees_cluster() {
            @match &cluster.quorum {
                Some(quorum) => (quorum_table(quorum)),
                None => p.notice.bad { "The metadata quorum did not respond. A majority of its voters must be running and connected." },
            }
            @if let Some(versions) = &versions { (version_table(versions)) }
            (widgets::card("Log directories", &table(&["Broker", "Path", "Status", "#Stored", "#Free", "Disk used"], &directories)))
        } @else {
            p.notice.plain { "The quorum and the disks are shown to users with the Describe permission on the cluster." }
        }
    };
    Ok(Page::new("Brokers", body).live())
}

fn version_table(versions: &NodeVersions) -> Html {
    let rows = html! { @for (node, version) in versions { tr {
        td { (node) }
        td { (shown(version.as_deref().unwrap_or("No response"))) }
    } } };
    widgets::card("Versions", &table(&["Node", "Version"], &rows))
}

fn quorum_table(quorum: &QuorumInfo) -> Html {
    let voters = quorum.voters.iter().map(|voter| (voter, "Voter"));
    let observers = quorum
        .observers
        .iter()
        .map(|observer| (observer, "Observer"));
    let rows = html! { @for (replica, role) in voters.chain(observers) { tr {
        td { (replica.id) }
        td { @if replica.id == quorum.leader_id { "Leader, epoch " (quorum.leader_epoch) } @else { (role) } }
        @if replica.log_end_offset < 0 { td.number { "–" } td.number { "–" } } @else {
            td.number { (format::count(replica.log_end_offset)) }
            td.number { (format::count((quorum.high_watermark - replica.log_end_offset).max(0))) }
        }
    } } };
    widgets::card(
        "Metadata quorum",
        &table(&["Node", "Role", "#Log end offset", "#Lag"], &rows),
    )
}

fn stored_bytes(directory: &LogDirDescription) -> u64 {
    directory
        .replicas
        .values()
        .map(|replica| u64::try_from(replica.size).unwrap_or(0))
        .sum()
}

fn used_percent(directory: &LogDirDescription) -> Option<u64> {
    let total = directory.total_bytes?;
    total
        .saturating_sub(directory.usable_bytes?)
        .saturating_mul(100)
        .checked_div(total)
}

fn usage(percent: Option<u64>) -> Html {
    html! { @match percent {
        Some(percent) => { progress.full[percent >= 90] max="100" value=(percent) aria-label="Disk used" {} " " (percent) "%" },
        None => "–",
    } }
}
