//! Describes the cluster, its topics and their partitions, in the forms of Confluent's proxy.

use serde_json::{Value, json};

use crate::Api;
use crate::error::{Code, JSON, Result};
use crate::request::V2;
use crate::sessions::Session;
use crate::topics;
use milena_api::authorization::DenialLogging;
use milena_client::{ConfigResource, ConfigResourceType, IsolationLevel, OffsetSpec};
use milena_metadata::PartitionImage;
use milena_net::http::Response;
use milena_security::acl::AclOperation::{Describe, DescribeConfigs};
use milena_security::identity::Identity;
use milena_wire::model::{BrokerId, Offset, TopicPartition};

fn respond(
    api: &Api,
    content_type: &'static str,
    json: impl std::fmt::Display,
) -> Result<Response> {
    api.parts
        .memory
        .respond(content_type, format!("{json}\n").into(), None)
}

pub(crate) fn clusters(api: &Api, is_list: bool) -> Result<Response> {
    let id = &api.parts.facts.cluster_id;
    let metadata = json!({ "self": format!("/v3/clusters/{id}"), "resource_name": format!("crn:///kafka={id}") });
    let mut body = json!({ "kind": "KafkaCluster", "metadata": metadata, "cluster_id": id });
    if is_list {
        body = json!({ "kind": "KafkaClusterList", "metadata": { "self": "/v3/clusters", "next": null }, "data": [body] });
    }
    respond(api, JSON, body)
}

pub(crate) fn topics(api: &Api, caller: &Identity) -> Result<Response> {
    let image = api.parts.image.load();
    let names = image.topic_ids.keys().map(|name| &**name);
    let visible = names.filter(|name| {
        api.parts
            .host
            .permits(caller, Describe, name, DenialLogging::Silent)
    });
    respond(api, V2, Value::from_iter(visible))
}

fn partition((index, partition): (usize, &PartitionImage)) -> String {
    let replica = |id: &BrokerId| json!({ "broker": id.0, "leader": *id == partition.leader, "in_sync": partition.isr.contains(id) });
    let replicas = Value::from_iter(partition.replicas.iter().map(replica));
    json!({ "partition": index, "leader": partition.leader.0, "replicas": replicas }).to_string()
}

/// Returns the JSON of one partition, or an array of all.
fn partitions_of(api: &Api, name: &str, only: Option<i32>) -> Result<String> {
    let image = api.parts.image.load();
    let topic = image.topic(name).ok_or_else(|| topics::unknown(name))?;
    let mut all = topic.partitions.iter().enumerate();
    match only {
        Some(index) => all
            .nth(index as usize)
            .map(partition)
            .ok_or_else(|| topics::unknown(name)),
        None => Ok(format!(
            "[{}]",
            Vec::from_iter(all.map(partition)).join(",")
        )),
    }
}

pub(crate) async fn partitions(
    api: &Api,
    caller: &Identity,
    name: &str,
    only: Option<i32>,
) -> Result<Response> {
    api.topic(caller, Describe, name, only.unwrap_or(0)).await?;
    respond(api, V2, partitions_of(api, name, only)?)
}

/// `configs` is null for a caller who may not read them.
pub(crate) async fn topic(api: &Api, caller: &Identity, name: &str) -> Result<Response> {
    api.topic(caller, Describe, name, 0).await?;
    let mut configs = Value::Null;
    if api
        .parts
        .host
        .permits(caller, DescribeConfigs, name, DenialLogging::Silent)
    {
        let admin = api.shared_session(caller)?.admin.clone();
        let resource = ConfigResource::new(ConfigResourceType::Topic, name);
        let call = async move {
            admin
                .describe_configs(vec![resource])
                .await?
                .into_values()
                .next()
                .transpose()
        };
        let entries = api
            .parts
            .memory
            .query(0, call)
            .await?
            .ok_or_else(|| topics::unknown(name))?;
        configs = entries
            .into_iter()
            .map(|entry| (entry.name, entry.value))
            .collect();
    }
    let partitions = partitions_of(api, name, None)?;
    respond(
        api,
        V2,
        format_args!(
            r#"{{"name":{},"configs":{configs},"partitions":{partitions}}}"#,
            Value::from(name)
        ),
    )
}

pub(crate) async fn offsets(
    api: &Api,
    caller: &Identity,
    name: &str,
    index: i32,
) -> Result<Response> {
    let topic = api.topic(caller, Describe, name, index).await?;
    let session = api.shared_session(caller)?;
    session.note_topic(&topic);
    let (start, end) = bounds(api, &session, &TopicPartition::new(name, index)).await?;
    respond(
        api,
        V2,
        json!({ "beginning_offset": start.0, "end_offset": end.0 }),
    )
}

/// Returns the log start offset and the last stable offset.
pub(crate) async fn bounds(
    api: &Api,
    session: &Session,
    partition: &TopicPartition,
) -> Result<(Offset, Offset)> {
    let admin = session.admin.clone();
    let partition = partition.clone();
    let call = async move {
        let list = async |spec| {
            let listed = admin.list_offsets(
                [(partition.clone(), spec)].into(),
                IsolationLevel::ReadCommitted,
            );
            let listed = listed.await?.into_values().next().transpose();
            listed.map(|listed| listed.and_then(|listed| listed.offset))
        };
        Ok(list(OffsetSpec::Earliest)
            .await?
            .zip(list(OffsetSpec::Latest).await?))
    };
    let bounds = api.parts.memory.query(0, call).await?;
    bounds.ok_or_else(|| {
        Code::Unavailable.because("the leader has not returned the partition's offsets")
    })
}
