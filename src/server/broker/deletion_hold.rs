//! Stores the hold with which a node is started, and runs the broker's review during every hold.
//!
//! Invariant: a node that is started with the hold serves no client before the cluster has it.

mod findings;
mod review;

use std::sync::Arc;
use std::time::Duration;

use self::review::Review;
use super::Environment;
use super::running::Running;
use crate::monitoring::spawn_until;
use milena_actors::control_plane::ControllerRequest;
use milena_actors::runtime::clock::Clock;
use milena_metadata::controller::Reply;
use milena_metadata::deletion_hold::{HOLD, startup_request, stored};

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Sets the cluster's hold. Retries until a controller accepts or rejects that.
pub(super) async fn store(running: &Running, clock: Clock) -> Result<(), String> {
    // The image may be stale. A validation is answered only when it has caught up.
    let mut validate_only = true;
    loop {
        let request = startup_request(&running.image.load(), clock.wall(), validate_only);
        let reply = running.quorum.controller.send(ControllerRequest(request));
        if let Ok(Ok(Reply::AlterConfigs(results))) = reply.await {
            if let Some(Err(refusal)) = results.first() {
                return Err(format!("the controller rejected {HOLD}=true: {refusal}"));
            }
            if std::mem::take(&mut validate_only) {
                continue;
            }
            if stored(&running.image.load()) == Some(true) {
                break;
            }
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    running.disks.hold.note_stored();
    log::warn!(
        "{HOLD}=true has put deletion on hold in the whole cluster; remove the setting now, because every start with it sets the hold again"
    );
    Ok(())
}

/// Starts the task that reports the hold and its pending decisions, until the node stops.
pub(super) fn start_review(
    running: &Running,
    environment: &Environment,
    clock: Clock,
    is_origin: bool,
) {
    let review = Review {
        node: running.registration.broker,
        hold: running.disks.hold.clone(),
        image: Arc::clone(&running.image),
        dirs: Arc::clone(&running.disks.log_dirs),
        tier: running.disks.tier.get(),
        problems: environment.metrics.problems.clone(),
        random: Arc::clone(&environment.random),
        clock,
    };
    spawn_until(&running.shutdown, review.run(is_origin));
}
