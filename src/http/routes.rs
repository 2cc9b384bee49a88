//! Selects the handler of a request, and counts its response.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::error::{ApiError, Code, JSON, Result};
use crate::produce::Envelope;
use crate::{Api, describe, fetch, offsets, produce};
use milena_net::http::header::{ALLOW, HeaderValue};
use milena_net::http::{self, Body, Method, Request, Response, StatusCode, UnreadBody};
use milena_security::identity::Identity;
use milena_wire::model::shown;

const OPENAPI: &str = include_str!("openapi.json");
const INDEX: &str = "{\"name\":\"Milena's HTTP API\",\"openapi\":\"/openapi.json\"}\n";
const NO_CONSUMERS: &str = "consumer instances are not supported; fetch with GET /topics/TOPIC/partitions/PARTITION/records?group=GROUP, and commit with POST /groups/GROUP/offsets";
const NO_ADMINISTRATION: &str = "this API only produces and fetches; administer the cluster with the milena command, the console or a Kafka admin client";

enum Route<'a> {
    Document(&'static str),
    Produce(&'a str, Envelope),
    Fetch(&'a str, i32),
    Topics,
    Topic(&'a str),
    Partitions(&'a str, Option<i32>),
    Bounds(&'a str, i32),
    Clusters { is_list: bool },
    ReadOffsets(&'a str),
    CommitOffsets(&'a str),
}

fn partition(text: &str) -> Result<i32> {
    let index = text.parse().ok().filter(|index| *index >= 0);
    index.ok_or_else(|| {
        Code::UnknownPartition.because(format!(
            "{} is not the number of a partition",
            shown(text).up_to(24)
        ))
    })
}

impl<'a> Route<'a> {
    /// Returns the routes of a path for GET and for POST.
    fn of(path: &[&'a str], cluster_id: &str) -> Result<[Option<Route<'a>>; 2]> {
        let get = |route| [Some(route), None];
        let post = |route| [None, Some(route)];
        Ok(match *path {
            [] => get(Route::Document(INDEX)),
            ["openapi" | "openapi.json"] => get(Route::Document(OPENAPI)),
            ["topics"] => get(Route::Topics),
            ["topics", topic] => [
                Route::Topic(topic),
                Route::Produce(topic, Envelope::V2(None)),
            ]
            .map(Some),
            ["topics", topic, "raw"] => post(Route::Produce(topic, Envelope::Raw)),
            ["topics", topic, "partitions"] => get(Route::Partitions(topic, None)),
            ["topics", topic, "partitions", index] => {
                let index = Some(partition(index)?);
                [
                    Route::Partitions(topic, index),
                    Route::Produce(topic, Envelope::V2(index)),
                ]
                .map(Some)
            }
            ["topics", topic, "partitions", index, "offsets"] => {
                get(Route::Bounds(topic, partition(index)?))
            }
            ["topics", topic, "partitions", index, "records"] => {
                get(Route::Fetch(topic, partition(index)?))
            }
            ["groups", group, "offsets"] => {
                [Route::ReadOffsets(group), Route::CommitOffsets(group)].map(Some)
            }
            // Confluent Cloud has this prefix.
            ["kafka", "v3", ..] => Route::of(&path[1..], cluster_id)?,
            ["v3", "clusters"] => get(Route::Clusters { is_list: true }),
            ["v3", "clusters", id, ..] if id != cluster_id => {
                let message = format!(
                    "the id of this cluster is {cluster_id}, not {}",
                    shown(id).up_to(60)
                );
                return Err(Code::NotFound.because(message));
            }
            ["v3", "clusters", _] => get(Route::Clusters { is_list: false }),
            ["v3", "clusters", _, "topics", topic, "records"] => {
                post(Route::Produce(topic, Envelope::V3))
            }
            ["v3", "clusters", ..] | ["admin", ..] => {
                return Err(Code::NotImplemented.because(NO_ADMINISTRATION));
            }
            ["consumers", ..] => return Err(Code::NotImplemented.because(NO_CONSUMERS)),
            _ => {
                return Err(Code::NotFound
                    .because("this route does not exist; GET /openapi.json lists the routes"));
            }
        })
    }

    fn select(method: &Method, [get, post]: [Option<Route<'a>>; 2]) -> Result<Route<'a>> {
        let allowed = match (&get, &post) {
            (Some(_), Some(_)) => "GET, HEAD, POST",
            (Some(_), None) => "GET, HEAD",
            _ => "POST",
        };
        let route = match *method {
            Method::GET | Method::HEAD => get,
            Method::POST => post,
            _ => None,
        };
        route.ok_or_else(|| {
            let error = Code::MethodNotAllowed.because(format!("this route allows only {allowed}"));
            error.with_header(ALLOW, HeaderValue::from_static(allowed))
        })
    }

    /// Returns its label in the metrics.
    fn operation(&self) -> &'static str {
        match self {
            Route::Produce(..) => "produce",
            Route::Fetch(..) => "fetch",
            Route::CommitOffsets(_) => "commit",
            _ => "describe",
        }
    }
}

impl Api {
    pub async fn respond(&self, caller: &Identity, request: &Request) -> Response {
        let segments = request.uri().path().split_terminator('/').skip(1);
        let Ok(segments) = segments
            .map(|segment| percent_decode_str(segment).decode_utf8())
            .collect::<std::result::Result<Vec<Cow<'_, str>>, _>>()
        else {
            return self.reject(Code::BadRequest.because("the path is not UTF-8"));
        };
        let path = Vec::from_iter(segments.iter().map(|segment| &**segment));
        let routes = Route::of(&path, &self.parts.facts.cluster_id);
        match routes.and_then(|routes| Route::select(request.method(), routes)) {
            Ok(route) => {
                let operation = route.operation();
                let result = self.handle(route, caller, request).await;
                self.count(operation, result.unwrap_or_else(ApiError::into_response))
            }
            Err(error) => self.reject(error),
        }
    }

    /// Returns the response to a request that has reached no handler.
    pub fn reject(&self, error: ApiError) -> Response {
        self.count("none", error.into_response())
    }

    pub fn reject_body(&self, reason: UnreadBody) -> Response {
        self.reject(match reason {
            UnreadBody::TooLarge { .. } => {
                Code::TooLarge.because(format!("{reason}; send fewer records in each request"))
            }
            UnreadBody::Slow(_) | UnreadBody::Stalled => Code::SlowUpload.because(format!(
                "{reason}; records are stored only after the body has ended"
            )),
            UnreadBody::NoMemory => self.parts.memory.exhausted("other uploads"),
        })
    }

    /// Whether requests wait for memory that unread responses may hold.
    pub fn lacks_memory(&self) -> bool {
        let memory = &self.parts.memory;
        memory.reads.has_waiters() || memory.writes.has_waiters()
    }

    fn count(&self, operation: &'static str, response: Response) -> Response {
        self.parts
            .metrics
            .count_http_api_request(operation, response.status().as_u16());
        response
    }

    async fn handle(
        &self,
        route: Route<'_>,
        caller: &Identity,
        request: &Request,
    ) -> Result<Response> {
        match route {
            Route::Document(json) => Ok(http::response(
                StatusCode::OK,
                JSON,
                Body::Full(json.into()),
            )),
            Route::Produce(topic, envelope) => {
                produce::handle(self, caller, request, topic, envelope).await
            }
            // The boxes keep the future of a write small.
            Route::Fetch(topic, index) => {
                Box::pin(fetch::handle(self, caller, request, topic, index)).await
            }
            Route::Topics => describe::topics(self, caller),
            Route::Topic(topic) => Box::pin(describe::topic(self, caller, topic)).await,
            Route::Partitions(topic, index) => {
                Box::pin(describe::partitions(self, caller, topic, index)).await
            }
            Route::Bounds(topic, index) => {
                Box::pin(describe::offsets(self, caller, topic, index)).await
            }
            Route::Clusters { is_list } => describe::clusters(self, is_list),
            Route::ReadOffsets(group) => Box::pin(offsets::read(self, caller, group)).await,
            Route::CommitOffsets(group) => {
                Box::pin(offsets::commit(self, caller, request, group)).await
            }
        }
    }
}
