//! The connections to a mirror's source, and its topics as its metadata shows them.
//!
//! Invariant: metadata of a cluster other than the expected one is an error.

mod aws_iam;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::MirrorError;
use crate::settings::Settings;
use milena_actors::runtime::clock::Clock;
use milena_client::{Admin, ClientError, IsolationLevel, OffsetSpec};
use milena_net::Network;
use milena_net::connector::Random;
use milena_security::sasl::kerberos::TicketSource;
use milena_wire::CollectTree as _;
use milena_wire::model::mirror::Properties;
use milena_wire::model::{
    BrokerId, ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition, shown,
};
use milena_wire::protocol::messages::metadata_response::MetadataResponseTopic;
use milena_wire::protocol::messages::model_uuid;

/// The settings of a mirror's clients, unless its properties have others.
pub(crate) const CLIENT_DEFAULTS: [(&str, &str); 3] = [
    ("client.id", "milena-mirror"),
    ("request.timeout.ms", "10000"),
    ("default.api.timeout.ms", "10000"),
];

/// What a process provides for connections to other clusters.
#[derive(Clone)]
pub struct Outside {
    pub network: Arc<dyn Network>,
    pub random: Random,
    pub clock: Clock,
    pub response_bytes_max: usize,
    /// The sources of this process's AWS credentials that may be used.
    pub aws_credentials: Vec<String>,
    /// The keytabs that may be used; `None` allows any keytab and the ticket cache.
    pub keytabs: Option<Vec<String>>,
}

impl Outside {
    /// For a command, which acts with its user's own rights.
    pub fn of_this_process() -> Outside {
        Outside {
            network: Arc::new(milena_net::SystemNetwork),
            random: milena_client::system_random(),
            clock: Clock::system(),
            response_bytes_max: usize::MAX,
            aws_credentials: milena_tier::AwsIdentity::SOURCES
                .map(str::to_owned)
                .to_vec(),
            keytabs: None,
        }
    }
}

/// A cluster to copy from. It belongs to the thread that has opened it.
pub struct Source {
    pub(crate) admin: Admin,
    /// Opens connections that are encrypted and logged in.
    pub(crate) network: Arc<dyn Network>,
    pub(crate) outside: Outside,
    pub(crate) properties: Properties,
    pub(crate) settings: Settings,
    /// `None` before the mirror exists.
    cluster_id: Option<String>,
}

/// The metadata of a source at one time.
#[derive(Debug, Default)]
pub(crate) struct SourceView {
    pub(crate) cluster_id: String,
    pub(crate) brokers: BTreeMap<BrokerId, (String, u16)>,
    pub(crate) topics: BTreeMap<String, SourceTopic>,
}

#[derive(Debug)]
pub(crate) struct SourceTopic {
    pub(crate) error: ErrorCode,
    /// Zero if the source has no topic ids.
    pub(crate) id: TopicId,
    /// The leader of each partition, and its epoch.
    pub(crate) leaders: BTreeMap<i32, (BrokerId, LeaderEpoch)>,
    pub(crate) replication_factor: usize,
    /// The bits of the authorized operations, if the source has reported them.
    pub(crate) permissions: Option<i32>,
}

impl SourceTopic {
    fn of(topic: MetadataResponseTopic) -> SourceTopic {
        let leaders = topic.partitions.iter().map(|it| {
            let leader = (BrokerId(it.leader_id), LeaderEpoch(it.leader_epoch));
            (it.partition_index, leader)
        });
        let factors = topic.partitions.iter().map(|it| it.replica_nodes.len());
        SourceTopic {
            error: ErrorCode::from_code(topic.error_code).unwrap_or(ErrorCode::UnknownServerError),
            id: model_uuid(topic.topic_id),
            leaders: leaders.collect_tree(),
            replication_factor: factors.min().unwrap_or(1),
            permissions: Some(topic.topic_authorized_operations).filter(|it| *it != i32::MIN),
        }
    }

    /// Whether it may be the topic with this id. A source can gain ids in an upgrade.
    pub(crate) fn may_be(&self, id: TopicId) -> bool {
        self.id == id || self.id.is_zero() || id.is_zero()
    }
}

impl SourceView {
    pub(crate) fn of(response: milena_wire::protocol::messages::MetadataResponse) -> SourceView {
        let brokers = response.brokers.iter().filter_map(|it| {
            let address = (it.host.to_string(), u16::try_from(it.port).ok()?);
            Some((BrokerId(it.node_id), address))
        });
        let brokers = brokers.collect_tree();
        let topics = response.topics.into_iter();
        let topics =
            topics.filter_map(|it| Some((it.name.as_ref()?.to_string(), SourceTopic::of(it))));
        SourceView {
            cluster_id: response
                .cluster_id
                .as_deref()
                .unwrap_or_default()
                .to_owned(),
            brokers,
            topics: topics.collect_tree(),
        }
    }

    /// Returns a topic if it is readable and still the one with this id.
    pub(crate) fn topic(&self, name: &str, id: TopicId) -> Option<&SourceTopic> {
        let topic = self.topics.get(name)?;
        (topic.error == ErrorCode::None && topic.may_be(id)).then_some(topic)
    }

    pub(crate) fn partitions(&self) -> impl Iterator<Item = TopicPartition> {
        self.topics.iter().flat_map(|(name, topic)| {
            let name: Arc<str> = name.as_str().into();
            let indexes = topic.leaders.keys();
            indexes.map(move |index| TopicPartition::new(Arc::clone(&name), *index))
        })
    }

    pub(crate) fn check_cluster(&self, expected: &str) -> Result<(), MirrorError> {
        if self.cluster_id == expected {
            return Ok(());
        }
        Err(MirrorError::OtherCluster {
            found: self.cluster_id.clone(),
            expected: expected.to_owned(),
        })
    }
}

impl Source {
    /// Validates the properties. It opens no connection, and needs a thread with a `LocalSet`.
    ///
    /// # Errors
    /// [`MirrorError::Invalid`], which names the key.
    pub fn open(
        outside: &Outside,
        properties: &Properties,
        cluster_id: Option<&str>,
    ) -> Result<Source, MirrorError> {
        let settings = Settings::parse(properties)?;
        let given = properties.0.iter().map(|(key, value)| (&**key, &**value));
        let mut client: Vec<_> = CLIENT_DEFAULTS.into_iter().chain(given).collect();
        client.retain(|(key, _)| *key != "bootstrap.controllers");
        let mut network = Arc::clone(&outside.network);
        if aws_iam::is_requested(properties) {
            network = aws_iam::network(outside, properties)?;
            client.push(("security.protocol", "PLAINTEXT"));
        }
        if let Some(allowed) = &outside.keytabs {
            check_keytabs(&client, allowed)?;
        }
        let random = Arc::clone(&outside.random);
        let (admin, network) =
            Admin::on_this_thread(network, random, &client, outside.response_bytes_max)
                .map_err(|error| MirrorError::Invalid(error.to_string()))?;
        Ok(Source {
            admin,
            network,
            outside: outside.clone(),
            properties: properties.clone(),
            settings,
            cluster_id: cluster_id.map(str::to_owned),
        })
    }

    /// Returns a warning about the properties that are valid for Java's clients, and ignored here.
    pub(crate) fn ignored_properties(&self) -> Option<String> {
        aws_iam::ignored_options(&self.properties)
    }

    /// Returns the metadata of some topics, or of all.
    pub(crate) async fn view(
        &self,
        topics: Option<Vec<String>>,
    ) -> Result<SourceView, MirrorError> {
        self.view_with(topics, false).await
    }

    pub(crate) async fn view_with(
        &self,
        topics: Option<Vec<String>>,
        with_permissions: bool,
    ) -> Result<SourceView, MirrorError> {
        let response = self.admin.metadata(topics, with_permissions).await;
        let view = SourceView::of(response.map_err(MirrorError::Source)?);
        if let Some(expected) = &self.cluster_id {
            view.check_cluster(expected)?;
        }
        Ok(view)
    }
}

/// Rejects a Kerberos login that would use a file of the broker without its operator's consent.
fn check_keytabs(client: &[(&str, &str)], allowed: &[String]) -> Result<(), MirrorError> {
    let Some(login) = milena_client::kerberos_login(client) else {
        return Ok(());
    };
    let refusal = login.sources.iter().find_map(|source| match source {
        TicketSource::Keytab(path) if allowed.contains(path) => None,
        TicketSource::Keytab(path) => Some(format!(
            "the keytab {} is not in milena.mirror.kerberos.keytabs; install it on every broker, and list it there",
            shown(path)
        )),
        TicketSource::Cache { .. } => Some(
            "a mirror cannot use a ticket cache; set useKeyTab=true without useTicketCache, and list the keytab in milena.mirror.kerberos.keytabs".to_owned(),
        ),
    });
    refusal.map_or(Ok(()), |message| Err(MirrorError::Invalid(message)))
}

/// A position in each partition.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Bound {
    Start,
    /// The high watermark.
    End,
    /// The last stable offset.
    StableEnd,
}

pub(crate) type Offsets = BTreeMap<TopicPartition, Offset>;

/// Returns a bound of each partition that reports it, and the error of one that does not.
pub(crate) async fn known_bounds(
    admin: &Admin,
    partitions: &[TopicPartition],
    bound: Bound,
) -> (Offsets, Option<ClientError>) {
    let (spec, isolation) = match bound {
        Bound::Start => (OffsetSpec::Earliest, IsolationLevel::ReadUncommitted),
        Bound::End => (OffsetSpec::Latest, IsolationLevel::ReadUncommitted),
        Bound::StableEnd => (OffsetSpec::Latest, IsolationLevel::ReadCommitted),
    };
    let wanted = partitions.iter().map(|it| (it.clone(), spec));
    let mut listed = match admin.list_offsets(wanted.collect_tree(), isolation).await {
        Ok(listed) => listed,
        Err(error) => return (Offsets::new(), Some(error)),
    };
    let mut offsets = Offsets::new();
    let mut failure = None;
    for partition in partitions {
        match listed
            .remove(partition)
            .map(|found| found.map(|it| it.offset))
        {
            Some(Ok(Some(offset))) => drop(offsets.insert(partition.clone(), offset)),
            Some(Err(error)) => failure = Some(format!("{partition}: {error}")),
            _ => failure = Some(format!("{partition} reports no offset")),
        }
    }
    (offsets, failure.map(ClientError::Unreachable))
}

/// Returns a bound of each of these distinct partitions.
pub(crate) async fn bounds(
    admin: &Admin,
    partitions: &[TopicPartition],
    bound: Bound,
) -> Result<Offsets, ClientError> {
    let (offsets, failure) = known_bounds(admin, partitions, bound).await;
    failure.map_or(Ok(offsets), Err)
}
