//! `milena --ephemeral`: runs an in-memory broker or cluster for the tests of a program in any
//! language.
//!
//! Once all nodes serve requests, it prints one line of JSON with their addresses and the URL of
//! the [`control`] routes. It writes no file, and exits with its parent or on a stop signal.

mod control;

use std::process::ExitCode;
use std::rc::Rc;

use super::signals::StopSignals;
use super::{ServeArguments, fail, host, print, warn};
use control::Control;
use milena_config::{Notice, http_api, registry};
use milena_net::Shutdown;
use milena_net::http::{self, ServerOptions};
use milena_net::listener::{ListenOptions, Listener};
use milena_server::broker::EmbeddedCluster;
use milena_server::testing::{self, Faults};
use milena_telemetry::log_setup;

/// The keys that a cluster sets differently for each node.
const KEYS_OF_NODES: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "controller.quorum.voters",
    "listeners",
    "node.id",
];

/// Runs the nodes until the parent process exits or a stop signal arrives.
pub(super) fn run(arguments: &ServeArguments) -> ExitCode {
    let is_set = std::env::var_os("RUST_LOG").is_some();
    let level = arguments.log_level.as_deref();
    if let Err(message) = log_setup::install(level.or((!is_set).then_some("error"))) {
        return fail(&message);
    }
    host::end_with_parent();
    if milena_platform::process::is_orphaned() {
        return fail(
            "an ephemeral broker ends with the process that started it, which has already exited; keep that process running, or run milena without --ephemeral",
        );
    }
    milena_platform::process::raise_open_files();
    let system = actix_rt::System::new();
    let result = system.block_on(serve(arguments));
    // The data is only in memory, so the nodes need no shutdown.
    std::mem::forget(system);
    result.unwrap_or_else(|message| fail(&message))
}

async fn serve(arguments: &ServeArguments) -> Result<ExitCode, String> {
    let mut signals = StopSignals::listen()
        .map_err(|error| format!("cannot install signal handlers: {error}"))?;
    tokio::select! {
        _ = signals.next() => Ok(ExitCode::SUCCESS),
        result = start_and_control(arguments) => result,
    }
}

async fn start_and_control(arguments: &ServeArguments) -> Result<ExitCode, String> {
    let nodes = usize::from(arguments.nodes.unwrap_or(1));
    let overrides = arguments.sources.overrides()?;
    let has = |wanted| overrides.iter().any(|(key, _)| key == wanted);
    let console = arguments
        .console
        .then_some(EmbeddedCluster::CONSOLE_ON_FREE_PORT);
    let settings: Vec<(&str, &str)> = console
        .into_iter()
        .chain(has(registry::ENABLE).then_some(EmbeddedCluster::REGISTRY_ON_FREE_PORT))
        .chain(has(http_api::ENABLE).then_some(EmbeddedCluster::HTTP_API_ON_FREE_PORT))
        .chain(
            overrides
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_str())),
        )
        .collect();
    let is_fixed = |key: &str| KEYS_OF_NODES.contains(&key) && (nodes > 1 || key.ends_with(".id"));
    if let Some((key, _)) = settings.iter().find(|(key, _)| is_fixed(key)) {
        return Err(format!(
            "--ephemeral chooses {key} for each node; remove that --override"
        ));
    }
    let faults = Faults::default();
    let cluster = match nodes {
        1 => {
            EmbeddedCluster::spawn_standalone(&[testing::SETTINGS, &settings].concat(), &faults)
                .await
        }
        _ => testing::spawn_cluster(nodes, &settings, &faults).await,
    };
    let cluster = cluster.map_err(|error| error.to_string())?;
    // A misspelt key must not go unnoticed, although only errors are logged.
    for notice in cluster.notices() {
        if let Notice::Warned(text) = notice
            && settings.iter().any(|(key, _)| text.contains(key))
        {
            warn(text);
        }
    }
    if let Some(broker) = cluster.running().next() {
        // If the settings make this fail, the first consumer retries FindCoordinator itself.
        let _ = testing::find_coordinator(broker).await;
    }
    let listener = Listener::bind(([127, 0, 0, 1], 0).into(), &ListenOptions::default())
        .map_err(|error| error.to_string())?;
    let control = Rc::new(Control::new(cluster, faults, listener.address()));
    if print(&format!("{}\n", control.describe().await)) == ExitCode::SUCCESS {
        http::serve(listener, control, ServerOptions::default(), Shutdown::new()).await;
    }
    Ok(ExitCode::FAILURE)
}
