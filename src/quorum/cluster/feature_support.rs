//! Prevents a feature upgrade while a node may not support the new level.
//!
//! Each node reports its highest levels to every new leader of the quorum, which keeps them in
//! memory and checks UpdateFeatures against them. Invariant: a node without a report, because it is
//! stopped or too old to send one, counts as supporting only [`UNREPORTED`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use super::node::QuorumNode;
use super::node_messages::{RequestKind, Sender};
use crate::metadata::GetImage;
use milena_metadata::Refusal;
use milena_metadata::controller::{
    FEATURES, FeatureUpdate, RECORDS_VERSION, Request, SHARE_VERSION, STREAMS_VERSION,
};
use milena_wire::codec::{CodecError, decode, encode};
use milena_wire::model::{BrokerId, Uuid};

/// The highest levels of the last release that sent no reports. It limits no other feature.
const UNREPORTED: [(&str, i16); 3] = [
    (RECORDS_VERSION, 3),
    (SHARE_VERSION, 0),
    (STREAMS_VERSION, 0),
];
/// How long a check waits for the reports that follow an election or a restart.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The maximum number of nodes whose reports are kept.
const REPORTS_MAX: usize = 10_000;

/// The highest level of each feature.
type Levels = BTreeMap<String, i16>;

/// The levels that other nodes have reported, with the incarnation that did.
#[derive(Debug, Default)]
pub(super) struct FeatureReports(BTreeMap<BrokerId, (Uuid, Levels)>);

impl FeatureReports {
    /// Records the payload of a [`RequestKind::Features`] request.
    pub(super) fn record(&mut self, sender: &Sender, payload: &[u8]) -> Result<(), CodecError> {
        let mut levels: Levels = decode(payload)?;
        levels.retain(|feature, _| FEATURES.iter().any(|(name, ..)| name == feature));
        if self.0.len() < REPORTS_MAX || self.0.contains_key(&sender.node) {
            self.0.insert(sender.node, (sender.incarnation_id, levels));
        }
        Ok(())
    }

    /// Discards a report from before the sender's restart, which may have been a downgrade.
    pub(super) fn discard_stale(&mut self, sender: &Sender) {
        let report = self.0.get(&sender.node);
        if report.is_some_and(|(incarnation, _)| *incarnation != sender.incarnation_id) {
            self.0.remove(&sender.node);
        }
    }

    fn supports(&self, node: BrokerId, update: &FeatureUpdate) -> bool {
        match self.0.get(&node) {
            Some((_, levels)) => levels.get(&update.feature) >= Some(&update.level),
            None => UNREPORTED
                .iter()
                .all(|(name, highest)| *name != update.feature || update.level <= *highest),
        }
    }

    fn check(&self, nodes: &BTreeSet<BrokerId>, updates: &[&FeatureUpdate]) -> Result<(), Refusal> {
        for update in updates {
            if let Some(node) = nodes.iter().find(|node| !self.supports(**node, update)) {
                return Err(Refusal::InvalidUpdateVersion(format!(
                    "Invalid update version {} for feature {}. Node {node} is stopped or runs an older release. Upgrade and start it, or unregister it.",
                    update.level, update.feature
                )));
            }
        }
        Ok(())
    }
}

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
        let Ok(payload) = encode(&levels.collect::<Levels>()) else {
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
        let deadline = Instant::now() + REPORT_TIMEOUT;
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
            let others = nodes.copied().filter(|id| *id != self.id).collect();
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

#[cfg(test)]
mod tests {
    use super::*;
    use milena_metadata::controller::{GROUP_VERSION, UpgradeType};

    #[test]
    fn a_node_supports_what_its_current_incarnation_has_reported() {
        let sender = |incarnation| Sender {
            cluster: None,
            node: BrokerId(2),
            incarnation_id: Uuid([incarnation; 16]),
            to: None,
            address: String::new(),
        };
        let supports = |reports: &FeatureReports, feature: &str, level| {
            let update = FeatureUpdate {
                feature: feature.to_owned(),
                level,
                upgrade_type: UpgradeType::Upgrade,
            };
            reports.supports(BrokerId(2), &update)
        };
        let mut reports = FeatureReports::default();
        assert!(supports(&reports, GROUP_VERSION, 1) && supports(&reports, RECORDS_VERSION, 3));
        assert!(!supports(&reports, SHARE_VERSION, 1) && !supports(&reports, RECORDS_VERSION, 4));

        let levels = Levels::from([(SHARE_VERSION.to_owned(), 1)]);
        reports
            .record(&sender(1), &encode(&levels).unwrap())
            .unwrap();
        reports.discard_stale(&sender(1));
        assert!(supports(&reports, SHARE_VERSION, 1) && !supports(&reports, SHARE_VERSION, 2));

        reports.discard_stale(&sender(2));
        assert!(!supports(&reports, SHARE_VERSION, 1));
    }
}
