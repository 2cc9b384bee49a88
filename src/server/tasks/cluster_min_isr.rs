//! Stores this node's `min.insync.replicas` as the cluster-wide default, if the cluster has none.
//!
//! Every node of a cluster does this before it serves clients, and again after a reload or a
//! deletion of the default. It sends only `AlterConfigs`, which controllers of earlier releases
//! accept too. Invariants: a default that this node has seen is never overwritten, and a node that
//! joins does not change the value that existing topics use. A file that differs is logged.

use std::sync::Arc;
use std::time::Duration;

use actix::WeakRecipient;
use arc_swap::ArcSwap;

use crate::handles::Handles;
use milena_actors::control_plane::ControllerRequest;
use milena_metadata::controller::{ConfigOperation, Operation, Reply, Request, records_level};
use milena_metadata::min_isr::{self, MIN_ISR};
use milena_metadata::{ConfigResource, ConfigTables, Image, ResourceKind};
use milena_net::Shutdown;

/// How often the file's value is compared with the metadata.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The resource name of the defaults of all brokers.
const ALL_BROKERS: &str = "";
/// At this level of `milena.metadata.version`, every node has stored its file's value. A cluster
/// without a default then uses 1.
const LEVEL_WITH_STORED_VALUES: i16 = 4;

struct MinIsrTask {
    /// This node's id, as a resource name.
    node: String,
    /// Whether this node is joining a cluster that is in use.
    is_joining: bool,
    tables: ConfigTables,
    image: Arc<ArcSwap<Image>>,
    controller: WeakRecipient<ControllerRequest>,
    /// The file's and the cluster's value at the last warning.
    reported: Option<(i32, i32)>,
}

/// Makes the first attempt, then keeps checking in the background until the node stops.
/// `began_empty` means that the node started without a metadata log.
pub(crate) async fn start(handles: &Handles, tables: ConfigTables, began_empty: bool) {
    // A single-node broker has only one replica of each partition.
    if !handles.is_clustered {
        return;
    }
    let mut task = MinIsrTask {
        node: handles.node.to_string(),
        is_joining: is_joining(handles, began_empty),
        tables,
        image: Arc::clone(&handles.image),
        controller: handles.controller.downgrade(),
        reported: None,
    };
    task.check().await;
    milena_net::spawn(task.run(handles.shutdown.clone()));
}

/// Whether the cluster has topics, and this node is new. A node with replicas has only replaced
/// its disk.
fn is_joining(handles: &Handles, began_empty: bool) -> bool {
    let image = handles.image.load();
    let mut partitions = image.topics.values().flat_map(|topic| &topic.partitions);
    let has_replicas = partitions.any(|it| it.replicas.contains(&handles.node));
    let is_new = began_empty && !has_replicas;
    is_new && !image.topics.is_empty() && records_level(&image) >= LEVEL_WITH_STORED_VALUES
}

impl MinIsrTask {
    async fn run(mut self, shutdown: Shutdown) {
        let checks = async {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                self.check().await;
            }
        };
        tokio::select! {
            biased;
            () = shutdown.begun() => {}
            () = checks => {}
        }
    }

    /// A request that fails is repeated by the next check.
    async fn check(&mut self) {
        self.warn_if_file_differs();
        self.is_joining &= self.pending_change().is_some();
        // The image may be stale. A validation is answered only when it has caught up.
        if self.pending_change().is_none() || !self.alter(ALL_BROKERS, None, true).await {
            return;
        }
        match self.pending_change() {
            Some(Change::Store(value)) if self.alter(ALL_BROKERS, Some(value), false).await => {
                log::info!("stored {MIN_ISR}={value} as the default of the whole cluster");
            }
            Some(Change::RemoveBrokerValue(value)) if self.alter(&self.node, None, false).await => {
                log::warn!(
                    "removed the dynamic {MIN_ISR}={value} of broker {}: the default of the \
                     whole cluster applies to every broker",
                    self.node
                );
            }
            _ => {}
        }
    }

    fn pending_change(&self) -> Option<Change> {
        let image = self.image.load();
        let of_broker = min_isr::dynamic_value(&image, &self.node);
        let initial = min_isr::initial_value(of_broker.max(min_isr::file_value(&self.tables)));
        match (min_isr::dynamic_value(&image, ALL_BROKERS), initial) {
            // Otherwise this node would enforce its own value, and store it at its next start.
            (None, Some(_)) if self.is_joining => Some(Change::Store(1)),
            (None, Some(value)) => Some(Change::Store(value)),
            _ => of_broker.map(Change::RemoveBrokerValue),
        }
    }

    fn warn_if_file_differs(&mut self) {
        let of_cluster = min_isr::dynamic_value(&self.image.load(), ALL_BROKERS);
        let values = min_isr::file_value(&self.tables).zip(of_cluster);
        let conflict = values.filter(|(of_file, of_cluster)| of_file != of_cluster);
        if let Some((of_file, of_cluster)) = conflict
            && conflict != self.reported
        {
            log::warn!(
                "{MIN_ISR}={of_file} in the configuration of this node has no effect, because the \
                 cluster-wide default is {of_cluster}. To change the default, run: milena configs \
                 --alter --entity-type brokers --entity-default --add-config {MIN_ISR}={of_file}"
            );
        }
        self.reported = conflict;
    }

    /// Sets or deletes the dynamic value of a broker resource. Returns whether that succeeded.
    async fn alter(&self, broker: &str, value: Option<i32>, validate_only: bool) -> bool {
        let resource = ConfigResource {
            kind: ResourceKind::Broker,
            name: broker.to_owned(),
        };
        let operation = ConfigOperation {
            key: MIN_ISR.to_owned(),
            operation: value.map_or(Operation::Delete, |_| Operation::Set),
            value: value.map(|value| value.to_string()),
        };
        let request = Request::AlterConfigs {
            resources: vec![(resource, vec![operation])],
            replace: false,
            validate_only,
        };
        let Some(controller) = self.controller.upgrade() else {
            return false;
        };
        let reply = controller.send(ControllerRequest(request)).await;
        matches!(reply, Ok(Ok(Reply::AlterConfigs(results))) if results == [Ok(())])
    }
}

/// A change that the metadata needs.
enum Change {
    /// The cluster has no default yet.
    Store(i32),
    /// An earlier release accepted a dynamic value for this broker.
    RemoveBrokerValue(i32),
}
