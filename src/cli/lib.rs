//! The `milena` command line: parses the arguments, runs a command and returns its exit status.
//!
//! The binary calls [`main`]. An invalid argument or configuration prints one message to standard
//! error and exits with status 1. Files named on the command line are read only in this module.

mod acls;
mod api_versions;
mod balance;
mod brokers;
mod client_metrics;
mod client_properties;
mod cluster;
mod configs;
mod connection_watch;
mod consume;
mod container;
mod daemon;
mod declare_lost;
mod delegation_tokens;
mod delete_records;
mod dump_log;
mod dump_records;
mod elect_leaders;
mod ephemeral;
mod expected_peers;
mod features;
mod foreign_settings;
mod format;
mod groups;
mod health;
mod help;
mod hold;
mod host;
mod import;
mod java_options;
mod kafka_scripts;
mod log_dirs;
mod mirrors;
mod offsets;
mod option_scopes;
mod partition_files;
mod perf;
mod printing;
mod produce;
mod profiles;
mod quorum;
mod quotas;
mod reassign;
mod recover_quorum;
mod redrive;
mod registry;
mod restore;
mod runbook;
mod schemas;
mod scrub;
mod selection;
mod serve;
mod service;
mod session;
mod share_consume;
mod shell;
mod short_forms;
mod signals;
mod sources;
mod storage;
mod storage_info;
mod strays;
mod table;
mod tables;
mod terminal;
mod topics;
mod transactions;
mod typed_values;
mod users;
mod verifiable;
mod verify_bucket;
mod why;

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};

use self::printing::{fail, print, print_error, print_part, print_unescaped, warn};
use self::sources::SourceArguments;
use milena_config::{Notice, Place, StaticValues};

/// An Apache Kafka-compatible broker, with command-line tools for any Kafka cluster.
///
/// Without a command, milena runs a broker.
#[derive(Debug, Parser)]
#[command(
    name = "milena",
    version = milena_wire::release::description(),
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
    /// Run a broker (the default command).
    Serve {
        #[command(flatten)]
        serve: ServeArguments,
    },
    /// Run a multi-broker cluster on this machine, or check the health of any cluster.
    ///
    /// Each broker runs in its own process. The first start chooses free ports and writes a
    /// properties file for each broker, and later starts reuse those files. To run one of the
    /// brokers on its own: milena milena-cluster/broker-2.properties
    Cluster(Box<cluster::ClusterArguments>),
    /// List and decommission brokers, and put them into maintenance mode.
    Brokers(Box<brokers::BrokersArguments>),
    /// List, create, describe, alter and delete topics.
    Topics(Box<topics::TopicsArguments>),
    /// Describe and alter configurations, client quotas and SCRAM credentials.
    Configs(Box<configs::ConfigsArguments>),
    /// Create, describe and delete subscriptions to the metrics of clients.
    ClientMetrics(Box<client_metrics::ClientMetricsArguments>),
    /// List, add and remove access control lists (ACLs).
    Acls(Box<acls::AclsArguments>),
    /// Create, renew, expire and describe delegation tokens.
    DelegationTokens(Box<delegation_tokens::TokensArguments>),
    /// List, describe and delete consumer groups, and reset their offsets.
    Groups(Box<groups::GroupsArguments>),
    /// List, describe and delete share groups, and reset their offsets.
    ShareGroups(Box<groups::CommonArguments>),
    /// List, describe and delete the groups of Kafka Streams applications, and reset their offsets.
    StreamsGroups(Box<groups::StreamsGroupsArguments>),
    /// Print the earliest, latest or timestamp-based offsets of partitions.
    Offsets(Box<offsets::OffsetsArguments>),
    /// Delete the records before a given offset.
    DeleteRecords(Box<delete_records::DeleteRecordsArguments>),
    /// Produce records from standard input, or from a file of lines, CSV or JSON.
    Produce(Box<produce::ProduceArguments>),
    /// Print, search, count and export records.
    Consume(Box<consume::ConsumeArguments>),
    /// Consume records as a member of a share group, and print them to standard output.
    ShareConsume(Box<share_consume::ShareConsumeArguments>),
    /// Send the letters of a dead-letter topic back to their topics, each exactly once.
    Redrive(Box<redrive::RedriveArguments>),
    /// Copy topics to Apache Iceberg tables, and compare them.
    Tables(Box<tables::TablesArguments>),
    /// List, compare, check, register and copy the schemas of a schema registry.
    Schemas(Box<schemas::SchemasArguments>),
    /// Balance replicas, bytes and leaders over the brokers and racks, with few moves.
    ///
    /// Prints the plan, and executes it with --execute or after asking on a terminal. The controller
    /// does the work, so the rebalance continues if this command ends. The subcommands also apply to
    /// the rebalances of `milena replicate` and `milena brokers decommission`.
    Balance(Box<balance::BalanceArguments>),
    /// Change the replication factor of topics.
    ///
    /// Prints the plan, and executes it with --execute or after asking on a terminal.
    Replicate(Box<balance::ReplicateArguments>),
    /// Copy topics from another cluster with equal offsets, and make them writable.
    ///
    /// The brokers do the work, so a mirror and its promotion continue if this command ends.
    Mirrors(Box<mirrors::MirrorsArguments>),
    /// Move partition replicas between brokers or log directories.
    Reassign(Box<reassign::ReassignArguments>),
    /// Measure producer and consumer throughput and latency.
    Perf {
        #[command(subcommand)]
        action: perf::PerfAction,
    },
    /// Produce sequential numbers and report each result as JSON, for system tests.
    VerifiableProducer(Box<verifiable::producer::VerifiableProducerArguments>),
    /// Consume in a group and report each event as JSON, for system tests.
    VerifiableConsumer(Box<verifiable::consumer::VerifiableConsumerArguments>),
    /// Show the log directories of brokers and the size of each replica, or remove stray directories.
    LogDirs(Box<log_dirs::LogDirsArguments>),
    /// Trigger preferred or unclean leader elections.
    ElectLeaders(Box<elect_leaders::ElectLeadersArguments>),
    /// Inspect transactions, and find and abort hanging ones.
    Transactions(Box<transactions::TransactionsArguments>),
    /// Describe, upgrade and downgrade the cluster's feature levels.
    Features(Box<features::FeaturesArguments>),
    /// Describe the metadata quorum, and add or remove controllers.
    Quorum(Box<quorum::QuorumArguments>),
    /// Show the API versions that each broker supports.
    BrokerApiVersions(Box<api_versions::ApiVersionsArguments>),
    /// Browse cluster metadata in an interactive, file-system-like shell.
    Shell(Box<shell::ShellArguments>),
    /// Explain the state and recent history of a group, partition or transaction.
    Why(Box<why::WhyArguments>),
    /// Print the steps that resolve a problem which the health check has reported.
    Runbook(runbook::RunbookArguments),
    /// Print the contents of log segment, index and snapshot files.
    DumpLog(Box<dump_log::DumpLogArguments>),
    /// Save the address and login of a cluster under a name.
    Profiles(profiles::ProfilesArguments),
    /// Generate a shell completion script.
    ///
    /// To enable completion in bash, run: source <(milena completions bash)
    Completions {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
    /// Generate man pages for all commands.
    ManPages {
        /// Output directory, such as /usr/local/share/man/man1
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Create symbolic links named after Kafka's scripts, such as kafka-topics.sh.
    LinkScripts {
        /// Directory for the links, such as /opt/kafka/bin
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
    /// Print the version.
    Version,
    /// Stop the brokers started through the kafka-server-start.sh link in the same directory.
    #[command(hide = true)]
    ServerStop(daemon::StopArguments),
    /// Validate a broker configuration, or print the configuration reference.
    Config {
        #[command(subcommand)]
        action: ConfigAction,
    },
    /// Format, inspect, verify and import the log directories of a stopped broker.
    Storage {
        #[command(subcommand)]
        action: StorageAction,
    },
}

#[derive(Debug, Subcommand)]
enum StorageAction {
    /// Check a log directory or an object store for corruption, without modifying it.
    ///
    /// Each finding shows the file, the byte range, the offsets and the problem. The exit status is
    /// 0 if no damage was found, 1 if there is damage, and 2 if the check could not run.
    Verify {
        #[command(flatten)]
        verify: verify_bucket::VerifyArguments,
    },
    /// Recreate a cluster from the object store of its tiered storage.
    ///
    /// Restores topics, configurations, uploaded records, group offsets, ACLs and quotas. Without
    /// --execute, only prints what the store holds and how old it is.
    Restore {
        #[command(flatten)]
        restore: restore::command::RestoreArguments,
    },
    /// Recover a metadata quorum whose majority has lost its disks.
    ///
    /// Stop all nodes, and run this on each node that has kept its disk. Without --execute, it only
    /// prints the position of the node's metadata log, the plan and what may be lost. Execute it on
    /// the controller with the greatest position, which becomes the only voter. If a broker's log
    /// is newer, or no controller has one, pass a copy of it with --from. Then run it with --rejoin
    /// on the other surviving nodes.
    RecoverQuorum {
        #[command(flatten)]
        recover: recover_quorum::RecoverQuorumArguments,
    },
    /// Record that a log directory is permanently lost, so that its partitions are created again.
    ///
    /// Run it on the broker's machine, and then restart the broker.
    DeclareLost(declare_lost::DeclareLostArguments),
    /// Import the data of a stopped Apache Kafka node.
    ///
    /// Imports topics and their configurations, records, group offsets, transactions, producer
    /// state, users, ACLs and quotas from a single-node cluster in KRaft mode. Without --execute,
    /// only prints what would be imported.
    Import {
        #[command(flatten)]
        import: import::command::ImportArguments,
    },
    /// Set the cluster ID and the initial SCRAM users before the first start.
    ///
    /// Formatting is optional: a node that needs neither can be started directly.
    Format {
        #[command(flatten)]
        format: Box<format::FormatArguments>,
    },
    /// Show whether the configured log directories are formatted, and for which cluster and node.
    Info {
        #[command(flatten)]
        sources: SourceArguments,
    },
    /// Generate a random cluster ID.
    RandomUuid,
}

#[derive(Debug, Subcommand)]
enum ConfigAction {
    /// Validate a configuration without starting a broker.
    ///
    /// Prints each explicitly set value and its source to standard output, and warnings to standard
    /// error. All other keys have their defaults. The exit status is 1 if a broker would not start
    /// with this configuration.
    Check {
        #[command(flatten)]
        sources: SourceArguments,
    },
    /// Print all configuration keys, with defaults and descriptions, as Markdown.
    Reference,
}

/// The arguments of `milena serve`.
#[derive(Debug, Args)]
struct ServeArguments {
    #[command(flatten)]
    sources: SourceArguments,
    /// Log level: error, warn, info, debug, trace or off, optionally per module, as in
    /// info,milena::net=debug
    #[arg(long, value_name = "LEVEL")]
    log_level: Option<String>,
    /// Run in the background and log to $LOG_DIR/kafkaServer.out
    #[arg(long)]
    daemon: bool,
    /// Run in memory on free ports, for tests: print the addresses as JSON when ready, accept
    /// injected faults, and exit with the parent process
    #[arg(long, conflicts_with_all = ["file", "config", "env", "daemon"])]
    ephemeral: bool,
    /// Number of nodes of an ephemeral cluster [default: 1]
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=9))]
    nodes: Option<u8>,
    /// Serve the web console of each ephemeral node on a free port
    #[arg(long)]
    console: bool,
    /// Serve the schema registry, by default on port 8081 (milena.registry.enable=true)
    #[arg(long)]
    registry: bool,
    /// Produce and fetch records over HTTP, by default on port 8082 (milena.http.api.enable=true)
    #[arg(long)]
    http: bool,
    /// Stop when the parent process exits
    #[arg(long, hide = true)]
    with_parent: bool,
}

/// Parses the process's arguments, runs the command and returns its exit status.
pub fn main() -> ExitCode {
    if let Err(message) = java_options::apply_kerberos_config() {
        return fail(&message);
    }
    let mut words = match kafka_scripts::words(std::env::args_os(), Arguments::command()) {
        Ok(words) => words,
        Err(message) => return fail(&message),
    };
    let mut root = help::group_commands(short_forms::describe(Arguments::command()));
    if let Err(message) = short_forms::expand(&mut words, &root) {
        return fail(&message);
    }
    let parsed = root
        .try_get_matches_from_mut(words)
        .and_then(|matches| Ok((Arguments::from_arg_matches(&matches)?, matches)));
    let (arguments, matches) = match parsed {
        Ok(parsed) => parsed,
        Err(error) => {
            // clap also reports --help and --version as errors, which exit with status 0.
            printing::check_output(error.print());
            return printing::final_status(ExitCode::from(u8::from(error.use_stderr())));
        }
    };
    if let Err(error) = option_scopes::check(&root, &matches) {
        return fail(&error.to_string());
    }
    // A broker runs for a long time, and does not need the parser.
    drop((root, matches));
    printing::final_status(run(arguments))
}

/// Returns the configuration sources in the command line of a `kafka-server-start` process.
fn serve_sources(command_line: Vec<OsString>) -> Option<SourceArguments> {
    let words = kafka_scripts::words(command_line.into_iter(), Arguments::command()).ok()?;
    match Arguments::try_parse_from(words).ok()?.command? {
        Command::Serve { serve } => Some(serve.sources),
        _ => None,
    }
}

fn run(arguments: Arguments) -> ExitCode {
    match arguments.command {
        None => serve::run(arguments.serve),
        Some(Command::Serve { serve }) => serve::run(serve),
        Some(Command::Cluster(arguments)) => cluster::run(&arguments),
        Some(Command::Brokers(arguments)) => brokers::run(&arguments),
        Some(Command::DelegationTokens(arguments)) => delegation_tokens::run(&arguments),
        Some(Command::Topics(arguments)) => topics::run(&arguments),
        Some(Command::Configs(arguments)) => configs::run(&arguments),
        Some(Command::ClientMetrics(arguments)) => client_metrics::run(&arguments),
        Some(Command::Acls(arguments)) => acls::run(&arguments),
        Some(Command::Groups(arguments)) => groups::run(&arguments),
        Some(Command::ShareGroups(arguments)) => groups::run_share(&arguments),
        Some(Command::StreamsGroups(arguments)) => groups::run_streams(&arguments),
        Some(Command::Offsets(arguments)) => offsets::run(&arguments),
        Some(Command::DeleteRecords(arguments)) => delete_records::run(&arguments),
        Some(Command::Produce(arguments)) => produce::run(&arguments),
        Some(Command::Perf { action }) => perf::run(&action),
        Some(Command::VerifiableProducer(arguments)) => verifiable::producer::run(&arguments),
        Some(Command::Consume(arguments)) => consume::run(*arguments),
        Some(Command::ShareConsume(arguments)) => share_consume::run(&arguments),
        Some(Command::Redrive(arguments)) => redrive::run(&arguments),
        Some(Command::Tables(arguments)) => tables::run(&arguments),
        Some(Command::Schemas(arguments)) => schemas::run(&arguments),
        Some(Command::Balance(arguments)) => balance::run(&arguments),
        Some(Command::Mirrors(arguments)) => mirrors::run(&arguments),
        Some(Command::Replicate(arguments)) => balance::replicate(&arguments),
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
        Some(Command::Runbook(arguments)) => runbook::run(&arguments),
        Some(Command::DumpLog(arguments)) => dump_log::run(&arguments),
        Some(Command::Profiles(arguments)) => profiles::run(&arguments),
        Some(Command::Completions { shell }) => complete(shell),
        Some(Command::ManPages { directory }) => write_man_pages(&directory),
        Some(Command::LinkScripts { directory }) => kafka_scripts::link_scripts(&directory),
        Some(Command::Version) => print(&Arguments::command().render_version()),
        Some(Command::ServerStop(arguments)) => daemon::stop(&arguments),
        Some(Command::Config {
            action: ConfigAction::Check { sources },
        }) => check(&sources),
        Some(Command::Config {
            action: ConfigAction::Reference,
        }) => print(&milena_config::reference::page()),
        Some(Command::Storage { action }) => run_storage(action),
    }
}

fn run_storage(action: StorageAction) -> ExitCode {
    match action {
        StorageAction::Verify { verify } => verify_bucket::run(verify),
        StorageAction::Restore { restore } => restore::command::run(&restore),
        StorageAction::RecoverQuorum { recover } => recover_quorum::run(&recover),
        StorageAction::DeclareLost(arguments) => declare_lost::run(&arguments),
        StorageAction::Import { import } => import::command::run(&import),
        StorageAction::Format { format } => format::run(&format),
        StorageAction::RandomUuid => format::random_uuid(),
        StorageAction::Info { sources } => storage_info::run(&sources),
    }
}

/// Prints the completion script for a shell.
fn complete(shell: clap_complete::Shell) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Arguments::command(), "milena", &mut script);
    print(&String::from_utf8_lossy(&script))
}

fn write_man_pages(directory: &Path) -> ExitCode {
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(Arguments::command(), directory));
    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&format!(
            "cannot write man pages to {}: {error}",
            directory.display()
        )),
    }
}

/// Runs `milena config check`.
fn check(sources: &SourceArguments) -> ExitCode {
    let config = match sources.read() {
        Ok(config) => config,
        Err(message) => return fail(&message),
    };
    let kerberos = match config.kerberos().check_with_kdc() {
        Ok(notices) => notices,
        Err(error) => return fail(&error.to_string()),
    };
    let mut errors = std::io::stderr().lock();
    for notice in config.notices.iter().chain(&kerberos) {
        let _ = match notice {
            Notice::Told(text) => writeln!(errors, "note: {text}"),
            Notice::Warned(text) => writeln!(errors, "warning: {text}"),
        };
    }
    let _ = writeln!(
        errors,
        "the configuration is valid; keys that are not listed have their defaults"
    );
    print(&values_set(&config.values))
}

/// Formats the explicitly set values and those derived directly from them, one per line.
fn values_set(values: &StaticValues) -> String {
    let place = |name: &str| values.get_set(name).map(|set| &set.place);
    values
        .table()
        .iter()
        .filter_map(|key| {
            let place = match place(key.name)? {
                Place::Derived(from) if matches!(place(from), Some(Place::Derived(_))) => {
                    return None;
                }
                place => place,
            };
            Some(format!("{} = {} ({place})\n", key.name, values.shown(key)))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Arguments {
        Arguments::try_parse_from(line.split(' ')).unwrap()
    }

    #[test]
    fn clap_definitions_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn serve_is_the_default_command() {
        let arguments = parse("milena --override node.id=2 --override log.dirs=/a");
        assert!(arguments.command.is_none());
        let sources = arguments.serve.sources;
        assert_eq!(sources.overrides, ["node.id=2", "log.dirs=/a"]);
    }

    #[test]
    fn configuration_file_can_be_positional_as_in_kafka() {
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
    fn two_configuration_files_are_rejected() {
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
