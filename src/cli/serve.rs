//! `milena serve`: loads the configuration, runs a broker and handles signals.
//!
//! The ready line is written to standard output and to the log after the broker has started
//! serving. A log that goes to a file or a pipe also gets the full configuration. A terminal gets
//! only the changed settings, the ready line once, and commands to try.
//!
//! A fatal error is logged and exits with status 1. The first SIGTERM, SIGINT or SIGHUP starts a
//! clean shutdown, and a second one exits immediately. Under a service manager, SIGHUP reloads the
//! configuration instead.

use std::io::{IsTerminal as _, Write as _};
use std::net::Ipv4Addr;
use std::process::ExitCode;
use std::sync::Arc;

use super::container::health_file;
use super::service::ServiceManager;
use super::signals::{HANGUP, StopSignals};
use super::sources::SourceArguments;
use super::{ServeArguments, daemon, fail, host, values_set};
use milena_config::memory::is_lowered;
use milena_config::{Notice, ServerConfig};
use milena_config::{http_api, registry};
use milena_server::broker::connection_limits::connections_beside_logs;
use milena_server::broker::{Broker, BrokerHandle, Environment};
use milena_telemetry::log_levels::LogLevels;
use milena_telemetry::log_setup;
use milena_wire::model::BrokerId;

/// Precedes the URL of the web console in the ready line.
pub(super) const CONSOLE_AT: &str = "console at ";
/// Precedes the URL of the schema registry in the ready line.
pub(super) const REGISTRY_AT: &str = "schema registry at ";
/// Precedes the URL of the HTTP API in the ready line.
pub(super) const HTTP_API_AT: &str = "HTTP API at ";
/// A connection limit below this is logged as a warning even if `max.connections` is not set.
const FEW_CONNECTIONS: usize = 1000;

/// Runs a broker until it receives a stop signal or fails.
pub(super) fn run(mut arguments: ServeArguments) -> ExitCode {
    let flags = [
        (arguments.registry, registry::ENABLE),
        (arguments.http, http_api::ENABLE),
    ];
    let keys = flags.into_iter().filter(|(is_set, _)| *is_set);
    arguments
        .sources
        .overrides
        .extend(keys.map(|(_, key)| format!("{key}=true")));
    let arguments = &arguments;
    if arguments.ephemeral {
        return super::ephemeral::run(arguments);
    }
    if arguments.daemon && !daemon::detach() {
        return daemon::start(&arguments.sources);
    }
    let levels = match log_setup::install(arguments.log_level.as_deref()) {
        Ok(levels) => levels,
        Err(message) => return fail(&message),
    };
    // Only `milena.audit.events` turns the audit log off.
    levels.set(milena_telemetry::audit::LOGGER, log::LevelFilter::Info);
    if arguments.with_parent {
        host::end_with_parent();
    }
    log::info!("milena {} is starting", milena_wire::release::description());
    // The configuration derives defaults from the limit.
    milena_platform::process::raise_open_files();
    let mut config = match arguments.sources.read() {
        Ok(config) => config,
        Err(message) => return fatal(&message),
    };
    health_file::write_starting();
    log_configuration(&config);
    reserve_files_for_logs(&mut config);
    let system = actix_rt::System::new();
    let status = system.block_on(serve(config, levels, &arguments.sources));
    // Dropping the runtime would wait for pending DNS lookups, which can take arbitrarily long.
    std::mem::forget(system);
    status
}

/// Logs a fatal error and returns exit status 1. If logging is off, prints it to standard error
/// instead.
fn fatal(message: &str) -> ExitCode {
    if !log::log_enabled!(log::Level::Error) {
        return fail(message);
    }
    log::error!("{message}");
    ExitCode::FAILURE
}

/// Logs the effective configuration and its notices. On a terminal, several hundred defaults would
/// hide the address and the warnings, so they are omitted unless debug logging is enabled.
fn log_configuration(config: &ServerConfig) {
    if std::io::stderr().is_terminal() && !log::log_enabled!(log::Level::Debug) {
        match values_set(&config.values).trim_end() {
            "" => log::info!("using the default configuration"),
            lines => log::info!("changed settings:\n{lines}"),
        }
    } else {
        let lines: Vec<String> = config.values.listing().collect();
        log::info!("configuration in effect:\n\t{}", lines.join("\n\t"));
    }
    log_notices(&config.notices);
}

fn log_notices(notices: &[Notice]) {
    for notice in notices {
        match notice {
            Notice::Told(text) => log::info!("{text}"),
            Notice::Warned(text) => log::warn!("{text}"),
        }
    }
}

/// Caps `max.connections` so that connections cannot exhaust the file descriptors that logs need.
/// Any client can open connections, and a partition that cannot open its files goes offline.
fn reserve_files_for_logs(config: &mut ServerConfig) {
    let Some(files) = milena_platform::process::open_files_limit() else {
        return;
    };
    let is_explicit = config.values.get_set("max.connections").is_some()
        && !is_lowered(&config.values, "max.connections");
    let for_apis = config
        .registry()
        .map_or(0, |registry| registry.connections_max)
        + config.http_api().map_or(0, |api| api.connections_max);
    let limits = &mut config.limits;
    let half = usize::try_from(files / 2).unwrap_or(usize::MAX);
    limits.open_files_max = limits.open_files_max.min(half);
    let most = connections_beside_logs(files, limits.open_files_max)
        .saturating_sub(for_apis)
        .max(1);
    if limits.connections_max <= most {
        return;
    }
    limits.connections_max = most;
    let message = format!(
        "the limit of {files} open files leaves room for {most} connections in addition to the logs; raise it (ulimit -n) to allow more"
    );
    if is_explicit || most < FEW_CONNECTIONS {
        log::warn!("max.connections: {message}");
    } else {
        log::debug!("{message}");
    }
}

async fn serve(
    config: ServerConfig,
    levels: Arc<LogLevels>,
    sources: &SourceArguments,
) -> ExitCode {
    let manager = ServiceManager::of_environment();
    let mut signals = match StopSignals::listen() {
        Ok(signals) => signals,
        Err(error) => return fatal(&format!("cannot install signal handlers: {error}")),
    };
    // BROKER_LOGGER resources control this process's log levels.
    let environment = Environment {
        log_levels: Some(levels),
        ..Environment::system()
    };
    let mut topics = match sources.image().prepare(&config, &environment) {
        Ok(topics) => topics,
        Err(message) => return fatal(&message),
    };
    let problems = environment.metrics.problems.clone();
    let started = tokio::select! {
        started = Broker::start(config.clone(), environment) => started,
        never = manager.report_awaited_nodes(&problems) => match never {},
        (name, status) = next_stop(&mut signals, &manager) => {
            log::warn!("received {name} before the broker was ready; exiting immediately");
            // A service manager takes any other status for a failure of the unit.
            return ExitCode::from(if manager.is_present() { 0 } else { status });
        }
    };
    let broker = match started {
        Ok(broker) => broker,
        Err(error) => return fatal(&error.to_string()),
    };
    topics.create(&broker).await;
    let ready = ready_line(&broker, &config);
    announce(&broker, &ready, config.node.id, sources.env);
    drop(config);
    health_file::write_ready(broker.http_address());
    manager.ready(&ready);
    let name = loop {
        let (name, _) = tokio::select! {
            fatal = broker.failed() => {
                // Exit without marking the shutdown as clean, so that the next start recovers
                // unflushed data.
                log::error!("{fatal}");
                std::process::exit(1)
            }
            never = topics.keep_creating(&broker) => match never {},
            signal = signals.next() => signal,
        };
        if name != HANGUP || !manager.is_present() {
            break name;
        }
        manager.reloading();
        reload(&broker, sources);
        manager.ready(&ready);
    };
    manager.stopping();
    stop(broker, signals, name).await
}

/// Waits for a signal that stops a starting broker. A service manager's reload does not.
async fn next_stop(signals: &mut StopSignals, manager: &ServiceManager) -> (&'static str, u8) {
    loop {
        let (name, status) = signals.next().await;
        if name != HANGUP || !manager.is_present() {
            return (name, status);
        }
        log::warn!("the configuration is not reloaded while the broker starts; restart it instead");
        manager.reloading();
        manager.ready("the broker is still starting");
    }
}

/// Logs and prints that the broker is ready.
fn announce(broker: &BrokerHandle, ready: &str, node: BrokerId, is_container: bool) {
    if !(std::io::stdout().is_terminal() && std::io::stderr().is_terminal()) {
        log::info!("{ready}");
    }
    // The messages of Apache Kafka that Testcontainers and start scripts wait for.
    let of_kafka = format!(
        "[KafkaServer id={node}] started; Transitioning from RECOVERY to RUNNING; Kafka Server started"
    );
    log::info!("{of_kafka}");
    let mut output = std::io::stdout().lock();
    // A closed standard output must not stop the broker.
    let _ = writeln!(output, "{ready}");
    if is_container {
        let _ = writeln!(output, "{of_kafka}");
    }
    if output.is_terminal()
        && let Some(steps) = next_steps(broker)
    {
        let _ = writeln!(output, "{steps}");
    }
}

/// Formats the line that reports a successful start.
fn ready_line(broker: &BrokerHandle, config: &ServerConfig) -> String {
    let directories = config.log_dirs.directories.iter();
    let directories: Vec<String> = directories.map(|it| it.display().to_string()).collect();
    // A controller-only node has no other listeners to show.
    let controllers = (config.listeners.controller.iter())
        .filter(|_| config.listeners.open.is_empty())
        .map(ToString::to_string);
    let listening = broker
        .listening()
        .into_iter()
        .map(|(name, address)| format!("{name}://{address}"));
    let http = broker.http_address();
    let http = http.map(|address| format!("http://{address}"));
    let listening: Vec<String> = listening.chain(controllers).chain(http).collect();
    let console = config
        .console()
        .zip(broker.console_address())
        .map(|(console, address)| format!("{CONSOLE_AT}{}, ", console.url(address)));
    let registry = config
        .registry()
        .zip(broker.registry_address())
        .map(|(registry, address)| {
            format!("{REGISTRY_AT}{}, ", registry.endpoint.https.url(address))
        });
    let api = config.http_api().zip(broker.http_api_address());
    let api =
        api.map(|(api, address)| format!("{HTTP_API_AT}{}, ", api.endpoint.https.url(address)));
    format!(
        "milena {} is ready: listening on {}, {}{}{}data in {}",
        env!("CARGO_PKG_VERSION"),
        listening.join(","),
        console.unwrap_or_default(),
        registry.unwrap_or_default(),
        api.unwrap_or_default(),
        directories.join(",")
    )
}

/// Suggests first commands, if the broker has a listener that needs no client settings.
fn next_steps(broker: &BrokerHandle) -> Option<String> {
    let mut listeners = broker.listening().into_iter();
    let (_, address) = listeners.find(|(name, _)| name == "PLAINTEXT")?;
    let is_local = address.ip() == Ipv4Addr::LOCALHOST || address.ip().is_unspecified();
    let server = match address.port() {
        9092 if is_local => String::new(),
        port if is_local => format!(" -b localhost:{port}"),
        _ => format!(" -b {address}"),
    };
    Some(format!(
        "
Try it in another terminal:
  echo hello | milena produce greetings{server}
  milena consume greetings --from-beginning{server}
Ctrl-C stops the broker."
    ))
}

/// Rereads the configuration and applies the keys that can change at runtime.
fn reload(broker: &BrokerHandle, sources: &SourceArguments) {
    let config = match sources.read() {
        Ok(config) => config,
        Err(message) => {
            return log::error!("configuration reload failed, nothing was changed: {message}");
        }
    };
    log_notices(&config.notices);
    let reloaded = broker.reload(&config);
    if !reloaded.at_next_start.is_empty() {
        let keys = reloaded.at_next_start.join(", ");
        log::warn!("these configuration changes require a restart: {keys}");
    }
    match &*reloaded.changed {
        [] => log::info!("configuration reloaded: no changes to apply"),
        keys => log::info!("configuration reloaded, applied: {}", keys.join(", ")),
    }
}

/// Shuts the broker down. A second signal exits immediately.
async fn stop(broker: BrokerHandle, mut signals: StopSignals, name: &str) -> ExitCode {
    log::info!("received {name}: shutting down; send it again to exit immediately");
    tokio::select! {
        stopped = broker.stop() => match stopped {
            Ok(()) => {
                log::info!("stopped");
                ExitCode::SUCCESS
            }
            Err(error) => fatal(&format!("unclean shutdown; the next start will recover the logs: {error}")),
        },
        (name, status) = signals.next() => {
            log::warn!("received {name} during shutdown; exiting immediately");
            std::process::exit(i32::from(status))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_leave_files_for_logs() {
        assert_eq!(connections_beside_logs(20_000, 4096), 13_760);
        assert_eq!(connections_beside_logs(1024, 4096), 416);
        assert_eq!(connections_beside_logs(10, 4096), 1);
        assert_eq!(connections_beside_logs(u64::MAX, 64), usize::MAX - 192);
    }
}
