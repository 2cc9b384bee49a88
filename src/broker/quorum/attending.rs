//! The background tasks of a cluster node: it announces itself to the quorum's leader and, if it
//! has no controller listener, long-polls the leader for Raft requests.
//!
//! They start with the quorum, and stop on the shutdown signal of the controller listener.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::forming::{Missing, look_for_voters};
use super::node::QuorumNode;
use super::node_messages::Question;
use super::visitors::{FETCHERS, Fetch, read_question};
use milena_actors::quorum::{ChangeMember, HandlePeerRequest, MemberError};
use milena_net::Shutdown;

/// The interval between announcements.
const INTERVAL: Duration = Duration::from_secs(1);
/// The delay before a retry.
const RETRY: Duration = Duration::from_millis(100);

/// Spawns the tasks.
pub(super) fn begin(node: &Arc<QuorumNode>, shutdown: &Shutdown) {
    let attending = Arc::clone(node);
    let end = shutdown.clone();
    actix_rt::spawn(async move {
        tokio::select! {
            biased;
            () = end.begun() => {}
            () = attend(&attending) => {}
        }
    });
    if !node.address.is_empty() {
        return;
    }
    for fetcher in 0..FETCHERS {
        let fetching = Arc::clone(node);
        let end = shutdown.clone();
        actix_rt::spawn(async move {
            tokio::select! {
                biased;
                () = end.begun() => {}
                () = fetch(&fetching, fetcher) => {}
            }
        });
    }
}

async fn attend(node: &QuorumNode) {
    let attend = ChangeMember::Announce {
        node: node.id,
        address: node.address.clone(),
        votes: node.votes,
    };
    let wait = || Missing::new("the metadata quorum has no leader; waiting for");
    let mut missing = wait();
    let mut is_checked = !node.names_only_itself;
    loop {
        match node.change_member(&attend).await {
            Ok(()) => {
                missing = wait();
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
                missing.pause().await;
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

async fn fetch(node: &QuorumNode, fetcher: u8) {
    let mut leader = None;
    let mut answer = None;
    loop {
        let fetch = Fetch {
            fetcher,
            answer: answer.take(),
        };
        let Some(target) = leader else {
            leader = node.leader_as_others_say().await;
            if leader.is_none() {
                tokio::time::sleep(RETRY).await;
            }
            continue;
        };
        match node
            .send_request(target, Question::Fetch, fetch.write())
            .await
        {
            Ok(question) => {
                if let Some((ticket, question)) = read_question(question) {
                    let response = handle_locally(node, question).await;
                    answer = response.map(|response| (ticket, response));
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
async fn handle_locally(node: &QuorumNode, question: Bytes) -> Option<Bytes> {
    let answering = node.answering()?;
    let answer = answering
        .quorum
        .send(HandlePeerRequest(question.into()))
        .await;
    Some(answer.ok()?.ok()?.into())
}
