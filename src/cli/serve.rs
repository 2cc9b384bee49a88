//! `milena serve`: reads the configuration, runs a broker, and stops it when it is told to.
//!
//! Invariant: the ready line is written once to standard output and once to the log, after the broker
//! serves; what ends this process early is an error in the log and status 1; a first SIGTERM, SIGINT or
//! SIGHUP stops it cleanly, a second one at once. From a service manager, SIGHUP means to read the
//! configuration again.

use std::io::Write as _;
use std::process::ExitCode;
use std::sync::Arc;

use super::service::ServiceManager;
use super::sources::SourceArguments;
use super::stops::{HANGUP, Stops};
use super::{ServeArguments, daemon, fail, host};
use crate::broker::connection_limits::connections_beside_logs;
use crate::broker::{Broker, BrokerHandle, Environment};
use crate::config::{Notice, ServerConfig};
use milena_telemetry::log_levels::LogLevels;
use milena_telemetry::log_setup;

/// Room for less than this is worth a line although nobody asked for more.
const FEW_CONNECTIONS: usize = 1000;

/// The messages of Apache Kafka that Testcontainers and start scripts wait for.
const KAFKA_READY_MESSAGES: &str = "Transitioning from RECOVERY to RUNNING; Kafka Server started";

/// Runs a broker until it is told to stop.
pub(super) fn run(arguments: &ServeArguments) -> ExitCode {
    if arguments.daemon && !daemon::detach() {
        return daemon::start(&arguments.sources);
    }
    let levels = match log_setup::install(arguments.log_level.as_deref()) {
        Ok(levels) => levels,
        Err(sentence) => return fail(&sentence),
    };
    if arguments.with_parent {
        host::end_with_parent();
    }
    log::info!("milena {} is starting", env!("CARGO_PKG_VERSION"));
    let mut config = match arguments.sources.read() {
        Ok(config) => config,
        Err(sentence) => return fatal(&sentence),
    };
    announce(&config);
    leave_files_for_logs(&mut config);
    let system = actix_rt::System::new();
    let status = system.block_on(serve(config, levels, &arguments.sources));
    // It would wait for names that are still being looked up, for as long as the name server takes.
    std::mem::forget(system);
    status
}

/// One sentence in the log, with its time and level, and status 1. Where errors are not logged it is
/// written all the same.
fn fatal(sentence: &str) -> ExitCode {
    if !log::log_enabled!(log::Level::Error) {
        return fail(sentence);
    }
    log::error!("{sentence}");
    ExitCode::FAILURE
}

/// Logs what was understood, and every value in effect.
fn announce(config: &ServerConfig) {
    let lines: Vec<String> = config.values.listing().collect();
    log::info!("configuration in effect:\n\t{}", lines.join("\n\t"));
    tell(&config.notices);
}

fn tell(notices: &[Notice]) {
    for notice in notices {
        match notice {
            Notice::Told(text) => log::info!("{text}"),
            Notice::Warned(text) => log::warn!("{text}"),
        }
    }
}

/// Lets connections never take the descriptors that logs need: a partition that cannot open its
/// files goes offline, and anybody can open connections.
fn leave_files_for_logs(config: &mut ServerConfig) {
    let Some(files) = host::raise_open_files() else {
        return;
    };
    let asked = config.values.get_set("max.connections").is_some();
    let limits = &mut config.limits;
    let half = usize::try_from(files / 2).unwrap_or(usize::MAX);
    limits.open_files_max = limits.open_files_max.min(half);
    let most = connections_beside_logs(files, limits.open_files_max);
    if limits.connections_max <= most {
        return;
    }
    limits.connections_max = most;
    let sentence = format!(
        "this process may open {files} files, which leaves room for {most} connections beside the logs; raise the limit (ulimit -n) for more"
    );
    if asked || most < FEW_CONNECTIONS {
        log::warn!("max.connections: {sentence}");
    } else {
        log::debug!("{sentence}");
    }
}

async fn serve(
    config: ServerConfig,
    levels: Arc<LogLevels>,
    sources: &SourceArguments,
) -> ExitCode {
    let manager = ServiceManager::of_environment();
    let mut stops = match Stops::listen() {
        Ok(stops) => stops,
        Err(error) => return fatal(&format!("signals cannot be caught: {error}")),
    };
    let directories: Vec<String> = config
        .log_dirs
        .directories
        .iter()
        .map(|directory| directory.display().to_string())
        .collect();
    // A node that only votes has no others.
    let controllers = config.listeners.controller.iter().map(ToString::to_string);
    let controllers: Vec<String> = match config.listeners.open.is_empty() {
        true => controllers.collect(),
        false => Vec::new(),
    };
    let node = config.node.id;
    let started = tokio::select! {
        started = start(config, levels) => started,
        (name, status) = stops.next() => {
            log::warn!("{name} before the broker was ready: ended at once");
            return ExitCode::from(status);
        }
    };
    let broker = match started {
        Ok(broker) => broker,
        Err(sentence) => return fatal(&sentence),
    };
    let listening = broker.listening().into_iter();
    let listening = listening.map(|(name, address)| format!("{name}://{address}"));
    let http = broker.http_address();
    let http = http.map(|address| format!("http://{address}"));
    let listening: Vec<String> = listening.chain(controllers).chain(http).collect();
    let ready = format!(
        "milena {} is ready: listening on {}, data in {}",
        env!("CARGO_PKG_VERSION"),
        listening.join(","),
        directories.join(",")
    );
    log::info!("{ready}");
    log::info!("node {node}: {KAFKA_READY_MESSAGES}");
    // Nobody has to read it: a closed standard output is no reason to end.
    let _ = writeln!(std::io::stdout().lock(), "{ready}");
    manager.ready();
    let name = loop {
        let (name, _) = tokio::select! {
            fatal = broker.failed() => {
                // What is not flushed is recovered: nothing must be marked as cleanly stopped.
                log::error!("{fatal}");
                std::process::exit(1)
            }
            signal = stops.next() => signal,
        };
        if name != HANGUP || !manager.is_there() {
            break name;
        }
        manager.reloading();
        reload(&broker, sources);
        manager.ready();
    };
    manager.stopping();
    stop(broker, stops, name).await
}

/// Reads the configuration again, and takes over what can change while the broker runs.
fn reload(broker: &BrokerHandle, sources: &SourceArguments) {
    let config = match sources.read() {
        Ok(config) => config,
        Err(sentence) => return log::error!("nothing was reloaded: {sentence}"),
    };
    tell(&config.notices);
    let reloaded = broker.reload(&config);
    if !reloaded.at_next_start.is_empty() {
        let keys = reloaded.at_next_start.join(", ");
        log::warn!("changed in the configuration, and counts from the next start on: {keys}");
    }
    match &*reloaded.changed {
        [] => log::info!("reloaded: nothing else has changed"),
        keys => log::info!("reloaded, and counts from now on: {}", keys.join(", ")),
    }
}

/// Stops the broker; a second signal ends it at once.
async fn stop(broker: BrokerHandle, mut stops: Stops, name: &str) -> ExitCode {
    log::info!("{name}: stopping; a second one ends this process at once");
    tokio::select! {
        stopped = broker.stop() => match stopped {
            Ok(()) => {
                log::info!("stopped");
                ExitCode::SUCCESS
            }
            Err(error) => fatal(&format!("not stopped cleanly, the next start recovers: {error}")),
        },
        (name, status) = stops.next() => {
            log::warn!("{name} again: ended at once");
            std::process::exit(i32::from(status))
        }
    }
}

/// Starts a broker whose BROKER_LOGGER resources show and change the levels of this process.
async fn start(config: ServerConfig, levels: Arc<LogLevels>) -> Result<BrokerHandle, String> {
    let environment = Environment {
        log_levels: Some(levels),
        ..Environment::system()
    };
    Broker::start(config, environment)
        .await
        .map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_logs() {
        assert_eq!(connections_beside_logs(20_000, 4096), 15_872);
        assert_eq!(connections_beside_logs(1024, 4096), 480);
        assert_eq!(connections_beside_logs(10, 4096), 1);
        assert_eq!(connections_beside_logs(u64::MAX, 64), usize::MAX - 96);
    }
}
