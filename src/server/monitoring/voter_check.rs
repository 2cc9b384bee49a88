//! Finds the voters that cannot write their metadata log, for a health check.
//!
//! A voter whose disk hangs keeps responding to the leader while there is nothing to write. The
//! check therefore has the controller append an empty entry, and sees who stores it.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::BrokerView;
use milena_actors::control_plane::ControllerRequest;
use milena_metadata::controller::Request;
use milena_quorum::raft::QuorumDescription;
use milena_wire::CollectTree as _;
use milena_wire::model::BrokerId;

/// How long a voter may take to store the entry.
const WRITE_TIMEOUT: Duration = Duration::from_millis(1_500);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// A voter that has been silent for this long is known to be offline, and is not awaited.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Returns the voters that have not stored a new entry in time.
pub(super) async fn stalled_voters(view: &BrokerView) -> BTreeSet<BrokerId> {
    let before = view.confirmed_quorum().await;
    let before = before.filter(|quorum| quorum.voters.len() > 1);
    let (Some(before), Some(controller)) = (before, view.controller.upgrade()) else {
        return BTreeSet::new();
    };
    let step = view.voter_delay(&before);
    let deadline = Instant::now() + WRITE_TIMEOUT + step * 3;
    // A client's request that changes nothing commits an empty entry, in every release.
    let request = Request::DeleteAcls {
        filters: Vec::new(),
    };
    // The end offsets show the outcome.
    let _ = timeout_at(deadline, controller.send(ControllerRequest(request))).await;
    let appended_by = Instant::now();
    let ends = before
        .voters
        .iter()
        .filter_map(|voter| voter.log_end_offset);
    let end = ends.max().unwrap_or(0);
    loop {
        let waited = appended_by.elapsed();
        let Some(quorum) = view.confirmed_quorum().await else {
            return BTreeSet::new();
        };
        let mut behind = voters_up_to(&quorum, end);
        // The leader's end offset includes the entries that it is still writing.
        let is_writing = quorum.disk_delay().is_some_and(|it| it >= waited);
        behind.extend(quorum.leader.filter(|_| is_writing));
        let is_awaited = |id: &BrokerId| {
            let silence = quorum.silent_ms.get(id).copied().map(Duration::from_millis);
            quorum.leader == Some(*id) || silence.is_some_and(|it| it < SILENCE_MAX + step * 2)
        };
        if Instant::now() >= deadline || !behind.iter().any(is_awaited) {
            return behind;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the voters whose logs do not extend beyond `end`.
fn voters_up_to(quorum: &QuorumDescription, end: u64) -> BTreeSet<BrokerId> {
    let voters = quorum.voters.iter();
    let behind = voters.filter(|voter| voter.log_end_offset.is_none_or(|own| own <= end));
    behind.map(|voter| voter.id).collect_tree()
}
