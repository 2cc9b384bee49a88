//! Reports the sizes of this broker's replicas and disks to the active controller, which plans
//! rebalances with them. The placement of new replicas in log directories uses the same measurement.
//!
//! Only a broker in a cluster reports, and only once the feature level shows that every controller
//! can read the report.

use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use arc_swap::ArcSwap;
use tokio::time::{Instant, sleep};

use crate::handles::Handles;
use crate::monitoring::spawn_until;
use milena_actors::control_plane::ControllerRequest;
use milena_actors::log_dir::assignment::LogDirs;
use milena_metadata::Image;
use milena_metadata::balance::DiskUsage;
use milena_metadata::controller::{LoadReport, Request, require_operations};
use milena_wire::model::BrokerId;

/// The interval between reports during a rebalance, whose progress they show.
const INTERVAL: Duration = Duration::from_secs(1);
/// The interval is this many times as long at other times.
const IDLE_FACTOR: u32 = 5;
/// Each replica extends the interval by this much, which bounds the cost of reporting.
const INTERVAL_PER_REPLICA: Duration = Duration::from_micros(100);

/// Spawns the task, which runs until the broker stops.
pub(crate) fn begin(handles: &Handles) {
    if !handles.is_broker || !handles.is_clustered {
        return;
    }
    let reports = run(
        handles.node,
        Arc::clone(&handles.image),
        Arc::clone(&handles.log_dirs),
        handles.controller.clone(),
    );
    spawn_until(&handles.shutdown, reports);
}

async fn run(
    broker: BrokerId,
    image: Arc<ArcSwap<Image>>,
    dirs: Arc<LogDirs>,
    controller: Recipient<ControllerRequest>,
) {
    let mut reported: Option<Instant> = None;
    loop {
        let current = image.load_full();
        let replicas: usize = dirs.all().iter().map(|dir| dir.logs.count()).sum();
        let mut interval = INTERVAL + INTERVAL_PER_REPLICA * replicas as u32;
        if current.operations.running().is_none() {
            interval *= IDLE_FACTOR;
        }
        let is_due = reported.is_none_or(|reported| reported.elapsed() >= interval);
        let is_wanted =
            current.brokers.contains_key(&broker) && require_operations(&current).is_ok();
        if is_due && is_wanted {
            let request = Request::ReportLoad(measure(broker, &current, &dirs).await);
            if let Ok(Ok(_)) = controller.send(ControllerRequest(request)).await {
                reported = Some(Instant::now());
            }
        }
        drop(current);
        sleep(INTERVAL).await;
    }
}

async fn measure(broker: BrokerId, image: &Image, dirs: &LogDirs) -> LoadReport {
    let mut disk = DiskUsage { used: 0, total: 0 };
    let mut replicas = Vec::new();
    for dir in dirs.all().iter().filter(|dir| !dir.device.is_offline()) {
        let measured = Arc::clone(dir);
        let space = move || measured.device.disk().space(measured.device.path());
        let space = dir.device.threads().run(space).await;
        let mut to_copy = 0_u64;
        for (name, log) in dir.logs.list() {
            let Some(topic) = image.topic(&name.topic) else {
                continue;
            };
            let key = (topic.id, name.partition);
            let bytes = log.reader.size();
            let incoming = image.operations.incoming_bytes(&key, broker);
            to_copy = to_copy.saturating_add(incoming.saturating_sub(bytes));
            replicas.extend((bytes > 0).then_some((key, bytes)));
        }
        if let Ok(Ok(space)) = space {
            let used = space.total.saturating_sub(space.free);
            disk.used = disk.used.saturating_add(used);
            disk.total = disk.total.saturating_add(space.total);
            let expected = DiskUsage {
                used: used.saturating_add(to_copy),
                total: space.total,
            };
            dirs.note_usage(dir.device.id(), expected);
        }
    }
    replicas.sort_unstable();
    LoadReport {
        broker,
        disk: (disk.total > 0).then_some(disk),
        replicas,
    }
}
