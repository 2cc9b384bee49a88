//! What a node of a cluster does as long as it runs: it tells the leader of the quorum that it is there, and,
//! if nobody can connect to it, fetches what it is asked.
//!
//! Started with the quorum. Invariant: both end with the signal that the controller listener closes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::forming::{Missing, look_for_voters};
use super::node::QuorumNode;
use super::node_messages::Question;
use super::visitors::{FETCHERS, Fetch, read_question};
use milena_actors::quorum::{AnswerPeer, ChangeMember, MemberError};
use milena_net::Shutdown;

/// How often the leader is told.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long until it is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// Starts it.
pub(super) fn begin(node: &Arc<QuorumNode>, shutdown: &Shutdown) {
    let (attending, end) = (Arc::clone(node), shutdown.clone());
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
        let (fetching, end) = (Arc::clone(node), shutdown.clone());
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
    let attend = ChangeMember::Attend {
        node: node.id,
        address: node.address.clone(),
        votes: node.votes,
    };
    let wait = || Missing::new("the metadata quorum has no leader, and waits for");
    let mut missing = wait();
    let mut is_safe = !node.names_only_itself;
    loop {
        match node.change_member(&attend).await {
            Ok(()) => {
                missing = wait();
                is_safe = is_safe || warn_that_none_is_named(node).await;
                tokio::time::sleep(INTERVAL).await;
            }
            // The leader is there, and busy with another change.
            Err(error @ (MemberError::NotDone(_) | MemberError::Busy)) => {
                log::debug!("the quorum has not noted yet that this node runs: {error}");
                tokio::time::sleep(RETRY).await;
            }
            Err(_) => {
                look_for_voters(node, &mut missing).await;
                missing.pause().await;
            }
        }
    }
}

/// Says what this node needs whose configuration names no other one, as soon as there are other voters.
async fn warn_that_none_is_named(node: &QuorumNode) -> bool {
    let status = node.quorum_status().await;
    let other = status.voters.iter().find(|voter| voter.id != node.id);
    let address = other.and_then(|other| status.addresses.get(&other.id));
    if let Some(address) = address {
        log::warn!(
            "other nodes vote as well, and the configuration names none: should this node lose its disk, it would begin a cluster of its own; add controller.quorum.bootstrap.servers={address}"
        );
    }
    address.is_some()
}

async fn fetch(node: &QuorumNode, fetcher: u8) {
    let (mut leader, mut answer) = (None, None);
    loop {
        let fetch = Fetch {
            fetcher,
            answer: answer.take(),
        };
        let Some(asked) = leader else {
            leader = node.leader_as_others_say().await;
            if leader.is_none() {
                tokio::time::sleep(RETRY).await;
            }
            continue;
        };
        match node.ask(asked, Question::Fetch, fetch.write()).await {
            Ok(question) => {
                if let Some((ticket, question)) = read_question(question) {
                    let answered = answer_here(node, question).await;
                    answer = answered.map(|answered| (ticket, answered));
                }
            }
            Err(_) => {
                leader = None;
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// The answer of this node's quorum, as soon as it has one.
async fn answer_here(node: &QuorumNode, question: Bytes) -> Option<Bytes> {
    let answering = node.answering()?;
    let answer = answering.quorum.send(AnswerPeer(question.into())).await;
    Some(answer.ok()?.ok()?.into())
}
