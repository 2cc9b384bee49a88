//! The dispatch table, built from [`served_requests!`](crate::served_requests). ApiVersions is
//! generated from it, so the advertised and the served requests always match.

use super::audit::PendingRequest;
use super::gateway::ServedTimes;
use super::handler;
pub use super::handler::{Row, Serve};
use milena_telemetry::metrics::Metrics;
use milena_telemetry::request_metrics::{FETCH, FETCH_CONSUMER, FETCH_FOLLOWER};
use milena_wire::protocol::messages::{self, Request};

/// Sets `throttle_time_ms` in a response, for the types that have the field.
macro_rules! with_throttle_time {
    (WriteTxnMarkersRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (DescribeQuorumRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (SaslHandshakeRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (SaslAuthenticateRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (InitializeShareGroupStateRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (ReadShareGroupStateRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (WriteShareGroupStateRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (DeleteShareGroupStateRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (ReadShareGroupStateSummaryRequest, $response:ident, $throttle_ms:ident) => {
        with_throttle_time!(omitted, $response, $throttle_ms)
    };
    (omitted, $response:ident, $throttle_ms:ident) => {{
        let _: i32 = $throttle_ms;
        $response
    }};
    ($request:ident, $response:ident, $throttle_ms:ident) => {{
        let mut response = $response;
        response.throttle_time_ms = $throttle_ms;
        response
    }};
}

/// Adapts a handler `handle(gateway, request, version, context)` to [`Serve`].
macro_rules! serve {
    // These carry records, and do their own decoding and encoding.
    (ProduceRequest, $handler:path) => {
        $handler
    };
    (FetchRequest, $handler:path) => {
        $handler
    };
    (ShareFetchRequest, $handler:path) => {
        $handler
    };
    // This one may close the connection after its response.
    (FindCoordinatorRequest, $handler:path) => {
        $handler
    };
    ($request:ident, $handler:path) => {
        |gateway, context, head| {
            Box::pin(async move {
                let correlation_id = head.correlation_id;
                let version = head.api_version;
                let request = match handler::decode::<messages::$request>(head) {
                    Ok(request) => request,
                    Err(refused) => return refused,
                };
                let pending = PendingRequest::begin(&request, Some(&gateway), &context);
                let response = $handler(&gateway, request, version, &context).await;
                pending.finish(&response);
                let throttle_ms = context.throttle_time_ms(gateway.data.clock);
                let response = with_throttle_time!($request, response, throttle_ms);
                let reply = handler::respond(correlation_id, version, &response);
                context.connection.version_offer.conclude(reply)
            })
        }
    };
}

macro_rules! rows {
    ($($request:ident $min:literal..=$max:literal $($handler:ident)::+;)*) => {
        &[$(Row {
            key: messages::$request::API_KEY.value(),
            name: stringify!($request),
            min: $min,
            max: $max,
            serve: serve!($request, crate::$($handler)::+),
        }),*]
    };
}

/// The served requests, sorted by API key.
pub static API_TABLE: &[Row] = crate::served_requests!(rows);

/// Returns the row for an API key. This includes Milena's own requests, which are not in [`API_TABLE`].
pub fn find(key: i16) -> Option<&'static Row> {
    use crate::admin::{explain, mirrors, operations};
    let own = [&explain::ROW, &operations::ROW, &mirrors::ROW];
    if let Some(row) = own.into_iter().find(|row| row.key == key) {
        return Some(row);
    }
    let place = API_TABLE.binary_search_by_key(&key, |row| row.key).ok()?;
    API_TABLE.get(place)
}

/// Registers a latency histogram for each request type.
pub fn request_times(metrics: &Metrics) -> ServedTimes {
    let name = |row: &Row| match row.name.trim_end_matches("Request") {
        FETCH => FETCH_CONSUMER,
        name => name,
    };
    let times = API_TABLE
        .iter()
        .map(|row| (row.key, metrics.request_seconds(name(row))));
    ServedTimes {
        by_key: times.collect(),
        followers: metrics.request_seconds(FETCH_FOLLOWER),
    }
}

#[cfg(test)]
mod tests;
