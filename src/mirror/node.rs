//! The broker on which mirrors run, and its way to the controller and to its own cluster.

use std::sync::Arc;
use std::time::Duration;

use actix::WeakRecipient;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::source::CLIENT_DEFAULTS;
use crate::{BrokerReport, MirrorError, MirrorLink, Outside};
use milena_actors::control_plane::ControllerRequest;
use milena_actors::deletion_hold::DeletionHold;
use milena_actors::partition::host::PartitionRouter;
use milena_actors::runtime::panic_watch::OnPanic;
use milena_actors::runtime::placement::Placement;
use milena_client::Admin;
use milena_metadata::controller::{MirrorChange, Reply, Request};
use milena_metadata::mirrors::require_mirrors;
use milena_metadata::{ConfigTables, Image, Refusal};
use milena_net::{LocalBoxFuture, Network};
use milena_telemetry::audit::AuditLog;
use milena_telemetry::problems::Problems;
use milena_wire::model::BrokerId;

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the reports of the brokers that respond, including this one.
pub type CollectReports = Box<dyn Fn() -> LocalBoxFuture<'static, Vec<(BrokerId, BrokerReport)>>>;

/// What a broker provides to its mirrors.
pub struct Parts {
    pub broker: BrokerId,
    pub cluster_id: String,
    pub tables: ConfigTables,
    pub outside: Outside,
    /// The network of an in-process client that may do everything, and its bootstrap address.
    pub inside: (Arc<dyn Network>, &'static str),
    /// The newest metadata that the partitions have applied.
    pub images: watch::Receiver<Arc<Image>>,
    pub controller: WeakRecipient<ControllerRequest>,
    pub router: PartitionRouter,
    /// The arbiters of the partition hosts, by host index.
    pub places: Vec<Placement>,
    pub hold: DeletionHold,
    pub problems: Problems,
    /// The audit log, and the principal of the mirrors in it.
    pub audit: (AuditLog, String),
    pub on_panic: OnPanic,
    pub link: Arc<MirrorLink>,
}

/// The [`Parts`] on the thread of the mirrors.
pub(crate) struct Node {
    pub(crate) parts: Parts,
    /// A client of this cluster.
    pub(crate) admin: Admin,
    pub(crate) reports: CollectReports,
}

impl Node {
    pub(crate) fn new(parts: Parts, reports: CollectReports) -> Result<Node, MirrorError> {
        let (network, address) = parts.inside.clone();
        let settings = [&CLIENT_DEFAULTS[..], &[("bootstrap.servers", address)]].concat();
        let random = Arc::clone(&parts.outside.random);
        let admin = Admin::on_this_thread(network, random, &settings, i32::MAX as usize);
        let (admin, _) = admin.map_err(MirrorError::Local)?;
        Ok(Node {
            parts,
            admin,
            reports,
        })
    }

    pub(crate) fn image(&self) -> Arc<Image> {
        Arc::clone(&self.parts.images.borrow())
    }

    /// Commits a change of a mirror. Returns a result for each of its topics, if it has any.
    pub(crate) async fn change(
        &self,
        mirror: &str,
        change: MirrorChange,
    ) -> Result<Vec<Result<(), Refusal>>, MirrorError> {
        // Below that level, the controller may run a release that cannot decode the request.
        require_mirrors(&self.image())?;
        let request = Request::Mirror {
            name: mirror.to_owned(),
            change,
            now: self.parts.outside.clock.wall(),
        };
        let controller = self.parts.controller.upgrade();
        let controller = controller.ok_or(MirrorError::Unavailable("the broker is stopping"))?;
        let reply = controller.send(ControllerRequest(request));
        match tokio::time::timeout(CONTROLLER_TIMEOUT, reply).await {
            Ok(Ok(Ok(Reply::Mirror(results)))) => Ok(results?),
            _ => Err(MirrorError::Undecided),
        }
    }
}

/// A task on the current thread. Dropping this aborts it.
pub(crate) struct Task(JoinHandle<()>);

impl Task {
    pub(crate) fn spawn(task: impl Future<Output = ()> + 'static) -> Task {
        Task(milena_net::spawn(task))
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Waits for new metadata. It never returns once the broker has stopped.
pub(crate) async fn changed(images: &mut watch::Receiver<Arc<Image>>) {
    if images.changed().await.is_err() {
        std::future::pending().await
    }
}

/// Joins up to three names, and counts the others.
pub(crate) fn some_of<T: std::fmt::Display>(names: impl IntoIterator<Item = T>) -> String {
    let mut names = names.into_iter();
    let first = names.by_ref().take(3);
    let first: Vec<_> = first
        .map(|it| milena_wire::model::shown(it).up_to(100).to_string())
        .collect();
    match names.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
