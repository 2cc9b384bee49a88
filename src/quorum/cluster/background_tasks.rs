//! The background tasks of a cluster node: it announces itself to the quorum's leader and, if it
//! has no controller listener, long-polls the leader for Raft requests.
//!
//! They start with the quorum, and stop on the shutdown signal of the controller listener.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::bootstrap::{MissingNodes, look_for_voters};
use super::node::QuorumNode;
use super::node_messages::RequestKind;
use super::observer_requests::{ObserverPoll, POLLERS, decode_poll_response};
use crate::raft::{ChangeMember, HandlePeerRequest, MemberError};
use milena_net::Shutdown;

/// The interval between announcements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a retry.
const RETRY: Duration = Duration::from_millis(100);

/// Spawns the tasks.
pub fn spawn(node: &Arc<QuorumNode>, shutdown: &Shutdown) {
    let announcing = Arc::clone(node);
    let end = shutdown.clone();
    milena_net::spawn(async move {
        tokio::select! {
            biased;
            () = end.begun() => {}
            () = announce(&announcing) => {}
        }
    });
    if !node.address.is_empty() {
        return;
    }
    for poller in 0..POLLERS {
        let polling = Arc::clone(node);
        let end = shutdown.clone();
        milena_net::spawn(async move {
            tokio::select! {
                biased;
                () = end.begun() => {}
                () = poll(&polling, poller) => {}
            }
        });
    }
}

async fn announce(node: &QuorumNode) {
    let announce = ChangeMember::Announce {
        node: node.id,
        address: node.address.clone(),
        votes: node.votes,
    };
    let wait = || MissingNodes::new("the metadata quorum has no leader; waiting for");
    let mut missing = wait();
    let mut is_checked = !node.names_only_itself;
    let mut reported_to = None;
    loop {
        // A leader does not step down when it loses its majority.
        let outcome = if node.leads_without_majority().await {
            node.announce_to_successor(&announce).await
        } else {
            node.change_member(&announce).await
        };
        match outcome {
            Ok(()) => {
                missing = wait();
                node.report_features(&mut reported_to).await;
                is_checked = is_checked || warn_if_no_peer_is_configured(node).await;
                tokio::time::sleep(INTERVAL).await;
            }
            // There is a leader, but it is busy with another change.
            Err(error @ (MemberError::NotDone(_) | MemberError::Busy)) => {
                log::debug!(
                    "the quorum's leader has not accepted this node's announcement yet: {error}"
                );
                tokio::time::sleep(RETRY).await;
            }
            Err(_) => {
                look_for_voters(node, &mut missing).await;
                missing.pause(node).await;
            }
        }
    }
}

/// Warns if the quorum has other voters although this node's configuration names none. Returns
/// whether it warned.
async fn warn_if_no_peer_is_configured(node: &QuorumNode) -> bool {
    let status = node.quorum_status().await;
    let other = status.voters.iter().find(|voter| voter.id != node.id);
    let address = other.and_then(|other| status.addresses.get(&other.id));
    if let Some(address) = address {
        log::warn!(
            "the quorum has other voters, but this node's configuration names none; if it loses its disk, it will create a separate cluster. Add controller.quorum.bootstrap.servers={address}"
        );
    }
    address.is_some()
}

async fn poll(node: &QuorumNode, poller: u8) {
    let mut leader = None;
    let mut pending_response = None;
    loop {
        let poll = ObserverPoll {
            poller,
            response: pending_response.take(),
        };
        let Some(target) = leader else {
            leader = node.discover_leader().await;
            if leader.is_none() {
                tokio::time::sleep(RETRY).await;
            }
            continue;
        };
        match node
            .send_request(target, RequestKind::ObserverPoll, poll.write())
            .await
        {
            Ok(request) => {
                if let Some((ticket, request)) = decode_poll_response(request) {
                    let response = handle_locally(node, request).await;
                    pending_response = response.map(|response| (ticket, response));
                }
            }
            Err(_) => {
                leader = None;
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// Passes a Raft request to the local quorum actor and returns its response.
async fn handle_locally(node: &QuorumNode, request: Bytes) -> Option<Bytes> {
    let local_actors = node.local_actors()?;
    let pending_response = local_actors
        .quorum
        .send(HandlePeerRequest(request.into()))
        .await;
    Some(pending_response.ok()?.ok()?.into())
}
