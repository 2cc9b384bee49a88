//! Prevents a feature upgrade while a node may not support the new level.
//!
//! Each node reports its highest levels to every new leader of the quorum, which keeps them in
//! memory and checks UpdateFeatures against them. Invariant: a node without a report, because it is
//! stopped or too old to send one, counts as supporting only the levels that
//! `feature_reports` assumes.

use std::time::Duration;

use tokio::time::Instant;

use super::feature_reports::Levels;
use super::node::QuorumNode;
use super::node_messages::RequestKind;
use crate::metadata::GetImage;
use milena_metadata::Refusal;
use milena_metadata::controller::{FEATURES, FeatureUpdate, Request};
use milena_wire::CollectTree as _;
use milena_wire::codec::encode;
use milena_wire::model::BrokerId;

/// How long a check waits for the reports that follow an election or a restart.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl QuorumNode {
    /// Reports this node's levels, unless the current leader and epoch are those in `reported_to`.
    pub(super) async fn report_features(&self, reported_to: &mut Option<(BrokerId, u64)>) {
        let status = self.quorum_status().await;
        let Some(leader) = status.leader.filter(|leader| *leader != self.id) else {
            return;
        };
        let current = Some((leader, status.leader_epoch));
        if *reported_to == current {
            return;
        }
        let levels = FEATURES
            .iter()
            .map(|(name, _, highest)| ((*name).to_owned(), *highest));
        let Ok(payload) = encode(&levels.collect_tree::<Levels>()) else {
            return;
        };
        let sent = self.send_request(leader, RequestKind::Features, payload.into());
        if sent.await.is_ok() {
            *reported_to = current;
        }
    }

    /// Rejects an UpdateFeatures request that another node may not support. Only the leader checks,
    /// because only it can apply the request.
    pub(super) async fn check_feature_support(&self, request: &Request) -> Result<(), Refusal> {
        let (Request::UpdateFeatures { updates, .. }, Some(local)) = (request, self.local_actors())
        else {
            return Ok(());
        };
        let deadline = Instant::now() + self.timeouts.extend(REPORT_TIMEOUT, 3);
        loop {
            let status = self.quorum_status().await;
            let image = local.metadata.send(GetImage).await.unwrap_or_default();
            if status.leader.is_some_and(|leader| leader != self.id) {
                return Ok(());
            }
            let controllers = status
                .addresses
                .iter()
                .filter(|(_, address)| !address.is_empty());
            let nodes = controllers.map(|(id, _)| id).chain(image.brokers.keys());
            let others = nodes.copied().filter(|id| *id != self.id).collect_tree();
            // The controller itself rejects the levels that this release does not know.
            let is_upgrade = |update: &&FeatureUpdate| {
                let current = image.features.get(&update.feature).copied().unwrap_or(0);
                FEATURES.iter().any(|(name, _, highest)| {
                    *name == update.feature && current < update.level && update.level <= *highest
                })
            };
            let upgrades: Vec<_> = updates.iter().filter(is_upgrade).collect();
            let result = self.state().feature_reports.check(&others, &upgrades);
            if result.is_ok() || Instant::now() >= deadline {
                return result;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}
