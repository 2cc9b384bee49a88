//! Reads and commits the offsets of a consumer group, without joining it.

use std::collections::BTreeMap;

use crate::Api;
use crate::error::{self, ApiError, Code, JSON, Result};
use crate::json::{Json, Parsed, invalid, repeated, unknown_field, write_number, write_string};
use crate::sessions::Session;
use milena_client::OffsetAndMetadata;
use milena_net::http::{Request, Response};
use milena_security::acl::AclOperation;
use milena_security::identity::Identity;
use milena_wire::model::{Offset, TopicPartition, shown};

const COMMIT_BYTES_MAX: usize = 128 << 10;
/// The memory of a commit, as a multiple of its JSON.
const COMMIT_EXPANSION: usize = 8;

type Offsets = BTreeMap<TopicPartition, OffsetAndMetadata>;

fn check_name(group: &str) -> Result<()> {
    if group.is_empty() {
        return Err(Code::BadRequest.because("the name of the group is empty"));
    }
    Ok(())
}

pub(crate) async fn committed(api: &Api, session: &Session, group: &str) -> Result<Offsets> {
    check_name(group)?;
    let admin = session.admin.clone();
    let groups = vec![group.to_owned()];
    let call = async move {
        admin
            .list_consumer_group_offsets(groups)
            .await?
            .into_values()
            .next()
            .transpose()
    };
    let offsets = api.parts.memory.query(0, call).await;
    let offsets = offsets.map_err(|error| explain_denial(error, "Describe", group))?;
    offsets.ok_or_else(|| {
        Code::Unavailable.because("the coordinator has not returned the group's offsets")
    })
}

pub(crate) async fn read(api: &Api, caller: &Identity, group: &str) -> Result<Response> {
    let session = api.shared_session(caller)?;
    let mut out = b"{\"offsets\":[".to_vec();
    for (partition, committed) in committed(api, &session, group).await? {
        out.extend(b"{\"topic\":");
        write_string(&mut out, &partition.topic);
        write_number(&mut out, ",\"partition\":", partition.partition);
        write_number(&mut out, ",\"offset\":", committed.offset.0);
        out.extend(b",\"metadata\":");
        write_string(&mut out, &committed.metadata);
        out.extend(b"},");
    }
    out.pop_if(|last| *last == b',');
    out.extend(b"]}\n");
    api.parts.memory.respond(JSON, out, None)
}

fn entry(json: &mut Json<'_>) -> Parsed<(TopicPartition, OffsetAndMetadata)> {
    let mut topic = None;
    let mut partition = None;
    let mut offset = None;
    let mut metadata = None;
    json.object(|field, json| {
        match field {
            "topic" => topic = Some(json.string()?),
            "partition" => partition = Some(json.count()?),
            "offset" => offset = Some(Offset(json.count()?)),
            "metadata" => metadata = json.nullable(Json::string)?,
            _ => return unknown_field("topic, partition, offset and metadata"),
        }
        Ok(())
    })?;
    let (Some(topic), Some(partition), Some(offset)) = (topic, partition, offset) else {
        return Err(invalid("topic, partition and offset are required"));
    };
    Ok((
        TopicPartition::new(topic, partition),
        OffsetAndMetadata::new(offset, metadata.unwrap_or_default()),
    ))
}

fn parse(body: &[u8]) -> Result<Vec<(TopicPartition, OffsetAndMetadata)>> {
    if body.len() > COMMIT_BYTES_MAX {
        return Err(Code::TooLarge.because(format!("a commit may have {COMMIT_BYTES_MAX} bytes")));
    }
    let mut entries = Vec::new();
    Json::read(body, |json| {
        json.object(|field, json| match field {
            "offsets" if !entries.is_empty() => Err(repeated()),
            "offsets" => json.array(usize::MAX, entry).map(|parsed| entries = parsed),
            _ => unknown_field("offsets"),
        })
    })?;
    if entries.is_empty() {
        return Err(invalid("offsets: the request needs at least one offset"));
    }
    Ok(entries)
}

pub(crate) async fn commit(
    api: &Api,
    caller: &Identity,
    request: &Request,
    group: &str,
) -> Result<Response> {
    check_name(group)?;
    let entries = parse(request.body())?;
    let metadata_max = api.parts.offset_metadata_bytes_max;
    for (index, (name, committed)) in entries.iter().enumerate() {
        if committed.metadata.len() > metadata_max {
            return Err(Code::TooLarge.because(format!(
                "offsets[{index}].metadata: the limit is {metadata_max} bytes (offset.metadata.max.bytes)"
            )));
        }
        let topic = api
            .topic(caller, AclOperation::Read, &name.topic, name.partition)
            .await;
        topic.map_err(|error| error.at(&format!("offsets[{index}]")))?;
    }
    // The audit log has the address of a commit without membership.
    let admin = api.session(caller)?.admin.clone();
    let explain = |error| explain_denial(explain(error), "Read", group);
    let group = group.to_owned();
    let call = async move {
        admin
            .alter_consumer_group_offsets(&group, entries.into_iter().collect())
            .await
    };
    let bytes = COMMIT_EXPANSION * request.body().len();
    let results = api.parts.memory.query(bytes, call).await.map_err(explain)?;
    if let Some(error) = error::of_write(results.values(), "offsets") {
        return Err(explain(error));
    }
    let body = format!("{{\"committed\":{}}}\n", results.len());
    api.parts.memory.respond(JSON, body.into(), None)
}

fn explain_denial(error: ApiError, permission: &str, group: &str) -> ApiError {
    match error.code {
        Code::Denied => error.advising(&format!(
            "the caller needs the permission {permission} on the group {}",
            shown(group)
        )),
        _ => error,
    }
}

fn explain(error: ApiError) -> ApiError {
    match error.code {
        Code::GroupInUse => error.at("the group has members, and only they can commit"),
        // A coordinator that has lost its role can have stored an earlier attempt.
        Code::Unavailable => Code::UnknownOutcome
            .because(error.message)
            .at("the offsets may be stored"),
        _ => error,
    }
}
