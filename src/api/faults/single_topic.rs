//! Fails one topic of a request, and lets the broker serve the other topics in it.

use bytes::Bytes;

use crate::handler::{decode, respond};
use milena_net::Reply;
use milena_wire::model::TopicId;
use milena_wire::protocol::messages::{self as m, Request as _, model_uuid};
use milena_wire::protocol::{
    RequestHead, decode_answer, encode_body, encode_request, split_response,
};

const LENGTH_PREFIX_BYTES: usize = 4;

/// A topic, which newer versions of some requests name only by its id.
pub(super) struct Topic {
    pub(super) name: String,
    pub(super) id: Option<TopicId>,
}

impl Topic {
    fn is(&self, name: &str, id: Option<TopicId>) -> bool {
        name == self.name || (id.is_some() && id == self.id)
    }
}

/// A request that names the topic.
pub(super) struct Divided {
    /// The request with only that topic.
    pub(super) own: RequestHead,
    /// The frame of the request with the other topics, if it has any.
    pub(super) others: Option<Bytes>,
}

/// Declares the requests with a list of topics: that list and its name field in the request and in
/// the response, and the field of the id if there is one.
macro_rules! requests_with_topics {
    ($($request:ident.$list:ident => $response:ident.$results:ident by $name:ident $(or $id:ident)? $(with $prepare:expr)?;)*) => {
        pub(super) const REQUEST_NAMES: &[&str] = &[$(stringify!($request),)*];

        pub(super) fn applies_to(key: i16) -> bool {
            [$(m::$request::API_KEY.value(),)*].contains(&key)
        }

        /// Returns `None` if the request does not name the topic.
        pub(super) fn divide(head: &RequestHead, topic: &Topic) -> Option<Divided> {
            $(if head.api_key == m::$request::API_KEY.value() {
                let mut others = decode::<m::$request>(head.clone()).ok()?;
                $($prepare(&mut others);)?
                let mut own = others.clone();
                (own.$list, others.$list) = others.$list.into_iter().partition(|entry| {
                    topic.is(&entry.$name, None$(.or(Some(model_uuid(entry.$id))))?)
                });
                let body = encode_body(&own, head.api_version).ok()?;
                let frame = encode_request(head.correlation_id, head.api_version, head.client_id.as_deref(), &others).ok()?;
                return (!own.$list.is_empty()).then(|| Divided {
                    own: RequestHead { body, ..head.clone() },
                    others: (!others.$list.is_empty()).then(|| frame.slice(LENGTH_PREFIX_BYTES..)),
                });
            })*
            None
        }

        /// Returns the `served` reply with the topic's results taken from the `failed` one.
        pub(super) fn merge(head: &RequestHead, topic: &Topic, served: Reply, failed: Reply) -> Reply {
            $(if head.api_key == m::$request::API_KEY.value() {
                let results = (read::<m::$response>(head, &served), read::<m::$response>(head, &failed));
                if let (Some(mut response), Some(errors)) = results {
                    response.$results.retain(|entry| {
                        !topic.is(&entry.$name, None$(.or(Some(model_uuid(entry.$id))))?)
                    });
                    response.$results.extend(errors.$results);
                    return respond(head.correlation_id, head.api_version, &response);
                }
            })*
            // Produce with `acks=0` has no response, and reports an error by closing the connection.
            failed
        }
    };
}

requests_with_topics! {
    ProduceRequest.topic_data => ProduceResponse.responses by name or topic_id;
    FetchRequest.topics => FetchResponse.responses by topic or topic_id with without_session;
    ListOffsetsRequest.topics => ListOffsetsResponse.topics by name;
    OffsetCommitRequest.topics => OffsetCommitResponse.topics by name or topic_id;
    TxnOffsetCommitRequest.topics => TxnOffsetCommitResponse.topics by name or topic_id;
    CreateTopicsRequest.topics => CreateTopicsResponse.topics by name;
}

/// A session would lack the failed topic, although the client assumes that it has all.
fn without_session(request: &mut m::FetchRequest) {
    request.session_epoch = -1;
}

fn read<A: m::Answer>(head: &RequestHead, reply: &Reply) -> Option<A> {
    let (Reply::Respond(response) | Reply::RespondAndPause(response, _)) = reply else {
        return None;
    };
    let frame = Bytes::from(response.clone().read_to_bytes().ok()?).slice(LENGTH_PREFIX_BYTES..);
    let (_, body) = split_response(frame, head.api_key, head.api_version).ok()?;
    decode_answer(body, head.api_version).ok()
}
