//! Removes expired delegation tokens and deleted topics from the metadata.
//!
//! Every broker checks periodically, and the first to find one requests its removal. Authentication
//! rejects an expired token even before it is removed.

use std::sync::Arc;
use std::time::Duration;

use crate::handles::Handles;
use milena_actors::control_plane::ControllerRequest;
use milena_actors::deletion_hold::Cause;
use milena_config::ServerConfig;
use milena_metadata::controller::{Request, RetentionChange};
use milena_metadata::{EffectiveConfig, Image};
use milena_settings::key;
use milena_wire::model::Timestamp;

const TOPIC_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the request that removes what has expired at a time, if anything has.
type Check = fn(&Image, Timestamp) -> Option<Request>;

/// Spawns the periodic checks, which run until the broker stops.
pub(crate) fn begin(handles: &Handles, config: &ServerConfig) {
    if !handles.is_broker {
        return;
    }
    repeat(
        handles,
        (TOPIC_CHECK_INTERVAL, Cause::DeletedTopics),
        expired_topics,
    );
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let secret: Option<String> = file.get(key!("delegation.token.secret.key"));
    if secret.is_some_and(|secret| !secret.is_empty()) {
        let interval = file.millis(key!("delegation.token.expiry.check.interval.ms"));
        repeat(handles, (interval, Cause::IdleState), expired_tokens);
    }
}

fn expired_topics(image: &Image, now: Timestamp) -> Option<Request> {
    let mut retained = image.deleted.oldest_first();
    let has_expired = retained.any(|topic| topic.retention.expires_at <= now);
    has_expired.then_some(Request::ChangeRetention(RetentionChange::Expire(now)))
}

fn expired_tokens(image: &Image, now: Timestamp) -> Option<Request> {
    let tokens = image.security.tokens.values();
    let expired = tokens.filter(|token| token.expires_ms.min(token.ends_ms) < now.0);
    let ids = Vec::from_iter(expired.map(|token| token.id.clone()));
    (!ids.is_empty()).then_some(Request::RemoveDelegationTokens { ids })
}

fn repeat(handles: &Handles, (interval, cause): (Duration, Cause), check: Check) {
    let image = Arc::clone(&handles.image);
    let hold = handles.hold.clone();
    let clock = handles.clock;
    let shutdown = handles.shutdown.clone();
    let controller = handles.controller.clone();
    milena_net::spawn(async move {
        loop {
            tokio::select! {
                biased;
                () = shutdown.begun() => return,
                () = tokio::time::sleep(interval) => {}
            }
            let permit = hold.permit(cause, clock).ok();
            if let Some(request) = permit.and_then(|permit| check(&image.load(), permit.time())) {
                // After a failure, the next check repeats it.
                let _ = controller.send(ControllerRequest(request)).await;
            }
        }
    });
}
