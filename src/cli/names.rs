//! The names under which people know commands: those of Kafka's scripts, for a binary that is linked or
//! copied as `kafka-topics.sh`, and words of old notes that have changed since.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, Command};

use crate::config::nearest;

/// Kafka's scripts, and the words that do the same here.
const SCRIPTS: &[(&str, &[&str])] = &[
    ("kafka-server-start", &["serve"]),
    ("kafka-server-stop", &["server-stop"]),
    ("kafka-topics", &["topics"]),
    ("kafka-cluster", &["brokers"]),
    ("kafka-delegation-tokens", &["delegation-tokens"]),
    ("kafka-configs", &["configs"]),
    ("kafka-acls", &["acls"]),
    ("kafka-consumer-groups", &["groups"]),
    ("kafka-groups", &["groups", "--every-kind"]),
    ("kafka-console-producer", &["produce"]),
    ("kafka-console-consumer", &["consume"]),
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
    "kafka-client-metrics",
    "kafka-console-share-consumer",
    "kafka-e2e-latency",
    "kafka-jmx",
    "kafka-mirror-maker",
    "kafka-preferred-replica-election",
    "kafka-replica-verification",
    "kafka-run-class",
    "kafka-share-consumer-perf-test",
    "kafka-share-groups",
    "kafka-streams-application-reset",
    "kafka-streams-groups",
    "kafka-verifiable-share-consumer",
    "trogdor",
    "zookeeper-security-migration",
    "zookeeper-server-start",
    "zookeeper-server-stop",
    "zookeeper-shell",
];

/// Options that Kafka's tools had once or that have no meaning here, the commands that do have one of that name,
/// and what is written instead.
const EXPLAINED: &[(&str, &[&str], &str)] = &[
    (
        "--zookeeper",
        &[],
        "there is no ZooKeeper any more: write --bootstrap-server HOST:9092, the address of a broker",
    ),
    (
        "--broker-list",
        &["log-dirs", "reassign"],
        "write --bootstrap-server, with the same addresses",
    ),
    (
        "--new-consumer",
        &[],
        "leave it out: there is no other consumer any more",
    ),
    ("--whitelist", &[], "write --include"),
    (
        "--blacklist",
        &[],
        "write --include with a pattern that fits the others",
    ),
    (
        "--delete-config",
        &["configs"],
        "that is for milena configs --alter --topic NAME",
    ),
    (
        "--bootstrap-controller",
        &[],
        "write --bootstrap-server: a broker asks the controller",
    ),
    (
        "--socket-buffer-size",
        &[],
        "leave it out: the system tunes the buffers of sockets",
    ),
    (
        "--max-message-size",
        &[],
        "leave it out: batches of any size are read",
    ),
    (
        "--cluster-metadata-decoder",
        &[],
        "milena shell shows the metadata of a cluster that runs",
    ),
    ("--print-metrics", &[], OF_JAVA),
    ("--date-format", &[], OF_JAVA),
    ("--line-reader", &[], OF_JAVA),
    ("--key-decoder-class", &[], OF_JAVA),
    ("--value-decoder-class", &[], OF_JAVA),
];

const OF_JAVA: &str = "leave it out: it needs classes of Java, which only Kafka's own script has";

/// Rewrites a command line of Kafka's scripts into one that `root` parses. The error is a message for the user.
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
        .any(|word| one_dash_name(&word).is_some())
    {
        // This adds the global options and --help to each subcommand.
        root.build();
        add_second_dashes(&mut words, &root);
    }
    let commands: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
    let command = words.get(1).and_then(text).unwrap_or_default();
    for word in words.iter().filter_map(text) {
        let option = word.split_once('=').map_or(&*word, |(option, _)| option);
        let known = EXPLAINED.iter().find(|(name, ..)| *name == option);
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
                "{command} is no command; did you mean milena {near}?"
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

/// Rewrites `-topic` to `--topic`. Kafka's option parser accepts both, and abbreviations of both.
fn add_second_dashes(words: &mut [OsString], root: &Command) {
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
        let is_explained = EXPLAINED.iter().any(|(old, ..)| old[2..] == *name);
        if one_dash.is_some() && (option.is_some() || is_explained) {
            *word = OsString::from(format!("-{text}"));
        }
        let values = option.and_then(Arg::get_num_args);
        is_value = !text.contains('=') && values.is_some_and(|count| count.min_values() > 0);
    }
}

/// Returns the option with this long name or alias, or else one whose name begins with it.
fn find_option<'a>(command: &'a Command, name: &str) -> Option<&'a Arg> {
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

/// Returns the command for a program name; it is empty unless that is the name of one of Kafka's scripts.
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

    fn told(line: &str) -> Result<String, String> {
        let given = line.split(' ').map(OsString::from);
        let words = words(
            given,
            <crate::cli::Arguments as clap::CommandFactory>::command(),
        )?;
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        Ok(words.join(" "))
    }

    #[test]
    fn a_link_with_the_name_of_a_script_does_what_that_does() {
        for name in [
            "/opt/bin/kafka-topics.sh",
            "kafka-topics",
            "kafka-topics.bat",
        ] {
            let line = told(&format!("{name} --list")).unwrap();
            assert_eq!(line, format!("{name} topics --list"));
        }
        assert_eq!(told("milena a.properties").unwrap(), "milena a.properties");
    }

    #[test]
    fn no_other_script_starts_a_broker() {
        for name in [
            "kafka-run-class",
            "zookeeper-server-start.sh",
            "kafka-new-tool.bat",
        ] {
            assert!(told(name).unwrap_err().contains("no command for"), "{name}");
        }
        assert_eq!(
            told("kafka-broker a.properties").unwrap(),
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
            let line = told(&format!("milena {given}")).unwrap();
            assert_eq!(line, format!("milena {expected}"));
        }
        assert!(
            told("milena topics -zookeeper a:1")
                .unwrap_err()
                .contains("ZooKeeper")
        );
    }

    #[test]
    fn old_options_say_what_is_written_now() {
        let error = told("milena topics --list --zookeeper=here:2181").unwrap_err();
        assert!(error.contains("--bootstrap-server"), "{error}");
        assert!(told("milena groups --broker-list a:1").is_err());
        assert!(told("milena log-dirs --broker-list 1,2").is_ok());
    }

    #[test]
    fn a_mistyped_command_is_told_the_nearest() {
        let error = told("milena topcis --list").unwrap_err();
        assert_eq!(error, "topcis is no command; did you mean milena topics?");
        assert!(told("milena nothing-like-it").is_ok());
    }
}
