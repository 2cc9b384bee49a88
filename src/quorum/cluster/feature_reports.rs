//! The feature levels that other nodes have reported to this one.

use std::collections::{BTreeMap, BTreeSet};

use super::node_messages::Sender;
use milena_metadata::Refusal;
use milena_metadata::controller::{
    FEATURES, FeatureUpdate, RECORDS_VERSION, SHARE_VERSION, STREAMS_VERSION,
};
use milena_wire::codec::{CodecError, decode};
use milena_wire::model::{BrokerId, Uuid};

/// The highest levels of the last release that sent no reports. It limits no other feature.
const UNREPORTED: [(&str, i16); 3] = [
    (RECORDS_VERSION, 3),
    (SHARE_VERSION, 0),
    (STREAMS_VERSION, 0),
];

/// The maximum number of nodes whose reports are kept.
const REPORTS_MAX: usize = 10_000;
/// The maximum number of nodes that a refusal names.
const NAMED_MAX: usize = 5;

/// The highest level of each feature.
pub(super) type Levels = BTreeMap<String, i16>;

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

    pub(super) fn check(
        &self,
        nodes: &BTreeSet<BrokerId>,
        updates: &[&FeatureUpdate],
    ) -> Result<(), Refusal> {
        for update in updates {
            let lacking = nodes.iter().filter(|node| !self.supports(**node, update));
            let named = lacking
                .take(NAMED_MAX)
                .map(|node| format!("Node {node} is stopped or runs an older release. "));
            let named = String::from_iter(named);
            if !named.is_empty() {
                return Err(Refusal::InvalidUpdateVersion(format!(
                    "Invalid update version {} for feature {}. {named}Upgrade and start each such node, or unregister it.",
                    update.level, update.feature
                )));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use milena_metadata::controller::{GROUP_VERSION, UpgradeType};
    use milena_wire::codec::encode;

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
