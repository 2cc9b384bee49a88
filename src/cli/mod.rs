//! The `milena` command: arguments in, exit status out.
//!
//! `main` calls [`main`]. Invariant: a mistake in arguments or configuration is one sentence on
//! standard error and status 1, and only this module reads files named on the command line.

mod acls;
mod api_versions;
mod brokers;
mod cluster;
mod configs;
mod consume;
mod container;
mod daemon;
mod delegation_tokens;
mod delete_records;
mod dump_log;
mod elect_leaders;
mod features;
mod format;
mod groups;
mod host;
mod import;
mod java_options;
mod log_dirs;
mod names;
mod offsets;
mod partition_files;
mod perf;
mod produce;
mod quorum;
mod quotas;
mod reassign;
mod selection;
mod serve;
mod service;
mod session;
mod shell;
mod sources;
mod stops;
mod storage;
mod storage_info;
mod table;
mod terminal;
mod topics;
mod transactions;
mod users;
mod verifiable;
mod why;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, Parser, Subcommand};

use self::sources::SourceArguments;
use self::terminal::Style;
use crate::config::{Notice, Place, StaticValues};

/// An Apache-Kafka-compatible broker, and the tools for it and for any other Kafka.
///
/// Without a command it runs a broker.
#[derive(Debug, Parser)]
#[command(
    name = "milena",
    version,
    args_conflicts_with_subcommands = true,
    infer_long_args = true
)]
struct Arguments {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    serve: ServeArguments,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a broker. The same as no command at all.
    Serve {
        #[command(flatten)]
        serve: ServeArguments,
    },
    /// Run several brokers on this machine as one cluster.
    ///
    /// Each is a process of its own. Ports are chosen at the first start; the files that it writes are
    /// found at the next one, and each starts its broker alone: milena milena-cluster/broker-2.properties
    Cluster {
        #[command(flatten)]
        cluster: cluster::ClusterArguments,
    },
    /// Show the brokers of a cluster and its id, and have it forget one.
    Brokers(Box<brokers::BrokersArguments>),
    /// List, make, describe, change and delete topics.
    Topics(Box<topics::TopicsArguments>),
    /// Show and change configurations of topics, brokers, loggers, groups and client metrics.
    Configs(Box<configs::ConfigsArguments>),
    /// Say who may do what: list, add and remove ACLs.
    Acls(Box<acls::AclsArguments>),
    /// Make, renew, end and show tokens by which a user lends his name.
    DelegationTokens(Box<delegation_tokens::TokensArguments>),
    /// List, describe and delete consumer groups, and have them go on elsewhere.
    Groups(Box<groups::GroupsArguments>),
    /// Print where partitions begin and end.
    Offsets(Box<offsets::OffsetsArguments>),
    /// Delete the records before an offset.
    DeleteRecords(Box<delete_records::DeleteRecordsArguments>),
    /// Send lines of standard input as records.
    Produce(Box<produce::ProduceArguments>),
    /// Print the records of topics, alone or as a member of a group.
    Consume(Box<consume::ConsumeArguments>),
    /// Move replicas to other brokers, or to other directories.
    Reassign(Box<reassign::ReassignArguments>),
    /// Measure how fast a cluster takes and gives records.
    Perf {
        #[command(subcommand)]
        action: perf::PerfAction,
    },
    /// Send numbers, and tell what became of each as JSON, for tests.
    VerifiableProducer(Box<verifiable::producer::VerifiableProducerArguments>),
    /// Read as a member of a group, and tell everything that happens as JSON, for tests.
    VerifiableConsumer(Box<verifiable::consumer::VerifiableConsumerArguments>),
    /// Show what lies in the log directories of brokers.
    LogDirs(Box<log_dirs::LogDirsArguments>),
    /// Elect leaders of partitions anew.
    ElectLeaders(Box<elect_leaders::ElectLeadersArguments>),
    /// Look at transactions, and end those that hang.
    Transactions(Box<transactions::TransactionsArguments>),
    /// Show and change the versions that a cluster has agreed on.
    Features(Box<features::FeaturesArguments>),
    /// Look at the metadata quorum, and change who votes.
    Quorum(Box<quorum::QuorumArguments>),
    /// Show which requests brokers know.
    BrokerApiVersions(Box<api_versions::ApiVersionsArguments>),
    /// Walk through a cluster as through directories.
    Shell(Box<shell::ShellArguments>),
    /// Tell why something is as it is: what happened to it, and how it is now.
    Why(Box<why::WhyArguments>),
    /// Show the files of a partition: batches, records, indexes.
    DumpLog(Box<dump_log::DumpLogArguments>),
    /// Print a script that completes these commands in a shell.
    ///
    /// For bash: source <(milena completions bash)
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
    },
    /// Write man pages for all of these commands into a directory.
    ManPages {
        /// An existing directory, for example /usr/local/share/man/man1.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Create links with the names of Kafka's scripts, such as kafka-topics.sh, in a directory.
    LinkScripts {
        /// An existing directory, for example /opt/kafka/bin.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Stop the brokers of the kafka-server-start.sh link in the same directory.
    #[command(hide = true)]
    ServerStop(daemon::StopArguments),
    /// Check a configuration, or print every key there is.
    Config {
        #[command(subcommand)]
        action: ConfigAction,
    },
    /// Look at a stopped broker's directories.
    Storage {
        #[command(subcommand)]
        action: StorageAction,
    },
}

#[derive(Debug, Subcommand)]
enum StorageAction {
    /// List every damaged place: file, bytes, offsets, what is wrong. Changes nothing.
    ///
    /// Status 0: nothing is damaged; 1: something is; 2: it could not be looked at.
    Verify {
        /// A log directory, or the directory of one partition in it; Kafka's will do.
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Take over what a stopped Apache Kafka node has stored.
    ///
    /// Topics with their configurations, records, group offsets, transactions, producers, users, ACLs, quotas. Without --execute it
    /// only tells what would be done. For a cluster of one node, in KRaft mode.
    Import {
        #[command(flatten)]
        import: import::ImportArguments,
    },
    /// Name a cluster, and give it users, before its first start.
    ///
    /// A node that needs neither is started without it.
    Format {
        #[command(flatten)]
        format: Box<format::FormatArguments>,
    },
    /// Show whether the directories of a configuration are formatted, and for which cluster and node.
    Info {
        #[command(flatten)]
        sources: SourceArguments,
    },
    /// Print an id for a new cluster.
    RandomUuid,
}

#[derive(Debug, Subcommand)]
enum ConfigAction {
    /// Tell what a broker would make of a configuration, and start none.
    ///
    /// Every value that is set, and where, goes to standard output, warnings to standard error. All other
    /// keys have their defaults. Status 1: a broker would not start.
    Check {
        #[command(flatten)]
        sources: SourceArguments,
    },
    /// Print every key with its default and what it does, in Markdown.
    Reference,
}

/// How a broker is run.
#[derive(Debug, Args)]
struct ServeArguments {
    #[command(flatten)]
    sources: SourceArguments,
    /// What to log: error, warn, info, debug, trace or off, or by module: info,milena::net=debug
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Run in the background, with the log in $LOG_DIR/kafkaServer.out
    #[arg(long)]
    daemon: bool,
    /// Stop when the process that started this one ends
    #[arg(long, hide = true)]
    with_parent: bool,
}

/// Runs the command this process was started with.
pub fn main() -> ExitCode {
    let words = match names::words(std::env::args_os(), Arguments::command()) {
        Ok(words) => words,
        Err(sentence) => return fail(&sentence),
    };
    let arguments = match Arguments::try_parse_from(words) {
        Ok(arguments) => arguments,
        Err(error) => {
            // Help and version come this way too, and are no mistake. Nothing can be done where
            // they cannot be printed.
            let _ = error.print();
            return ExitCode::from(u8::from(error.use_stderr()));
        }
    };
    run(arguments)
}

/// Returns the configuration sources in the command line of a `kafka-server-start` process.
fn serve_sources(command_line: Vec<OsString>) -> Option<SourceArguments> {
    let words = names::words(command_line.into_iter(), Arguments::command()).ok()?;
    match Arguments::try_parse_from(words).ok()?.command? {
        Command::Serve { serve } => Some(serve.sources),
        _ => None,
    }
}

fn run(arguments: Arguments) -> ExitCode {
    match arguments.command {
        None => serve::run(&arguments.serve),
        Some(Command::Serve { serve }) => serve::run(&serve),
        Some(Command::Cluster { cluster }) => cluster::run(&cluster),
        Some(Command::Brokers(arguments)) => brokers::run(&arguments),
        Some(Command::DelegationTokens(arguments)) => delegation_tokens::run(&arguments),
        Some(Command::Topics(arguments)) => topics::run(&arguments),
        Some(Command::Configs(arguments)) => configs::run(&arguments),
        Some(Command::Acls(arguments)) => acls::run(&arguments),
        Some(Command::Groups(arguments)) => groups::run(&arguments),
        Some(Command::Offsets(arguments)) => offsets::run(&arguments),
        Some(Command::DeleteRecords(arguments)) => delete_records::run(&arguments),
        Some(Command::Produce(arguments)) => produce::run(&arguments),
        Some(Command::Perf { action }) => perf::run(&action),
        Some(Command::VerifiableProducer(arguments)) => verifiable::producer::run(&arguments),
        Some(Command::Consume(arguments)) => consume::run(&arguments),
        Some(Command::Reassign(arguments)) => reassign::run(&arguments),
        Some(Command::VerifiableConsumer(arguments)) => verifiable::consumer::run(&arguments),
        Some(Command::LogDirs(arguments)) => log_dirs::run(&arguments),
        Some(Command::ElectLeaders(arguments)) => elect_leaders::run(&arguments),
        Some(Command::Transactions(arguments)) => transactions::run(&arguments),
        Some(Command::Features(arguments)) => features::run(&arguments),
        Some(Command::Quorum(arguments)) => quorum::run(&arguments),
        Some(Command::BrokerApiVersions(arguments)) => api_versions::run(&arguments),
        Some(Command::Shell(arguments)) => shell::run(&arguments),
        Some(Command::Why(arguments)) => why::run(&arguments),
        Some(Command::DumpLog(arguments)) => dump_log::run(&arguments),
        Some(Command::Completions { shell }) => complete(shell),
        Some(Command::ManPages { directory }) => write_man_pages(&directory),
        Some(Command::LinkScripts { directory }) => names::link_scripts(&directory),
        Some(Command::ServerStop(arguments)) => daemon::stop(&arguments),
        Some(Command::Config {
            action: ConfigAction::Check { sources },
        }) => check(&sources),
        Some(Command::Config {
            action: ConfigAction::Reference,
        }) => print(&crate::config::reference::page()),
        Some(Command::Storage {
            action: StorageAction::Verify { directory },
        }) => storage::verify(&directory),
        Some(Command::Storage {
            action: StorageAction::Import { import },
        }) => import::run(&import),
        Some(Command::Storage {
            action: StorageAction::Format { format },
        }) => format::run(&format),
        Some(Command::Storage {
            action: StorageAction::RandomUuid,
        }) => format::random_uuid(),
        Some(Command::Storage {
            action: StorageAction::Info { sources },
        }) => storage_info::run(&sources),
    }
}

/// Prints what completes the commands in a shell.
fn complete(shell: clap_complete::Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "milena", &mut script);
    print(&String::from_utf8_lossy(&script))
}

fn write_man_pages(directory: &Path) -> ExitCode {
    match clap_mangen::generate_to(Arguments::command(), directory) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&format!(
            "man pages cannot be written into {}: {error}",
            directory.display()
        )),
    }
}

/// Tells what a broker would make of a configuration.
fn check(sources: &SourceArguments) -> ExitCode {
    let config = match sources.read() {
        Ok(config) => config,
        Err(sentence) => return fail(&sentence),
    };
    let mut errors = std::io::stderr().lock();
    for notice in &config.notices {
        let _ = match notice {
            Notice::Told(text) => writeln!(errors, "note: {text}"),
            Notice::Warned(text) => writeln!(errors, "warning: {text}"),
        };
    }
    let _ = writeln!(
        errors,
        "a broker would start with this; every other key has its default"
    );
    print(&values_set(&config.values))
}

/// The values that somebody set, and those that follow from them, a line each.
fn values_set(values: &StaticValues) -> String {
    let place = |name: &str| values.get_set(name).map(|set| &set.place);
    let lines = values.table().iter().filter_map(|key| {
        let place = match place(key.name)? {
            Place::Derived(from) if matches!(place(from), Some(Place::Derived(_))) => return None,
            place => place,
        };
        Some(format!("{} = {} ({place})\n", key.name, values.shown(key)))
    });
    lines.collect()
}

/// Prints a page; a reader that went away (`| head`) is no mistake.
fn print(text: &str) -> ExitCode {
    let mut output = std::io::stdout().lock();
    // A prompt has no end of line.
    match output
        .write_all(text.as_bytes())
        .and_then(|()| output.flush())
    {
        Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => {
            fail(&format!("standard output cannot be written: {error}"))
        }
        _ => ExitCode::SUCCESS,
    }
}

/// Prints a warning on standard error.
fn warn(message: &str) {
    let _ = writeln!(std::io::stderr().lock(), "warning: {message}");
}

/// One sentence on standard error, and status 1.
fn fail(sentence: &str) -> ExitCode {
    let mut errors = std::io::stderr().lock();
    let name = Style::Red.of("milena:", &errors);
    let _ = writeln!(errors, "{name} {sentence}");
    ExitCode::FAILURE
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Arguments {
        Arguments::try_parse_from(line.split(' ')).unwrap()
    }

    #[test]
    fn the_arguments_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn nothing_means_serve() {
        let arguments = parse("milena --override node.id=2 --override log.dirs=/a");
        assert!(arguments.command.is_none());
        let sources = arguments.serve.sources;
        assert_eq!(sources.overrides, ["node.id=2", "log.dirs=/a"]);
    }

    #[test]
    fn the_file_may_stand_alone_as_for_kafkas_own_script() {
        for line in [
            "milena serve a.properties --override a=b",
            "milena a.properties --override a=b",
        ] {
            let arguments = parse(line);
            let serve = match arguments.command {
                Some(Command::Serve { serve }) => serve,
                _ => arguments.serve,
            };
            assert_eq!(
                serve.sources.file,
                Some(PathBuf::from("a.properties")),
                "{line}"
            );
            assert_eq!(serve.sources.overrides, ["a=b"], "{line}");
        }
    }

    #[test]
    fn two_files_are_a_mistake() {
        for line in [
            "milena serve a --config b",
            "milena a --config b",
            "milena a b",
        ] {
            assert!(
                Arguments::try_parse_from(line.split(' ')).is_err(),
                "{line}"
            );
        }
    }
}
