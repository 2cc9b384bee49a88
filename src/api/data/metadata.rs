//! Metadata: returns brokers, topics and partition leaders from the published image. Creates
//! missing topics if auto-creation is enabled.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use crate::audit;
use crate::cluster_view::ClusterView;
use crate::departed_brokers::{are_most_fenced, is_librdkafka};
use crate::gateway::Gateway;
use crate::internal_topics;
use crate::request_context::{
    OPERATIONS_OMITTED, Operation, RequestContext, Resource, authorize, authorize_quietly,
    authorized_operations,
};
use milena_actors::partition::leader_lease::LeaderLease;
use milena_metadata::controller::{NewTopic, Reply, Request};
use milena_metadata::topic_defaults::TopicDefaults;
use milena_metadata::topic_policy;
use milena_metadata::{Image, TopicImage};
use milena_net::in_turns;
use milena_wire::message;
use milena_wire::model::health::{Kind, Problem, Severity};
use milena_wire::model::{BrokerId, ErrorCode, is_internal, validate_topic_name};
use milena_wire::protocol::messages::metadata_request::MetadataRequestTopic;
use milena_wire::protocol::messages::metadata_response::{
    MetadataResponseBroker, MetadataResponsePartition, MetadataResponseTopic,
};
use milena_wire::protocol::messages::{
    MetadataRequest, MetadataResponse, StrBytes, Uuid, model_uuid, wire_uuid,
};

/// The first version in which an empty list means no topics. In version 0 it means all.
const FIRST_WITH_NULL_TOPICS: i16 = 1;
/// The first version whose clients know LISTENER_NOT_FOUND.
const FIRST_WITH_LISTENER_NOT_FOUND: i16 = 6;
/// The first version that supports lookup by topic id.
const FIRST_WITH_TOPIC_IDS: i16 = 12;
/// The versions that carry the cluster's authorized operations.
const WITH_CLUSTER_OPERATIONS: std::ops::RangeInclusive<i16> = 8..=10;
/// How long a request waits for auto-created topics. It is short because clients retry; Kafka does
/// not wait at all.
const CREATION_TIMEOUT: Duration = Duration::from_millis(500);

/// The topics that a request selects.
enum Wanted {
    All,
    /// The listed topics, deduplicated.
    Some(Vec<WantedTopic>),
}

#[derive(Clone, PartialEq, Eq, Hash)]
enum WantedTopic {
    Name(StrBytes),
    Id(Uuid),
}

pub(crate) async fn handle(
    gateway: &Gateway,
    request: MetadataRequest,
    version: i16,
    context: &RequestContext,
) -> MetadataResponse {
    if version < FIRST_WITH_TOPIC_IDS
        && let Some(refused) = refuse_ids(request.topics.as_deref())
    {
        return refused;
    }
    let listener = &*context.connection.listener;
    let creates = request.allow_auto_topic_creation && gateway.config.creates_topics;
    let with_operations = request.include_topic_authorized_operations;
    let lease = gateway.data.router.lease();
    let wanted = wanted(request.topics, version);
    let names_topics = matches!(wanted, Wanted::Some(_));
    let topics = match wanted {
        Wanted::All => {
            let image = gateway.image.load_full();
            let describer = TopicDescriber::new(&image, lease, version, with_operations, context);
            let topics = image
                .topic_ids
                .keys()
                .filter_map(|name| image.topic(name))
                .filter(|topic| {
                    authorize_quietly(context, Operation::Describe, Resource::Topic(&topic.name))
                })
                .map(|topic| describer.topic(topic));
            in_turns(topics).await
        }
        Wanted::Some(topics) => {
            let mut refused = hidden(&topics, context);
            if creates {
                create_missing(gateway, &topics, context, &mut refused).await;
            }
            // Reload the image, so that it includes the topics just created.
            let image = gateway.image.load_full();
            let describer = TopicDescriber::new(&image, lease, version, with_operations, context);
            in_turns(
                topics
                    .into_iter()
                    .map(|topic| describer.wanted(topic, &refused)),
            )
            .await
        }
    };
    let is_librdkafka = || {
        context
            .connection
            .software()
            .is_some_and(|it| is_librdkafka(&it))
    };
    let lists_departed = names_topics
        && !topics.is_empty()
        && !lease.is_expired()
        && (is_librdkafka() || are_most_fenced(&gateway.image.load()));
    let mut response = cluster(gateway, listener, lists_departed);
    response.topics = topics;
    if names_topics && lease.is_expired() {
        omit_if_useless(&mut response, gateway.config.broker_id);
    }
    if WITH_CLUSTER_OPERATIONS.contains(&version) && request.include_cluster_authorized_operations {
        response.cluster_authorized_operations = authorized_operations(context, Resource::Cluster);
    }
    response
}

/// Removes this broker, which has lost the controller, from a response in which it leads nothing
/// and a leader is missing. Clients prefer a connected broker for their next Metadata request, and
/// would never learn the new leader.
fn omit_if_useless(response: &mut MetadataResponse, own: BrokerId) {
    let has_leader = |id: BrokerId| {
        response
            .topics
            .iter()
            .flat_map(|topic| &topic.partitions)
            .any(|partition| partition.leader_id == id.0)
    };
    let other = response
        .brokers
        .iter()
        .find(|broker| broker.node_id != own.0);
    if let Some(other) = other
        && has_leader(BrokerId::NONE)
        && !has_leader(own)
    {
        response.controller_id = other.node_id;
        response.brokers.retain(|broker| broker.node_id != own.0);
    }
}

/// Returns an error response if a request uses topic ids, for versions that do not support them.
fn refuse_ids(topics: Option<&[MetadataRequestTopic]>) -> Option<MetadataResponse> {
    let topics = topics?;
    let by_id = |topic: &MetadataRequestTopic| topic.name.is_none() || !topic.topic_id.is_zero();
    topics.iter().any(by_id).then(|| {
        let refuse = |topic: &MetadataRequestTopic| {
            message!(MetadataResponseTopic {
                error_code: ErrorCode::InvalidRequest.code(),
                name: Some(topic.name.clone().unwrap_or_default()),
                topic_id: topic.topic_id,
                topic_authorized_operations: OPERATIONS_OMITTED,
            })
        };
        message!(MetadataResponse {
            topics: topics.iter().map(refuse).collect(),
            controller_id: -1,
        })
    })
}

fn wanted(topics: Option<Vec<MetadataRequestTopic>>, version: i16) -> Wanted {
    let Some(topics) = topics else {
        return Wanted::All;
    };
    if topics.is_empty() && version < FIRST_WITH_NULL_TOPICS {
        return Wanted::All;
    }
    let mut seen = HashSet::with_capacity(topics.len());
    Wanted::Some(
        topics
            .into_iter()
            .map(|topic| match topic.name {
                Some(name) if topic.topic_id.is_zero() => WantedTopic::Name(name),
                _ => WantedTopic::Id(topic.topic_id),
            })
            .filter(|topic| seen.insert(topic.clone()))
            .collect(),
    )
}

fn names(topics: &[WantedTopic]) -> impl Iterator<Item = &StrBytes> {
    topics.iter().filter_map(|topic| match topic {
        WantedTopic::Name(name) => Some(name),
        WantedTopic::Id(_) => None,
    })
}

/// The errors of topics that were requested by name.
type Refused = HashMap<StrBytes, ErrorCode>;

/// Returns the names that the client may not describe, whether or not the topics exist.
fn hidden(topics: &[WantedTopic], context: &RequestContext) -> Refused {
    let may = |name: &StrBytes| authorize(context, Operation::Describe, Resource::Topic(name));
    names(topics)
        .filter(|name| !may(name))
        .cloned()
        .map(|name| (name, ErrorCode::TopicAuthorizationFailed))
        .collect()
}

/// Auto-creates the missing topics. Adds invalid names, authorization failures and violations of the
/// topic policy to `refused`. Any other failure appears as UNKNOWN_TOPIC_OR_PARTITION, which clients retry.
async fn create_missing(
    gateway: &Gateway,
    topics: &[WantedTopic],
    context: &RequestContext,
    refused: &mut Refused,
) {
    let image = gateway.image.load_full();
    let missing = names(topics)
        .filter(|name| !refused.contains_key(*name) && image.topic(name).is_none())
        .filter(|name| validate_topic_name(name).is_ok());
    let may = |name: &&StrBytes| {
        authorize_quietly(context, Operation::Create, Resource::Cluster)
            || authorize(context, Operation::Create, Resource::Topic(name))
    };
    let (missing, forbidden): (Vec<&StrBytes>, Vec<&StrBytes>) = missing.partition(may);
    let forbidden = forbidden.into_iter().cloned();
    refused.extend(forbidden.map(|name| (name, ErrorCode::TopicAuthorizationFailed)));
    if missing.is_empty() {
        return;
    }
    let partitions = missing.len() * gateway.config.partitions_of_new_topics;
    // Metadata has no quota error, so this only throttles and never fails.
    let _ = context.charge_mutations(partitions, false, gateway.data.clock);
    let request = Request::CreateTopics {
        topics: missing
            .iter()
            .map(|name| new_topic(gateway, name))
            .collect(),
        validate_only: false,
    };
    let results = match gateway.controller.send(request, CREATION_TIMEOUT).await {
        Ok(Reply::CreateTopics(results)) => results,
        _ => Vec::new(),
    };
    for (index, name) in missing.iter().enumerate() {
        let result = results.get(index).map(|it| it.as_ref().err());
        audit::automatic_creation(context, name, result);
    }
    let mut failures = 0usize;
    let mut first = None;
    let mut unreported = None;
    for (name, result) in missing.into_iter().zip(results) {
        let Err(refusal) = result else { continue };
        match crate::errors::refusal_code(&refusal) {
            ErrorCode::TopicAlreadyExists => {}
            code @ ErrorCode::InvalidTopicException => {
                refused.insert(name.clone(), code);
            }
            code => {
                if topic_policy::has_refused(&refusal) {
                    refused.insert(name.clone(), code);
                }
                // A limit reports itself.
                if code != ErrorCode::PolicyViolation {
                    unreported.get_or_insert_with(|| refusal.to_string());
                }
                failures += 1;
                first.get_or_insert((name, refusal));
            }
        }
    }
    if let Some(reason) = unreported {
        report_failed_creation(gateway, &reason);
    }
    if let Some((name, refusal)) = first {
        // Log a single line, because a request may list a hundred thousand topics.
        gateway.warnings.warn(format_args!(
            "{failures} topics could not be created automatically, including {name}: {refusal}"
        ));
    }
}

/// Clients see only an unknown topic, and wait for it.
fn report_failed_creation(gateway: &Gateway, reason: &str) {
    let message = format!("topics cannot be created automatically: {reason}");
    let advice = "start the missing brokers, or lower default.replication.factor";
    let problem = Problem::new(Severity::Critical, Kind::TopicCreation, message, advice);
    let problems = gateway.data.router.problems();
    problems.raise_for(internal_topics::PROBLEM_DURATION, problem);
}

/// Internal topics have their own settings; all others get the broker's defaults.
fn new_topic(gateway: &Gateway, name: &str) -> NewTopic {
    if is_internal(name) {
        return internal_topics::definition(name, &gateway.config.tables, &gateway.image.load());
    }
    TopicDefaults::of_file(&gateway.config.tables).automatic_topic(name)
}

fn cluster(gateway: &Gateway, listener: &str, lists_departed: bool) -> MetadataResponse {
    let image = gateway.image.load();
    let view = ClusterView::new(&image, listener);
    let departed = lists_departed.then(|| gateway.departed_brokers.recent(&image));
    let departed = departed.iter().flat_map(|ids| {
        let fenced = view.fenced_brokers();
        fenced.filter(|(broker, _)| ids.contains(&broker.id))
    });
    let brokers = view
        .brokers()
        .chain(departed)
        .map(|(broker, endpoint)| {
            message!(MetadataResponseBroker {
                node_id: broker.id.0,
                host: endpoint.host.as_str().into(),
                port: i32::from(endpoint.port),
                rack: broker.rack.as_deref().map(StrBytes::from),
            })
        })
        .collect();
    message!(MetadataResponse {
        brokers: brokers,
        cluster_id: Some(gateway.config.cluster_id.as_str().into()),
        controller_id: view.controller(gateway.config.broker_id),
    })
}

/// Builds the topic entries of one response.
struct TopicDescriber<'a> {
    image: &'a Image,
    view: ClusterView<'a>,
    version: i16,
    with_operations: bool,
    context: &'a RequestContext,
}

impl<'a> TopicDescriber<'a> {
    fn new(
        image: &'a Image,
        lease: &'a LeaderLease,
        version: i16,
        with_operations: bool,
        context: &'a RequestContext,
    ) -> TopicDescriber<'a> {
        TopicDescriber {
            image,
            view: ClusterView::new(image, &context.connection.listener).with_lease(lease),
            version,
            with_operations,
            context,
        }
    }

    fn wanted(&self, topic: WantedTopic, refused: &Refused) -> MetadataResponseTopic {
        match topic {
            WantedTopic::Name(name) => match (refused.get(&name), self.image.topic(&name)) {
                (Some(error), _) => no_topic_of_name(name, *error),
                (None, Some(topic)) => self.topic(topic),
                (None, None) if validate_topic_name(&name).is_err() => {
                    no_topic_of_name(name, ErrorCode::InvalidTopicException)
                }
                (None, None) => no_topic_of_name(name, ErrorCode::UnknownTopicOrPartition),
            },
            WantedTopic::Id(id) => self.topic_by_id(id),
        }
    }

    fn topic_by_id(&self, id: Uuid) -> MetadataResponseTopic {
        let refuse = |code: ErrorCode, name| {
            message!(MetadataResponseTopic {
                error_code: code.code(),
                name: name,
                topic_id: id,
                topic_authorized_operations: OPERATIONS_OMITTED,
            })
        };
        if self.version < FIRST_WITH_TOPIC_IDS || id.is_zero() {
            return refuse(ErrorCode::InvalidRequest, Some(StrBytes::from("")));
        }
        let Some(topic) = self.image.topic_by_id(&model_uuid(id)) else {
            return refuse(ErrorCode::UnknownTopicId, None);
        };
        let described = Resource::Topic(&topic.name);
        if authorize(self.context, Operation::Describe, described) {
            self.topic(topic)
        } else {
            // The id is not secret, but the name is.
            refuse(ErrorCode::TopicAuthorizationFailed, None)
        }
    }

    /// Describes a topic. The caller has authorized it.
    fn topic(&self, topic: &TopicImage) -> MetadataResponseTopic {
        let partitions = (0..)
            .zip(&topic.partitions)
            .map(|(index, partition)| {
                let view = self.view.partition(partition);
                message!(MetadataResponsePartition {
                    error_code: self.partition_error(view.error).code(),
                    partition_index: index,
                    leader_id: view.leader_id,
                    leader_epoch: view.leader_epoch,
                    replica_nodes: view.replicas,
                    isr_nodes: view.isr,
                    offline_replicas: view.offline,
                })
            })
            .collect();
        message!(MetadataResponseTopic {
            name: Some((&*topic.name).into()),
            topic_id: wire_uuid(topic.id),
            is_internal: topic.is_internal(),
            partitions: partitions,
            topic_authorized_operations: if self.with_operations {
                authorized_operations(self.context, Resource::Topic(&topic.name))
            } else {
                OPERATIONS_OMITTED
            },
        })
    }

    fn partition_error(&self, error: ErrorCode) -> ErrorCode {
        match error {
            ErrorCode::ListenerNotFound if self.version < FIRST_WITH_LISTENER_NOT_FOUND => {
                ErrorCode::LeaderNotAvailable
            }
            error => error,
        }
    }
}

fn no_topic_of_name(name: StrBytes, error: ErrorCode) -> MetadataResponseTopic {
    message!(MetadataResponseTopic {
        error_code: error.code(),
        is_internal: is_internal(&name),
        name: Some(name),
        topic_authorized_operations: OPERATIONS_OMITTED,
    })
}

#[cfg(test)]
mod tests;
