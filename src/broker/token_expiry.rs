//! Removes delegation tokens that have ended.
//!
//! Every broker looks now and then; whoever is first has the controller remove them. Until then nobody gets in by
//! them either.

use std::sync::Arc;
use std::time::Duration;

use super::running::Running;
use crate::config::ServerConfig;
use milena_actors::quorum::controller::AskController;
use milena_actors::runtime::clock::Clock;
use milena_metadata::EffectiveConfig;
use milena_metadata::controller::Request;

/// Looks from now on, until the broker stops.
pub(super) fn begin(running: &Running, config: &ServerConfig, clock: Clock) {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let interval: Duration = file.millis("delegation.token.expiry.check.interval.ms");
    let secret: Option<String> = file.get("delegation.token.secret.key");
    if secret.is_none_or(|secret| secret.is_empty()) || !running.is_broker {
        return;
    }
    let (image, shutdown) = (Arc::clone(&running.image), running.shutdown.clone());
    let controller = running.quorum.controller.clone();
    actix_rt::spawn(async move {
        loop {
            tokio::select! {
                biased;
                () = shutdown.begun() => return,
                () = tokio::time::sleep(interval) => {}
            }
            let now = clock.wall().0;
            let known = image.load_full();
            let tokens = known.security.tokens.values();
            let ended = tokens.filter(|token| token.expires_ms.min(token.ends_ms) < now);
            let ids: Vec<String> = ended.map(|token| token.id.clone()).collect();
            if !ids.is_empty() {
                let request = Request::RemoveDelegationTokens { ids };
                // What was not removed is found again.
                let _ = controller.send(AskController(request)).await;
            }
        }
    });
}
