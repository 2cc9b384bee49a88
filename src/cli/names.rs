//! The names under which people know commands: those of Kafka's scripts, for a binary that is linked or
//! copied as `kafka-topics.sh`, and words of old notes that have changed since.

use std::ffi::OsString;
use std::path::Path;

use crate::config::nearest;

/// Kafka's scripts, and the words that do the same here.
const SCRIPTS: &[(&str, &[&str])] = &[
    ("kafka-server-start", &["serve"]),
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

/// The words of a command line as this binary understands them. `commands` are the names there are. The
/// error is a sentence.
pub(super) fn words(
    given: impl Iterator<Item = OsString>,
    commands: Vec<&str>,
) -> Result<Vec<OsString>, String> {
    let mut words: Vec<OsString> = given.collect();
    // Every script tells its version.
    if words.len() == 2 && words[1] == "--version" {
        return Ok(words);
    }
    let script = words.first().and_then(|name| script(Path::new(name)));
    if let Some(ours) = script {
        words.splice(1..1, ours.iter().map(OsString::from));
    }
    let text = |word: &OsString| word.to_str().map(str::to_owned);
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

/// What a script of this name does.
fn script(path: &Path) -> Option<&'static [&'static str]> {
    let name = path.file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    let found = SCRIPTS.iter().find(|(script, _)| *script == name);
    found.map(|(_, ours)| *ours)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(line: &str) -> Result<String, String> {
        let given = line.split(' ').map(OsString::from);
        let words = words(given, vec!["topics", "groups", "log-dirs"])?;
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        Ok(words.join(" "))
    }

    #[test]
    fn a_link_with_the_name_of_a_script_does_what_that_does() {
        for name in ["/opt/bin/kafka-topics.sh", "kafka-topics"] {
            let line = told(&format!("{name} --list")).unwrap();
            assert_eq!(line, format!("{name} topics --list"));
        }
        assert_eq!(told("milena a.properties").unwrap(), "milena a.properties");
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
