//! Compatibility with Kafka's scripts: dispatches on the program name (a link or copy named
//! `kafka-topics.sh`, for example), accepts single-dash options, and explains removed options.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, Command};

use milena_config::nearest;

/// Kafka's scripts and the equivalent subcommands.
const SCRIPTS: &[(&str, &[&str])] = &[
    ("kafka-server-start", &["serve"]),
    ("kafka-server-stop", &["server-stop"]),
    ("kafka-topics", &["topics"]),
    ("kafka-cluster", &["brokers"]),
    ("kafka-cluster-mirrors", &["mirrors"]),
    ("kafka-delegation-tokens", &["delegation-tokens"]),
    ("kafka-configs", &["configs"]),
    ("kafka-client-metrics", &["client-metrics"]),
    ("kafka-acls", &["acls"]),
    ("kafka-consumer-groups", &["groups"]),
    ("kafka-groups", &["groups", "--every-kind"]),
    ("kafka-share-groups", &["share-groups"]),
    ("kafka-streams-groups", &["streams-groups"]),
    ("kafka-console-producer", &["produce"]),
    ("kafka-console-consumer", &["consume"]),
    ("kafka-console-share-consumer", &["share-consume"]),
    ("kafka-verifiable-producer", &["verifiable-producer"]),
    ("kafka-producer-perf-test", &["perf", "produce"]),
    ("kafka-consumer-perf-test", &["perf", "consume"]),
    ("kafka-reassign-partitions", &["reassign"]),
    ("kafka-verifiable-consumer", &["verifiable-consumer"]),
    ("kafka-get-offsets", &["offsets"]),
    ("kafka-delete-records", &["delete-records"]),
    ("kafka-log-dirs", &["log-dirs"]),
    ("kafka-leader-election", &["elect-leaders"]),
    ("kafka-transactions", &["transactions"]),
    ("kafka-features", &["features"]),
    ("kafka-metadata-quorum", &["quorum"]),
    ("kafka-broker-api-versions", &["broker-api-versions"]),
    ("kafka-metadata-shell", &["shell"]),
    ("kafka-dump-log", &["dump-log"]),
    ("kafka-storage", &["storage"]),
];

/// Kafka's scripts without a command here. A link with such a name must not start a broker.
const UNSUPPORTED_SCRIPTS: &[&str] = &[
    "connect-distributed",
    "connect-mirror-maker",
    "connect-plugin-path",
    "connect-standalone",
    "kafka-e2e-latency",
    "kafka-jmx",
    "kafka-mirror-maker",
    "kafka-preferred-replica-election",
    "kafka-replica-verification",
    "kafka-run-class",
    "kafka-share-consumer-perf-test",
    "kafka-streams-application-reset",
    "kafka-verifiable-share-consumer",
    "trogdor",
    "zookeeper-security-migration",
    "zookeeper-server-start",
    "zookeeper-server-stop",
    "zookeeper-shell",
];

/// Unsupported options of Kafka's tools: the option, the commands in which it is still valid, and
/// the error message.
const UNSUPPORTED_OPTIONS: &[(&str, &[&str], &str)] = &[
    (
        "--zookeeper",
        &[],
        "ZooKeeper is not used; pass a broker address with --bootstrap-server HOST:9092",
    ),
    (
        "--new-consumer",
        &[],
        "omit this option; the old consumer no longer exists",
    ),
    ("--whitelist", &[], "use --include"),
    (
        "--blacklist",
        &[],
        "use --include with a pattern that matches the other topics",
    ),
    (
        "--delete-config",
        &["configs"],
        "use this option with milena configs --alter --topic NAME",
    ),
    (
        "--socket-buffer-size",
        &[],
        "omit this option; the operating system tunes socket buffers",
    ),
    (
        "--max-message-size",
        &[],
        "omit this option; batches of any size can be read",
    ),
    (
        "--cluster-metadata-decoder",
        &[],
        "use milena shell to inspect the metadata of a running cluster",
    ),
    ("--print-metrics", &[], JAVA_ONLY),
    ("--date-format", &[], JAVA_ONLY),
    ("--line-reader", &[], JAVA_ONLY),
    ("--key-decoder-class", &[], JAVA_ONLY),
    ("--value-decoder-class", &[], JAVA_ONLY),
];

/// Other tools' names for `--bootstrap-server`. As aliases, they would make abbreviations such as
/// `--broker` ambiguous.
const ADDRESS_OPTIONS: [&str; 2] = ["brokers", "broker-list"];

const JAVA_ONLY: &str =
    "omit this option; it requires Java classes that only Kafka's own script can load";

/// Rewrites a command line of Kafka's scripts into one that `root` parses. The error is a message
/// for the user.
pub(super) fn words(
    given: impl Iterator<Item = OsString>,
    mut root: Command,
) -> Result<Vec<OsString>, String> {
    let mut words: Vec<OsString> = given.collect();
    // Every script prints its version.
    if words.len() == 2 && (words[1] == "--version" || words[1] == "-version") {
        words[1] = OsString::from("--version");
        return Ok(words);
    }
    if let Some(program) = words.first() {
        let ours = script(Path::new(program))?;
        words.splice(1..1, ours.iter().map(OsString::from));
    }
    let text = |word: &OsString| word.to_str().map(str::to_owned);
    if words
        .iter()
        .filter_map(text)
        .any(|word| one_dash_name(&word).is_some() || word.starts_with("--broker"))
    {
        // This adds the global options and --help to each subcommand.
        root.build();
        rename_options(&mut words, &root);
    }
    let commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    let command = words.get(1).and_then(text).unwrap_or_default();
    for word in words.iter().filter_map(text) {
        let option = word.split_once('=').map_or(&*word, |(option, _)| option);
        let known = UNSUPPORTED_OPTIONS
            .iter()
            .find(|(name, ..)| *name == option);
        if let Some((_, still, instead)) = known
            && !still.contains(&&*command)
        {
            return Err(format!("{option}: {instead}"));
        }
    }
    let may_be_file = command.contains(['.', '/', '-']) || Path::new(&command).exists();
    if !command.is_empty() && !commands.contains(&&*command) && !may_be_file {
        let near = nearest(&command, commands.into_iter());
        if let Some(near) = near {
            return Err(format!(
                "unknown command {command}; did you mean milena {near}?"
            ));
        }
    }
    Ok(words)
}

/// Returns `name` of a word of the form `-name` or `-name=value`.
fn one_dash_name(word: &str) -> Option<&str> {
    let name = word.strip_prefix('-')?.split('=').next()?;
    (name.len() > 2 && !name.starts_with('-')).then_some(name)
}

/// Rewrites `-topic` to `--topic`, because Kafka's option parser accepts both, and abbreviations of
/// both. Also replaces [`ADDRESS_OPTIONS`] where they have no other meaning.
fn rename_options(words: &mut [OsString], root: &Command) {
    let mut command = root;
    let mut is_value = false;
    for word in words.iter_mut().skip(1) {
        let text = word.to_string_lossy().into_owned();
        if std::mem::take(&mut is_value) {
            continue;
        }
        if text == "--" {
            return;
        }
        if let Some(subcommand) = command.find_subcommand(&text) {
            command = subcommand;
            continue;
        }
        let one_dash = one_dash_name(&text);
        let Some(name) = one_dash.or(text.strip_prefix("--")) else {
            continue;
        };
        let option = find_option(command, name);
        let (bare, value) = text.split_at(text.find('=').unwrap_or(text.len()));
        let bare = bare.trim_start_matches('-');
        if ADDRESS_OPTIONS.contains(&bare) && find_option(command, bare).is_none() {
            *word = format!("--bootstrap-server{value}").into();
            is_value = value.is_empty();
            continue;
        }
        let is_unsupported = UNSUPPORTED_OPTIONS
            .iter()
            .any(|(old, ..)| old[2..] == *name);
        if one_dash.is_some() && (option.is_some() || is_unsupported) {
            *word = OsString::from(format!("-{text}"));
        }
        let values = option.and_then(Arg::get_num_args);
        is_value = !text.contains('=') && values.is_some_and(|count| count.min_values() > 0);
    }
}

/// Returns the option with this long name or alias, or else one whose name begins with it.
pub(super) fn find_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
    let find = |matches: &dyn Fn(&str) -> bool| {
        command.get_arguments().find(|option| {
            let aliases = option.get_all_aliases().unwrap_or_default();
            option.get_long().into_iter().chain(aliases).any(matches)
        })
    };
    find(&|long| long == name).or_else(|| find(&|long| long.starts_with(name)))
}

/// Returns the file name of a program without `.sh` or `.bat`.
pub(super) fn script_name(program: &Path) -> Option<&str> {
    let name = program.file_name()?.to_str()?;
    let stem = name.strip_suffix(".sh").or(name.strip_suffix(".bat"));
    Some(stem.unwrap_or(name))
}

/// Returns whether this process was started under the name of one of Kafka's scripts.
pub(super) fn is_running_as_script() -> bool {
    let program = std::env::args_os().next().unwrap_or_default();
    script(Path::new(&program)).is_ok_and(|command| !command.is_empty())
}

/// Returns the command for a program name; it is empty unless that is the name of one of Kafka's
/// scripts.
fn script(program: &Path) -> Result<&'static [&'static str], String> {
    let name = script_name(program).unwrap_or_default();
    if let Some((_, ours)) = SCRIPTS.iter().find(|(script, _)| *script == name) {
        return Ok(ours);
    }
    let has_suffix = program.file_name().is_some_and(|file| file != name);
    if UNSUPPORTED_SCRIPTS.contains(&name) || has_suffix && name.starts_with("kafka-") {
        return Err(format!(
            "Milena has no command for {name}; use the script of Apache Kafka, or see milena --help"
        ));
    }
    Ok(&[])
}

/// Creates a link to this binary for each supported script. Existing files are not replaced.
pub(super) fn link_scripts(directory: &Path) -> ExitCode {
    if let Err(error) = std::fs::create_dir_all(directory) {
        return super::fail(&format!("cannot create {}: {error}", directory.display()));
    }
    let linked = SCRIPTS.iter().try_for_each(|(script, _)| {
        let binary = std::env::current_exe().map_err(|error| error.to_string())?;
        let link = directory.join(format!("{script}.sh"));
        if link.read_link().is_ok_and(|target| target == binary) {
            return Ok(());
        }
        std::os::unix::fs::symlink(binary, &link)
            .map_err(|error| format!("cannot create {}: {error}", link.display()))
    });
    linked.map_or_else(|message| super::fail(&message), |()| ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rewritten(line: &str) -> Result<String, String> {
        let given = line.split(' ').map(OsString::from);
        let words = words(given, <crate::Arguments as clap::CommandFactory>::command())?;
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        Ok(words.join(" "))
    }

    #[test]
    fn link_named_after_a_script_runs_the_equivalent_command() {
        for name in [
            "/opt/bin/kafka-topics.sh",
            "kafka-topics",
            "kafka-topics.bat",
        ] {
            let line = rewritten(&format!("{name} --list")).unwrap();
            assert_eq!(line, format!("{name} topics --list"));
        }
        assert_eq!(
            rewritten("milena a.properties").unwrap(),
            "milena a.properties"
        );
    }

    #[test]
    fn unsupported_script_name_does_not_start_a_broker() {
        for name in [
            "kafka-run-class",
            "zookeeper-server-start.sh",
            "kafka-new-tool.bat",
        ] {
            assert!(
                rewritten(name).unwrap_err().contains("no command for"),
                "{name}"
            );
        }
        assert_eq!(
            rewritten("kafka-broker a.properties").unwrap(),
            "kafka-broker a.properties"
        );
    }

    #[test]
    fn long_options_may_have_one_dash() {
        for (given, expected) in [
            (
                "topics -create -topic=t -bootstrap a:1",
                "topics --create --topic=t --bootstrap a:1",
            ),
            ("topics -topic -list -help", "topics --topic -list --help"),
            (
                "storage format -config a -tABCD -g",
                "storage format --config a -tABCD -g",
            ),
            (
                "produce -request-required-acks -1 -sync",
                "produce --request-required-acks -1 --sync",
            ),
            ("-daemon -- -env", "--daemon -- -env"),
        ] {
            let line = rewritten(&format!("milena {given}")).unwrap();
            assert_eq!(line, format!("milena {expected}"));
        }
        assert!(
            rewritten("milena topics -zookeeper a:1")
                .unwrap_err()
                .contains("ZooKeeper")
        );
    }

    #[test]
    fn removed_options_name_their_replacement() {
        let error = rewritten("milena topics --list --zookeeper=here:2181").unwrap_err();
        assert!(error.contains("--bootstrap-server"), "{error}");
    }

    #[test]
    fn other_names_for_the_address_apply_where_they_have_no_meaning() {
        for (given, expected) in [
            ("groups --broker-list a", "groups --bootstrap-server a"),
            (
                "configs --brokers=a --broker 1",
                "configs --bootstrap-server=a --broker 1",
            ),
            ("log-dirs --broker-list=1,2", "log-dirs --broker-list=1,2"),
        ] {
            assert_eq!(
                rewritten(&format!("milena {given}")),
                Ok(format!("milena {expected}"))
            );
        }
    }

    #[test]
    fn mistyped_command_suggests_the_nearest() {
        let error = rewritten("milena topcis --list").unwrap_err();
        assert_eq!(error, "unknown command topcis; did you mean milena topics?");
        assert!(rewritten("milena nothing-like-it").is_ok());
    }
}
