//! The services that a broker provides to its web console.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;

use super::openid::OpenIdProvider;
use crate::embedding::InProcess;
use crate::handles::{Handles, LoginRules};
use crate::monitoring::{ClusterReports, Query, Report, Reporter};
use crate::sites::logins::Logins;
use milena_actors::partition::settings::SettingsSource;
use milena_actors::runtime::clock::Clock;
use milena_api::authorization::{Authorization, DenialLogging};
use milena_api::connection::IN_PROCESS;
use milena_client::{Client, ClientError};
use milena_console::{
    Caller, Excerpt, GroupLag, Host, IdentityProvider, ImpairedPartition, Impairment, LocalFuture,
    Login, NodeReport, Subject, TopicActivity, TopicLag, TopicSummary,
};
use milena_metadata::{Image, ResourceKind, TopicImage, table_settings};
use milena_net::connector::Random;
use milena_security::Principal;
use milena_security::acl::{AclOperation, ResourceType};
use milena_security::identity::Groups;
use milena_telemetry::table_metrics::TableStatus;
use milena_wire::CollectTree as _;
use milena_wire::model::health::ClusterHealth;
use milena_wire::model::{BrokerId, Timestamp, TopicPartition};

/// Short timeouts, so that a page still loads while a broker does not respond.
const CLIENT_SETTINGS: &[(&str, &str)] = &[
    ("client.id", "milena-console"),
    ("request.timeout.ms", "2000"),
    ("default.api.timeout.ms", "4000"),
];

/// Implements [`Host`] on the console's thread.
pub(super) struct BrokerHost {
    in_process: Arc<InProcess>,
    authorization: Option<Arc<Authorization>>,
    logins: Logins,
    provider: Option<OpenIdProvider>,
    reports: ClusterReports,
    reporter: Reporter,
    image: Arc<ArcSwap<Image>>,
    settings: SettingsSource,
    clock: Clock,
    random: Random,
}

impl BrokerHost {
    pub(super) fn new(
        handles: Handles,
        logins: &LoginRules,
        in_process: Arc<InProcess>,
        provider: Option<OpenIdProvider>,
    ) -> BrokerHost {
        BrokerHost {
            in_process,
            logins: Logins(logins.authenticators(&handles)),
            provider,
            authorization: handles.authorization,
            reports: ClusterReports::new(handles.reporter.clone()),
            reporter: handles.reporter,
            image: handles.image,
            settings: handles.settings,
            clock: handles.clock,
            random: handles.random,
        }
    }
}

impl Host for BrokerHost {
    fn now(&self) -> Timestamp {
        self.clock.wall()
    }

    fn random(&self) -> [u8; 16] {
        (self.random)()
    }

    fn authenticate<'a>(
        &'a self,
        user: &'a str,
        password: &'a str,
    ) -> LocalFuture<'a, Option<Login>> {
        Box::pin(async move { self.logins.authenticate(user, password) })
    }

    fn identity_provider(&self) -> Option<&dyn IdentityProvider> {
        Some(self.provider.as_ref()?)
    }

    fn is_current(&self, login: &Login) -> bool {
        self.logins.is_current(login)
    }

    fn client(&self, caller: &Caller) -> Result<Client, ClientError> {
        self.in_process.client(caller.identity(), CLIENT_SETTINGS)
    }

    fn permits(
        &self,
        caller: &Caller,
        operation: AclOperation,
        resource: ResourceType,
        name: &str,
    ) -> bool {
        self.authorization.as_ref().is_none_or(|authorization| {
            let identity = caller.identity();
            let action = identity.action(operation, resource, name);
            authorization.allows(&action, &identity.groups, "Console", DenialLogging::Silent)
        })
    }

    fn addresses(&self, broker: BrokerId) -> Vec<String> {
        let image = self.in_process.image.load();
        let broker = image.brokers.get(&broker).into_iter();
        broker
            .flat_map(|broker| &broker.endpoints)
            .filter(|endpoint| endpoint.listener != IN_PROCESS)
            .map(|endpoint| {
                if endpoint.host.contains(':') {
                    format!("[{}]:{}", endpoint.host, endpoint.port)
                } else {
                    format!("{}:{}", endpoint.host, endpoint.port)
                }
            })
            .collect()
    }

    fn groups_of(&self, user: &Principal) -> Groups {
        self.in_process
            .image
            .load()
            .security
            .members
            .groups_of(user)
            .clone()
    }

    fn topics(&self) -> Vec<TopicSummary> {
        let image = self.in_process.image.load_full();
        image
            .topics
            .values()
            .map(|topic| {
                summary(topic, || {
                    (self.settings)(&image, &topic.name).min_insync_replicas
                })
            })
            .collect()
    }

    fn is_compacted(&self, topic: &str) -> bool {
        (self.settings)(&self.image.load(), topic).compacts
    }

    fn mirror_of(&self, topic: &str) -> Option<String> {
        let image = self.image.load();
        let id = &image.topic(topic)?.id;
        let origin = image.mirrors.topics.get(id)?;
        image.is_mirrored(id).then(|| origin.mirror.clone())
    }

    fn table<'a>(&'a self, topic: &'a str) -> Option<LocalFuture<'a, Option<TableStatus>>> {
        let image = self.image.load();
        let values = image.config(ResourceKind::Topic, topic)?;
        values
            .get(table_settings::ENABLE)
            .filter(|value| table_settings::is_true(value))?;
        let writer = image.topic(topic)?.partition(0)?.leader;
        Some(Box::pin(async move {
            let query = Query::Table(topic.to_owned());
            let mut reports = self
                .reports
                .collect_from(&[writer], &query, Duration::from_secs(2))
                .await;
            reports.remove(&writer)??.table
        }))
    }

    fn health(&self) -> LocalFuture<'_, Option<ClusterHealth>> {
        Box::pin(self.reporter.cluster_health())
    }

    fn staleness(&self) -> LocalFuture<'_, Option<String>> {
        Box::pin(self.reporter.staleness())
    }

    fn group_lag<'a>(&'a self, group: &'a str) -> LocalFuture<'a, Option<GroupLag>> {
        Box::pin(async move {
            let reports = self.reports.collect(&Query::Group(group.to_owned())).await;
            let group = Report::newest_group(reports.into_iter().filter_map(|(_, it)| it))?;
            let is_partial = group.is_partial();
            let partitions = group.partitions.into_iter();
            Some(GroupLag {
                partitions: partitions
                    .map(|row| (TopicPartition::new(row.topic, row.partition), row.lag))
                    .collect_tree(),
                remainder: group.remainder.by_topic,
                is_partial,
            })
        })
    }

    fn history<'a>(
        &'a self,
        subject: Subject,
        skipped: &'a [BrokerId],
    ) -> LocalFuture<'a, Vec<(BrokerId, Option<Excerpt>)>> {
        Box::pin(async move {
            let reports = self
                .reports
                .collect_except(&Query::History(subject), skipped)
                .await;
            reports
                .into_iter()
                .map(|(broker, report)| (broker, report.and_then(|it| it.history)))
                .collect()
        })
    }

    fn reports(&self) -> LocalFuture<'_, Vec<(BrokerId, Option<NodeReport>)>> {
        Box::pin(async move {
            let reports = self.reports.collect(&Query::Summary).await;
            let received = reports.iter().filter_map(|(_, report)| report.as_ref());
            let is_lag_partial = !Report::cover_all_groups(received, &self.image.load());
            reports
                .into_iter()
                .map(|(broker, report)| (broker, report.map(|it| node_report(it, is_lag_partial))))
                .collect()
        })
    }
}

/// `min_isr` is called only for a topic with a missing replica, because it resolves all settings.
fn summary(topic: &TopicImage, min_isr: impl FnOnce() -> i32) -> TopicSummary {
    let min_isr = LazyCell::new(|| usize::try_from(min_isr()).unwrap_or(1));
    let mut summary = TopicSummary {
        name: topic.name.to_string(),
        partitions: topic.partitions.len(),
        replication_factor: topic.partitions.first().map_or(0, |it| it.replicas.len()),
        ..TopicSummary::default()
    };
    for (index, partition) in (0..).zip(&topic.partitions) {
        let has_leader = partition.leader != BrokerId::NONE;
        summary.not_preferred +=
            usize::from(has_leader && partition.replicas.first() != Some(&partition.leader));
        // Replicas that a reassignment is still adding do not count as missing.
        let is_present =
            |id: &BrokerId| partition.isr.contains(id) || partition.special().adding.contains(id);
        let replicas = partition.replicas.iter().copied();
        let missing: Vec<_> = replicas
            .filter(|id| !(has_leader && is_present(id)))
            .collect();
        let impairment = if !has_leader {
            Impairment::Offline
        } else if missing.is_empty() {
            continue;
        } else if partition.isr.len() < partition.required_isr(*min_isr) {
            Impairment::UnderMinIsr
        } else {
            Impairment::UnderReplicated
        };
        summary.impaired.push(ImpairedPartition {
            index,
            impairment,
            missing,
        });
    }
    summary
}

fn node_report(report: Report, is_lag_partial: bool) -> NodeReport {
    let topics = report.topics.into_iter().map(|topic| TopicActivity {
        topic: topic.topic,
        bytes_in: topic.bytes_in,
        bytes_out: topic.bytes_out,
        records_in: topic.records_in,
        rates: topic.rates.unwrap_or_default(),
        local_bytes: topic.local_bytes,
        tiered_bytes: topic.tiered_bytes,
        offsets: topic.offsets,
        counted_partitions: topic.counted_partitions,
    });
    let lags = report.lags.into_iter().map(|lag| TopicLag {
        group: lag.group.to_string(),
        topic: lag.topic.to_string(),
        lag: lag.lag,
        blocked: lag.blocked,
        is_inactive: lag.is_inactive,
    });
    NodeReport {
        topics: topics.collect(),
        has_rates: report.has_rates,
        lags: lags.collect(),
        is_lag_partial,
        problem: report.problem,
        is_unsupported: report.is_unsupported,
    }
}
