//! `milena cluster`: runs a local cluster with one process per broker, so that brokers can be
//! killed individually.
//!
//! The first start writes a properties file for each broker and later starts reuse them.
//! `milena FILE` runs a single one of these brokers. No broker outlives this process.

use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use clap::{Args, Subcommand};
use rustix::process::{Pid, Signal, kill_process};
use tokio::sync::mpsc;

use super::fail;
use super::health::{self, HealthArguments};
use super::hold::{self, HoldArguments};
use super::serve::{CONSOLE_AT, HTTP_API_AT, REGISTRY_AT};
use super::signals::StopSignals;
use crate::client_properties::{last_value, properties_of, read_file};
use milena_config::properties::parse;
use milena_config::{http_api, registry};

/// The default number of brokers.
const BROKERS: u16 = 3;
/// The first port to try for client listeners and for controller listeners.
const FIRST_PORTS: (u16, u16) = (9092, 19092);
/// The interval at which the broker processes are checked for exit.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The default log filter. It hides each broker's configuration dump, since the settings are in its
/// file.
const LOG_LEVEL: &str = "info,milena::cli=warn";

/// The arguments of `milena cluster`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(super) struct ClusterArguments {
    #[command(subcommand)]
    action: Option<Action>,
    /// Number of brokers [default: the number already in DIR, or 3]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(1..=99))]
    nodes: Option<u16>,
    /// Directory for the brokers' data and properties files; reused on the next start
    #[arg(long, value_name = "DIR", default_value = "milena-cluster")]
    dir: PathBuf,
    /// Set a configuration key on all brokers (repeatable)
    #[arg(long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// Serve the schema registry on every broker, at the ports 8081, 8082 and so on. It stays
    /// enabled in their properties files
    #[arg(long)]
    registry: bool,
    /// Produce and fetch records over HTTP on every broker, at the ports 8181, 8182 and so on. It stays
    /// enabled in their properties files
    #[arg(long)]
    http: bool,
    /// Log level of the brokers: error, warn, info, debug, trace or off, optionally per module
    #[arg(long, value_name = "LEVEL", default_value = LOG_LEVEL)]
    log_level: String,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Check the partitions, the quorum and the disks of a cluster, or whether a broker is safe to
    /// stop.
    ///
    /// The exit status is 0 if the check passes, 1 if it fails, and 2 if no broker is reachable.
    Health(HealthArguments),
    /// Show, set or lift the hold on deletion, which keeps all records during a recovery.
    Hold(HoldArguments),
}

/// Runs `milena cluster`.
pub(super) fn run(arguments: &ClusterArguments) -> ExitCode {
    match &arguments.action {
        Some(Action::Health(arguments)) => health::run(arguments),
        Some(Action::Hold(arguments)) => hold::run(arguments),
        None => run_local(arguments),
    }
}

/// Runs the cluster until a stop signal arrives or all brokers have exited.
fn run_local(arguments: &ClusterArguments) -> ExitCode {
    let files = match find_files(arguments) {
        Ok(files) if files.is_empty() => create_files(arguments),
        found => found,
    };
    let files = files.and_then(|files| {
        let services = [(arguments.registry, REGISTRY), (arguments.http, HTTP_API)];
        for (_, service) in services.iter().filter(|(is_set, _)| *is_set) {
            (1..)
                .zip(&files)
                .try_for_each(|(id, file)| service.enable(id, file))?;
        }
        Ok(files)
    });
    let files = match files {
        Ok(files) => files,
        Err(message) => return fail(&message),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    match runtime {
        Ok(runtime) => runtime.block_on(supervise(arguments, files)),
        Err(error) => fail(&format!("cannot start the async runtime: {error}")),
    }
}

fn file_of(directory: &Path, id: u16) -> PathBuf {
    directory.join(format!("broker-{id}.properties"))
}

/// Returns the properties files of an earlier start, if there are any.
fn find_files(arguments: &ClusterArguments) -> Result<Vec<PathBuf>, String> {
    let found: Vec<PathBuf> = (1..)
        .map(|id| file_of(&arguments.dir, id))
        .take_while(|file| file.exists())
        .collect();
    let wanted = arguments.nodes.map_or(found.len(), usize::from);
    match found.len() {
        0 => Ok(found),
        count if count == wanted => Ok(found),
        count => Err(format!(
            "{} already contains a cluster of {count} brokers; omit --nodes, or choose another --dir",
            arguments.dir.display()
        )),
    }
}

/// Chooses free ports and writes a properties file for each broker.
fn create_files(arguments: &ClusterArguments) -> Result<Vec<PathBuf>, String> {
    let directory = std::path::absolute(&arguments.dir).unwrap_or_else(|_| arguments.dir.clone());
    let brokers = arguments.nodes.unwrap_or(BROKERS);
    let ports = |first: u16| -> Vec<u16> {
        (first..)
            .filter(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
            .take(usize::from(brokers))
            .collect()
    };
    let clients = ports(FIRST_PORTS.0);
    let voters = ports(FIRST_PORTS.1);
    std::fs::create_dir_all(&directory).map_err(|error| {
        format!(
            "cannot create {}: {error}; choose another --dir",
            directory.display()
        )
    })?;
    let write = |(id, port)| {
        let file = file_of(&arguments.dir, id);
        std::fs::write(&file, properties(id, port, &voters, &directory)).map_err(|error| {
            format!(
                "cannot write {}: {error}; choose another --dir",
                file.display()
            )
        })?;
        Ok(file)
    };
    (1..).zip(clients).map(write).collect()
}

/// Returns the contents of one broker's properties file.
fn properties(id: u16, port: u16, voters: &[u16], directory: &Path) -> String {
    let voter = |(id, port): (usize, &u16)| format!("{}@127.0.0.1:{port}", id + 1);
    let all: Vec<String> = voters.iter().enumerate().map(voter).collect();
    let own = voters.get(usize::from(id) - 1).copied().unwrap_or_default();
    let replicas = voters.len().min(3);
    let log_dir = directory.join(format!("broker-{id}"));
    let log_dir = log_dir.display().to_string().replace('\\', "\\\\");
    format!(
        "\
node.id={id}
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{own}
log.dirs={log_dir}

# Identical on every broker: the quorum voters and the replication defaults.
controller.quorum.voters={}
default.replication.factor={replicas}
min.insync.replicas={}
",
        all.join(","),
        replicas.saturating_sub(1).max(1)
    )
}

/// An optional HTTP service of the brokers.
struct Service {
    enable_key: &'static str,
    listener_key: &'static str,
    /// A broker's port is this plus its id.
    base_port: u16,
}

const REGISTRY: Service = Service {
    enable_key: registry::ENABLE,
    listener_key: registry::LISTENER,
    base_port: 8080,
};
const HTTP_API: Service = Service {
    enable_key: http_api::ENABLE,
    listener_key: http_api::LISTENER,
    base_port: 8180,
};

impl Service {
    /// Adds its keys to a broker's file, so that the broker also has them when run on its own.
    fn enable(&self, id: u16, file: &Path) -> Result<(), String> {
        let settings = properties_of(Some(file), &[])?;
        let mut bytes = read_file(file)?;
        if last_value(&settings, self.enable_key) == Some("true") {
            return Ok(());
        }
        bytes.extend(format!("\n{}=true\n", self.enable_key).bytes());
        if last_value(&settings, self.listener_key).is_none() {
            bytes.extend(
                format!("{}=127.0.0.1:{}\n", self.listener_key, self.base_port + id).bytes(),
            );
        }
        std::fs::write(file, bytes)
            .map_err(|error| format!("cannot write {}: {error}", file.display()))
    }
}

/// Returns the client address from a broker's properties file.
fn client_address(file: &Path) -> Option<String> {
    let bytes = std::fs::read(file).ok()?;
    let properties = parse(&file.display().to_string(), &bytes).ok()?;
    let listeners = properties
        .into_iter()
        .rev()
        .find(|item| item.name == "listeners")?;
    let (_, address) = listeners.value.split(',').next()?.split_once("://")?;
    Some(address.to_owned())
}

/// A broker child process.
struct Broker {
    id: usize,
    file: PathBuf,
    process: Child,
    has_ended: bool,
}

impl Broker {
    /// Spawns a broker, forwards its output with a prefix, and sends its ready line to `ready`.
    fn start(
        id: usize,
        file: PathBuf,
        arguments: &ClusterArguments,
        ready: &mpsc::UnboundedSender<String>,
    ) -> std::io::Result<Broker> {
        let mut command = Command::new(std::env::current_exe()?);
        command.arg("serve").arg(&file).arg("--with-parent");
        command.args(["--log-level", &arguments.log_level]);
        for text in &arguments.overrides {
            command.args(["--override", text]);
        }
        // A separate process group keeps Ctrl-C from reaching the brokers; this process stops them.
        command.process_group(0).stdin(Stdio::null());
        let mut process = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let ready = ready.clone();
        if let Some(output) = process.stdout.take() {
            let on_line = move |line| {
                // The receiver is gone once the cluster is stopping.
                let _ = ready.send(line);
            };
            forward_output(id, output, std::io::stdout(), on_line);
        }
        if let Some(errors) = process.stderr.take() {
            forward_output(id, errors, std::io::stderr(), drop);
        }
        Ok(Broker {
            id,
            file,
            process,
            has_ended: false,
        })
    }

    fn stop(&self) {
        // The pid cannot be reused until the child has been reaped.
        if !self.has_ended {
            let _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
        }
    }

    /// Returns the exit status once, on the first call after the process has exited.
    fn reap(&mut self) -> Option<std::process::ExitStatus> {
        let status = self
            .process
            .try_wait()
            .ok()
            .flatten()
            .filter(|_| !self.has_ended)?;
        self.has_ended = true;
        Some(status)
    }
}

/// Spawns a thread that copies a broker's output, prefixing each line with its name and running a
/// callback per line.
fn forward_output(
    id: usize,
    from: impl Read + Send + 'static,
    mut to: impl Write + Send + 'static,
    on_line: impl Fn(String) + Send + 'static,
) {
    std::thread::spawn(move || {
        for line in BufReader::new(from).lines().map_while(Result::ok) {
            // The reader may have closed the pipe.
            let _ = writeln!(to, "broker-{id} | {line}");
            on_line(line);
        }
    });
}

fn print_line(message: &str) {
    let _ = writeln!(std::io::stdout().lock(), "{message}");
}

/// The brokers that this process supervises.
struct Cluster {
    brokers: Vec<Broker>,
    /// The bootstrap addresses for clients.
    addresses: String,
    /// The lowest console URL of the brokers that are ready.
    console: Option<String>,
    /// The URLs of their other HTTP services, by label.
    services: [(&'static str, Vec<String>); 2],
    directory: PathBuf,
    /// The number of brokers that are not ready yet.
    starting: usize,
    is_stopping: bool,
    has_failed: bool,
}

impl Cluster {
    fn stop(&mut self) {
        self.is_stopping = true;
        self.brokers.iter().for_each(Broker::stop);
    }

    fn handle_ready(&mut self, line: &str) {
        let url = |label| Some(line.split_once(label)?.1.split(',').next()?.to_owned());
        self.console = self.console.take().into_iter().chain(url(CONSOLE_AT)).min();
        for (label, urls) in &mut self.services {
            urls.extend(url(*label));
            urls.sort();
        }
        self.starting = self.starting.saturating_sub(1);
        if self.starting == 0 && !self.is_stopping {
            let console = self.console.as_ref();
            let console = console.map_or_else(String::new, |url| format!("{CONSOLE_AT}{url}; "));
            let served = self.services.iter().filter(|(_, urls)| !urls.is_empty());
            let services = String::from_iter(
                served.map(|(label, urls)| format!("{label}{}; ", urls.join(","))),
            );
            print_line(&format!(
                "cluster of {} brokers is ready: clients connect to {}; {console}{services}data and configuration are in {}; press Ctrl-C to stop",
                self.brokers.len(),
                self.addresses,
                self.directory.display()
            ));
        }
    }

    /// Handles the brokers that have exited, and returns whether all of them have.
    fn reap(&mut self) -> bool {
        let ended = self.brokers.iter_mut().filter_map(|broker| {
            let status = broker.reap()?;
            Some((broker.id, broker.file.display().to_string(), status))
        });
        for (id, file, status) in ended.collect::<Vec<_>>() {
            self.has_failed |= !status.success();
            if self.is_stopping {
                continue;
            }
            if self.starting > 0 {
                print_line(&format!(
                    "broker-{id} failed to start (see its log above); stopping the other brokers"
                ));
                self.stop();
            } else {
                print_line(&format!(
                    "broker-{id} exited ({status}); restart it with: milena {file}"
                ));
            }
        }
        self.brokers.iter().all(|broker| broker.has_ended)
    }
}

async fn supervise(arguments: &ClusterArguments, files: Vec<PathBuf>) -> ExitCode {
    let mut signals = match StopSignals::listen() {
        Ok(signals) => signals,
        Err(error) => return fail(&format!("cannot install signal handlers: {error}")),
    };
    let addresses = files.iter().filter_map(|file| client_address(file));
    let (ready_sender, mut ready) = mpsc::unbounded_channel();
    let mut cluster = Cluster {
        brokers: Vec::new(),
        addresses: addresses.collect::<Vec<_>>().join(","),
        console: None,
        services: [REGISTRY_AT, HTTP_API_AT].map(|label| (label, Vec::new())),
        directory: arguments.dir.clone(),
        starting: files.len(),
        is_stopping: false,
        has_failed: false,
    };
    for (id, file) in (1..).zip(files) {
        match Broker::start(id, file, arguments, &ready_sender) {
            Ok(broker) => cluster.brokers.push(broker),
            Err(error) => {
                cluster.stop();
                return fail(&format!("cannot start broker-{id}: {error}"));
            }
        }
    }
    while !cluster.reap() {
        tokio::select! {
            biased;
            (name, _) = signals.next() => {
                print_line(&format!("received {name}: stopping all brokers; send it again to stop them immediately"));
                cluster.stop();
            }
            Some(line) = ready.recv() => cluster.handle_ready(&line),
            () = tokio::time::sleep(EXIT_POLL_INTERVAL) => {}
        }
    }
    if cluster.has_failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_registry_is_enabled_once_and_keeps_a_configured_address() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("broker-2.properties");
        for (text, address) in [
            ("node.id=2", "127.0.0.1:8082"),
            ("milena.registry.listener=:7", ":7"),
        ] {
            std::fs::write(&file, text).unwrap();
            REGISTRY.enable(2, &file).unwrap();
            REGISTRY.enable(2, &file).unwrap();
            let settings = properties_of(Some(&file), &[]).unwrap();
            assert_eq!(last_value(&settings, registry::LISTENER), Some(address));
            assert_eq!(
                std::fs::read_to_string(&file)
                    .unwrap()
                    .matches(registry::ENABLE)
                    .count(),
                1
            );
        }
    }

    #[test]
    fn generated_files_match_the_examples_in_config() {
        let shipped = [
            include_str!("../../config/broker-1.properties"),
            include_str!("../../config/broker-2.properties"),
            include_str!("../../config/broker-3.properties"),
        ];
        for (id, shipped) in (1..).zip(shipped) {
            let voters = [19092, 19093, 19094];
            let written = properties(id, 9091 + id, &voters, Path::new("./milena-cluster"));
            assert!(shipped.ends_with(&written), "{written}");
        }
    }
}
