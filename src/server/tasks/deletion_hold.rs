//! Stores the hold with which a node is started, and runs the broker's review during every hold.
//!
//! Invariant: a node that is started with the hold serves no client before the cluster has it.

mod findings;
mod review;

use std::sync::Arc;
use std::time::Duration;

use self::review::Review;
use crate::handles::Handles;
use crate::monitoring::spawn_until;
use milena_actors::control_plane::ControllerRequest;
use milena_metadata::controller::Reply;
use milena_metadata::deletion_hold::{HOLD, startup_request, stored};
use milena_tier::Tier;

const RETRY_BACKOFF: Duration = Duration::from_millis(200);

/// Sets the cluster's hold. Retries until a controller accepts or rejects that.
pub(crate) async fn store(handles: &Handles) -> Result<(), String> {
    // The image may be stale. A validation is answered only when it has caught up.
    let mut validate_only = true;
    loop {
        let request = startup_request(&handles.image.load(), handles.clock.wall(), validate_only);
        let reply = handles.controller.send(ControllerRequest(request));
        if let Ok(Ok(Reply::AlterConfigs(results))) = reply.await {
            if let Some(Err(refusal)) = results.first() {
                return Err(format!("the controller rejected {HOLD}=true: {refusal}"));
            }
            if std::mem::take(&mut validate_only) {
                continue;
            }
            if stored(&handles.image.load()) == Some(true) {
                break;
            }
        }
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
    handles.hold.note_stored();
    log::warn!(
        "{HOLD}=true has put deletion on hold in the whole cluster; remove the setting now, because every start with it sets the hold again"
    );
    Ok(())
}

/// Starts the task that reports the hold and its pending decisions, until the node stops.
pub(crate) fn start_review(handles: &Handles, tier: Option<Tier>, is_origin: bool) {
    let review = Review {
        node: handles.node,
        hold: handles.hold.clone(),
        image: Arc::clone(&handles.image),
        dirs: Arc::clone(&handles.log_dirs),
        tier,
        problems: handles.metrics.problems.clone(),
        random: Arc::clone(&handles.random),
        clock: handles.clock,
    };
    spawn_until(&handles.shutdown, review.run(is_origin));
}
