//! Reaches the leader of `_schemas`, on this broker or another, and creates the topic for the first
//! change.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;

use crate::handles::Handles;
use crate::monitoring::{ClusterReports, Reporter};
use milena_actors::schema_log::{
    Chunk, Position, REQUEST_BYTES_MAX, Record, Request, Response, SchemaLog, TIMEOUT,
};
use milena_api::gateway::{Controller, StaticConfig};
use milena_api::internal_topics;
use milena_api::node_report::read_node_response;
use milena_config::registry::ID_MIN;
use milena_metadata::effective_config::EffectiveConfig;
use milena_metadata::internal_topics::{REGISTRY_OWNS, SCHEMAS, is_owned_by_registry};
use milena_metadata::{Image, schema_ids};
use milena_net::connector::{CallError, EncodedRequest, SCHEMA_LOG};
use milena_registry::{ApiError, Code};
use milena_settings::key;
use milena_wire::codec;
use milena_wire::model::{BrokerId, Offset};

const RESPONSE_TIMEOUT: Duration = TIMEOUT.saturating_add(Duration::from_secs(1));

pub(super) struct Leader {
    image: Arc<ArcSwap<Image>>,
    facts: Arc<StaticConfig>,
    controller: Controller,
    reporter: Reporter,
    local: SchemaLog,
    /// Reads have their own connections, so that they do not wait for an append.
    readers: ClusterReports,
    writers: ClusterReports,
}

impl Leader {
    pub(super) fn new(handles: &Handles) -> Leader {
        Leader {
            image: Arc::clone(&handles.image),
            facts: Arc::clone(&handles.facts),

            controller: Controller(handles.controller.clone()),
            reporter: handles.reporter.clone(),
            local: handles.routers.schema_log.clone(),
            readers: ClusterReports::new(handles.reporter.clone()),
            writers: ClusterReports::new(handles.reporter.clone()),
        }
    }

    /// Waits for the committed metadata. Otherwise a deposed leader could confirm an outdated state.
    pub(super) async fn confirm_metadata(&self) -> Result<(), String> {
        self.reporter.staleness().await.map_or(Ok(()), Err)
    }

    /// Returns the leader and the start of its log, or `None` if the topic does not exist.
    pub(super) fn locate(&self) -> Option<(BrokerId, Position)> {
        let image = self.image.load();
        let topic = image.topic(SCHEMAS)?;
        let partition = topic.partition(0)?;
        Some((
            partition.leader,
            Position {
                topic: topic.id,
                epoch: partition.leader_epoch,
                offset: Offset::ZERO,
            },
        ))
    }

    pub(super) async fn read(&self, position: Position) -> Result<Chunk, String> {
        match self.call(&self.readers, Request::Read(position)).await {
            Response::Records(chunk) => Ok(chunk),
            Response::Unavailable(reason) => Err(reason),
            _ => Err(format!("the leader of {SCHEMAS} does not respond")),
        }
    }

    /// Appends records that were planned from the log up to `end`, or without a topic.
    pub(super) async fn append(
        &self,
        end: Option<Position>,
        records: Vec<Record>,
    ) -> Result<Response, ApiError> {
        let image = self.image.load_full();
        let Some(end) = end else {
            let topic = internal_topics::definition(SCHEMAS, &self.facts.tables, &image);
            return Ok(
                match internal_topics::create(&self.controller, topic).await {
                    Ok(()) => Response::Conflict,
                    Err(reason) => {
                        Response::Unavailable(format!("{SCHEMAS} cannot be created: {reason}"))
                    }
                },
            );
        };
        if !is_owned_by_registry(&image, SCHEMAS) {
            return Err(Code::NotPermitted.because(format!(
                "This registry is read-only, because another one may own {SCHEMAS}. Stop that, and run: milena configs --alter --topic {SCHEMAS} --add-config cleanup.policy=compact,flush.messages=1,{REGISTRY_OWNS}=true"
            )));
        }
        let writer = self.facts.broker_id;
        let request = Request::Append {
            writer,
            end,
            records,
        };
        Ok(self.call(&self.writers, request).await)
    }

    pub(super) fn id_min(&self) -> i32 {
        EffectiveConfig::of_broker(&self.image.load(), &self.facts.tables, self.facts.broker_id)
            .read(key!(ID_MIN))
    }

    pub(super) fn id_skip(&self) -> i32 {
        schema_ids::skipped(&self.image.load())
    }

    async fn call(&self, peers: &ClusterReports, request: Request) -> Response {
        let Some((leader, _)) = self.locate().filter(|(id, _)| *id != BrokerId::NONE) else {
            return Response::Unavailable(format!("{SCHEMAS} has no leader"));
        };
        let response = if leader == self.facts.broker_id {
            self.local.call(request).await
        } else {
            send(peers, leader, request).await
        };
        match response {
            Response::Unavailable(reason) => {
                Response::Unavailable(format!("broker {leader} cannot serve {SCHEMAS}: {reason}"))
            }
            other => other,
        }
    }
}

async fn send(peers: &ClusterReports, leader: BrokerId, request: Request) -> Response {
    let Some(connector) = peers.connector(leader) else {
        return Response::Unavailable("it has no inter-broker listener".to_owned());
    };
    let Some(body) = serde_json::to_vec(&request)
        .ok()
        .filter(|it| it.len() <= REQUEST_BYTES_MAX)
    else {
        return Response::TooLarge;
    };
    let (api_key, version) = SCHEMA_LOG;
    let request = EncodedRequest {
        api_key,
        versions: (version, version),
        bytes: body.len(),
        body: Box::new(move |_| Ok(vec![Bytes::from(body)])),
    };
    match connector.send_encoded(request, RESPONSE_TIMEOUT).await {
        Ok(response) => match read_node_response(response.body) {
            Ok(body) => codec::decode(&body).unwrap_or(Response::Unknown),
            Err(refused) => Response::Unavailable(refused.reason),
        },
        Err(CallError::OutcomeUnknown(_)) => Response::Unknown,
        Err(error) => Response::Unavailable(error.to_string()),
    }
}
