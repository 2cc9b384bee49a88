//! Removes expired delegation tokens from the metadata.
//!
//! Every broker checks periodically, and the first to find one requests its removal. Authentication
//! rejects an expired token even before it is removed.

use std::sync::Arc;
use std::time::Duration;

use super::running::Running;
use milena_actors::control_plane::ControllerRequest;
use milena_actors::deletion_hold::Cause;
use milena_actors::runtime::clock::Clock;
use milena_config::ServerConfig;
use milena_metadata::EffectiveConfig;
use milena_metadata::controller::Request;
use milena_settings::key;

/// Spawns the periodic check, which runs until the broker stops.
pub(super) fn begin(running: &Running, config: &ServerConfig, clock: Clock) {
    let tables = config.tables();
    let file = EffectiveConfig::of_file(&tables);
    let interval: Duration = file.millis(key!("delegation.token.expiry.check.interval.ms"));
    let secret: Option<String> = file.get(key!("delegation.token.secret.key"));
    if secret.is_none_or(|secret| secret.is_empty()) || !running.is_broker {
        return;
    }
    let image = Arc::clone(&running.image);
    let hold = running.disks.hold.clone();
    let shutdown = running.shutdown.clone();
    let controller = running.quorum.controller.clone();
    milena_net::spawn(async move {
        loop {
            tokio::select! {
                biased;
                () = shutdown.begun() => return,
                () = tokio::time::sleep(interval) => {}
            }
            let Ok(permit) = hold.permit(Cause::IdleState, clock) else {
                continue;
            };
            let now = permit.time().0;
            let ids: Vec<String> = image
                .load()
                .security
                .tokens
                .values()
                .filter(|token| token.expires_ms.min(token.ends_ms) < now)
                .map(|token| token.id.clone())
                .collect();
            if !ids.is_empty() {
                let request = Request::RemoveDelegationTokens { ids };
                // After a failure, the next check finds the tokens again.
                let _ = controller.send(ControllerRequest(request)).await;
            }
        }
    });
}
