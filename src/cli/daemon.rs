//! Runs a broker in the background (`kafka-server-start.sh -daemon`) and stops brokers
//! (`kafka-server-stop.sh`).
//!
//! Invariant: a stop signals only processes that were started through a `kafka-server-start` link
//! in the same directory as the `kafka-server-stop` link. Kafka's script stops every broker on the
//! machine.

use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::Args;
use rustix::process::{Pid, Signal, kill_process};

use super::sources::SourceArguments;
use super::{fail, kafka_scripts, print};

/// Marks the background process, which gets the same arguments as its parent.
const DETACHED: &str = "MILENA_DETACHED";
const START_SCRIPT: &str = "kafka-server-start";

/// Selects the brokers to stop.
#[derive(Debug, Args)]
pub(super) struct StopArguments {
    /// Stop only the node with this node.id
    #[arg(long, value_name = "ID")]
    node_id: Option<String>,
    /// Stop only nodes with these process.roles
    #[arg(long, value_name = "ROLES")]
    process_role: Option<String>,
}

/// Returns whether this is the background process, and if so, detaches it from the terminal.
pub(super) fn detach() -> bool {
    let is_detached = std::env::var_os(DETACHED).is_some();
    if is_detached {
        // This fails only for the leader of a process group, which a new child is not.
        let _ = rustix::process::setsid();
    }
    is_detached
}

/// Validates the configuration and starts the background process. It does not wait until the broker
/// is ready, because the broker may need nodes that the calling script starts next.
pub(super) fn start(sources: &SourceArguments) -> ExitCode {
    if let Err(message) = sources.read() {
        return fail(&message);
    }
    let log = log_directory().join("kafkaServer.out");
    match spawn(&log) {
        Ok(pid) => print(&format!(
            "started process {pid}; its log is {}\n",
            log.display()
        )),
        Err(error) => fail(&format!(
            "cannot start in the background with the log {}: {error}; set LOG_DIR to a writable directory",
            log.display()
        )),
    }
}

/// Returns `$LOG_DIR`, else `logs` beside the script's directory as in Kafka, else `./logs`.
fn log_directory() -> PathBuf {
    if let Some(directory) = std::env::var_os("LOG_DIR").filter(|value| !value.is_empty()) {
        return PathBuf::from(directory);
    }
    let own = Process::own().filter(|own| own.is_start_script());
    let home = own.and_then(|own| Some(own.program_directory()?.parent()?.to_owned()));
    home.unwrap_or_default().join("logs")
}

fn spawn(log: &Path) -> std::io::Result<u32> {
    log.parent().map(fs::create_dir_all).transpose()?;
    let mut options = OpenOptions::new();
    let log = options.create(true).append(true).mode(0o640).open(log)?;
    let mut arguments = std::env::args_os();
    let child = Command::new(std::env::current_exe()?)
        .arg0(arguments.next().unwrap_or_default())
        .args(arguments)
        .env(DETACHED, "1")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .spawn()?;
    Ok(child.id())
}

/// Sends `$SIGNAL`, or SIGTERM, to the selected brokers. Like Kafka's script, it does not wait for
/// them to exit.
pub(super) fn stop(arguments: &StopArguments) -> ExitCode {
    let name = std::env::var("SIGNAL").unwrap_or_default();
    let signal = match name.trim_start_matches("SIG") {
        "" | "TERM" | "15" => Signal::TERM,
        "INT" | "2" => Signal::INT,
        "KILL" | "9" => Signal::KILL,
        _ => return fail(&format!("SIGNAL={name} is not TERM, INT or KILL")),
    };
    let Some(directory) = Process::own().and_then(|own| own.program_directory()) else {
        return fail("cannot find the directory of this script; stop the broker with kill PID");
    };
    let brokers: Vec<Process> = Process::all()
        .filter(Process::is_start_script)
        .filter(|process| process.program_directory().as_ref() == Some(&directory))
        .filter(|process| arguments.selects(process))
        .collect();
    if brokers.is_empty() {
        return fail(&format!(
            "no broker to stop: no matching process was started with {}/{START_SCRIPT}.sh; stop any other broker with kill PID or its service manager",
            directory.display()
        ));
    }
    let mut status = ExitCode::SUCCESS;
    for broker in brokers {
        if let Err(error) = kill_process(broker.pid, signal) {
            let pid = broker.pid.as_raw_nonzero();
            status = fail(&format!("cannot stop process {pid}: {error}"));
        }
    }
    status
}

impl StopArguments {
    /// The node id takes precedence over the roles, as in Kafka.
    fn selects(&self, process: &Process) -> bool {
        let (keys, wanted) = match (&self.node_id, &self.process_role) {
            (Some(id), _) => (&["node.id", "broker.id"][..], id),
            (None, Some(roles)) => (&["process.roles"][..], roles),
            (None, None) => return true,
        };
        let sources = super::serve_sources(process.arguments.clone());
        let value = sources.and_then(|sources| sources.written_value(keys, &process.file("cwd")));
        value.as_ref() == Some(wanted)
    }
}

/// A running process, as `/proc` shows it.
struct Process {
    pid: Pid,
    /// The command line, starting with the program's name.
    arguments: Vec<OsString>,
}

impl Process {
    fn read(pid: Pid) -> Option<Process> {
        let bytes = fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).ok()?;
        let arguments = bytes.strip_suffix(b"\0")?.split(|byte| *byte == 0);
        Some(Process {
            pid,
            arguments: arguments
                .map(|item| OsStr::from_bytes(item).to_owned())
                .collect(),
        })
    }

    fn own() -> Option<Process> {
        Process::read(rustix::process::getpid())
    }

    fn all() -> impl Iterator<Item = Process> {
        fs::read_dir("/proc")
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
            .filter_map(Pid::from_raw)
            .filter_map(Process::read)
    }

    fn file(&self, name: &str) -> PathBuf {
        PathBuf::from(format!("/proc/{}/{name}", self.pid.as_raw_nonzero()))
    }

    fn is_start_script(&self) -> bool {
        self.arguments
            .first()
            .map(Path::new)
            .and_then(kafka_scripts::script_name)
            == Some(START_SCRIPT)
    }

    /// Returns the directory of the link through which the process was started.
    fn program_directory(&self) -> Option<PathBuf> {
        let program = Path::new(self.arguments.first()?);
        let working_directory = self.file("cwd");
        if program.components().count() > 1 {
            return working_directory
                .join(program.parent()?)
                .canonicalize()
                .ok();
        }
        let environment = fs::read(self.file("environ")).ok()?;
        let mut variables = environment.split(|byte| *byte == 0);
        let path = variables.find_map(|variable| variable.strip_prefix(b"PATH="))?;
        std::env::split_paths(OsStr::from_bytes(path))
            .map(|directory| working_directory.join(directory))
            .find(|directory| directory.join(program).exists())?
            .canonicalize()
            .ok()
    }
}
