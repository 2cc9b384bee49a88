//! The use of the limits on metadata and their largest holders, for the health check.

use std::borrow::Cow;

use super::{IMAGES, Usage, config_bytes, stored_bytes};
use crate::controller::Controller;
use crate::records::{MetadataRecord, ResourceKind};
use milena_wire::model::BrokerId;
use milena_wire::model::ledger::{Family, Level, largest_sum};

/// A controller's view of the limits. Finding a largest holder visits the whole image.
pub struct Capacity<'a> {
    controller: &'a Controller,
    usage: Cow<'a, Usage>,
}

impl Controller {
    /// Returns the use of the limits in the planned image.
    pub fn capacity(&self) -> Capacity<'_> {
        let usage = if self.stale {
            Cow::Owned(Usage::of(self.planned()))
        } else {
            Cow::Borrowed(&self.usage)
        };
        Capacity {
            controller: self,
            usage,
        }
    }
}

impl Capacity<'_> {
    fn fullest_broker(&self) -> Option<(BrokerId, Level)> {
        let level = |id| {
            let held = self.usage.replicas.of(id);
            (id, Level::new(held, self.controller.partitions_max(id)))
        };
        let brokers = self.controller.planned().brokers.keys().copied();
        brokers.map(level).max_by_key(|(_, level)| level.percent())
    }

    /// Returns the replicas of the broker that is closest to its limit.
    pub fn partitions(&self) -> Level {
        Level {
            refusals: self.controller.refusals.partitions.get(),
            ..self.fullest_broker().map(|it| it.1).unwrap_or_default()
        }
    }

    /// Returns the family of topics with the most replicas on that broker.
    pub fn largest_topics(&self) -> Option<(String, usize)> {
        let (broker, _) = self.fullest_broker()?;
        let topics = self.controller.planned().topics.values();
        let (family, count) = largest_sum(topics.map(|topic| {
            let partitions = topic.partitions.iter();
            let hosted = partitions.filter(|it| it.replicas.contains(&broker));
            (Family::of(&topic.name), hosted.count())
        }))?;
        Some((format!("{family} on broker {broker}"), count))
    }

    /// Returns the memory of the settings.
    pub fn settings(&self) -> Level {
        let max = self.controller.settings_bytes_max();
        Level {
            refusals: self.controller.refusals.settings.get(),
            ..Level::new(IMAGES * self.usage.settings_bytes, max)
        }
    }

    /// Returns the kind of settings that takes the most memory.
    pub fn largest_settings(&self) -> Option<(String, usize)> {
        let image = self.controller.planned();
        let configs = image.configs.iter().map(|(resource, values)| {
            let kind = match resource.kind {
                ResourceKind::Topic => "topic configurations",
                ResourceKind::Broker => "broker configurations",
                ResourceKind::Group => "group configurations",
                ResourceKind::ClientMetrics => "subscriptions to client metrics",
            };
            (kind, config_bytes(resource, values))
        });
        let security = image.security.to_records().map(|record| {
            let kind = match record {
                MetadataRecord::Acl { .. } => "ACLs",
                MetadataRecord::ScramCredential { .. } => "SCRAM credentials",
                MetadataRecord::ClientQuota { .. } => "client quotas",
                _ => "delegation tokens",
            };
            (kind, stored_bytes(&record))
        });
        let (kind, bytes) = largest_sum(configs.chain(security))?;
        Some((kind.to_owned(), IMAGES * bytes))
    }
}
