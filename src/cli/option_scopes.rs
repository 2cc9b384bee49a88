//! Rejects options that do not apply to the chosen action, before a command runs.
//!
//! clap's `requires` cannot do this. It does not know the default actions, and it waives a
//! requirement that conflicts with another given option, as every action does with the others.
//!
//! Invariant: `--dry-run` is accepted only by actions that honour it.

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};

const GROUPS: &str = "groups share-groups streams-groups";
const RECORD_FORMATS: &str = "--output=csv --output=decoded-json";

/// The commands, the action that they take if none is given, and the options of which one must be
/// present for that. The first row that matches applies.
#[rustfmt::skip]
const DEFAULT_ACTIONS: &[(&str, &str, &str)] = &[
    ("acls", "--list", ""),
    ("client-metrics delegation-tokens", "--describe", ""),
    ("configs", "--alter", "--add-config --add-config-file --delete-config"),
    ("configs", "--describe", ""),
    ("mirrors", "--describe", "--mirror --topics"),
    ("mirrors", "--list", ""),
    (GROUPS, "--describe", "--group --all-groups"),
    ("topics", "--list", "--deleted"),
    ("topics", "--describe", "--topic --topic-id"),
    (GROUPS, "--list", ""),
    ("topics", "--list", ""),
];

/// The commands, their options, and the actions or other options of which those need one.
///
/// An option is also accepted where Kafka's tool accepts it and ignoring it misleads no script, as
/// in `groups --delete --execute`, `groups --list --all-groups` and `acls --add --force`.
#[rustfmt::skip]
const SCOPES: &[(&str, &str, &str)] = &[
    ("acls", "--principal", "--list"),
    ("acls", "--allow-principal --deny-principal --operation --producer --consumer", "--add --remove"),
    // Without a principal, --remove removes the ACLs of all operations.
    ("acls", "--operation --producer --consumer", "--allow-principal --deny-principal"),
    ("acls", "--idempotent", "--producer"),
    ("client-metrics", "--generate-name --interval --match --metrics", "--alter"),
    ("client-metrics", "--name", "--describe --alter --delete"),
    ("configs", "--add-config --add-config-file --delete-config", "--alter"),
    ("consume", "--offset", "--partition"),
    ("delegation-tokens", "--owner-principal", "--create --describe"),
    ("delegation-tokens", "--renewer-principal --max-life-time-period", "--create"),
    ("delegation-tokens", "--hmac", "--renew --expire"),
    ("delegation-tokens", "--renew-time-period", "--renew"),
    ("delegation-tokens", "--expiry-time-period", "--expire"),
    ("delete-records", "--partition --offset", "--topic"),
    ("elect-leaders", "--partition", "--topic"),
    ("elect-leaders", "--dry-run", "--election-type=unclean"),
    ("features", "--unsafe", "downgrade disable"),
    (GROUPS, "--dry-run --export --to-earliest --to-latest --to-current --to-offset", "--reset-offsets"),
    (GROUPS, "--shift-by --to-datetime --by-duration --from-file", "--reset-offsets"),
    (GROUPS, "--execute", "--reset-offsets --delete --delete-offsets"),
    (GROUPS, "--group", "--describe --delete --reset-offsets --delete-offsets"),
    (GROUPS, "--all-groups", "--list --describe --delete --reset-offsets"),
    (GROUPS, "--topic --input-topic", "--reset-offsets --delete-offsets"),
    (GROUPS, "--all-topics", "--reset-offsets --list --describe"),
    (GROUPS, "--all-input-topics", "--reset-offsets --delete-offsets --list --describe"),
    (GROUPS, "--delete-internal-topic --delete-all-internal-topics", "--delete --reset-offsets"),
    (GROUPS, "--offsets --members --topology --lag-seconds", "--describe"),
    (GROUPS, "--state", "--list --describe"),
    (GROUPS, "--type --protocol --consumer --share --streams", "--list"),
    ("log-dirs", "--path --execute", "--remove-strays"),
    ("mirrors", "--mirror-config --mirror-property", "--create --alter --check --verify"),
    ("mirrors", "--topics", "--create --check --start --describe --pause --resume --recover --promote --stop --verify"),
    ("mirrors", "--exclude", "--create --check --start"),
    ("mirrors", "--group", "--move"),
    ("mirrors", "--force", "--start --recover --stop"),
    ("mirrors", "--timeout", "--start --move --promote --stop --verify"),
    ("produce", "--ignore-partitions --new-timestamps", "--input=json --input=csv --file"),
    ("produce", "--key-version --key-message", "--key-schema"),
    ("produce", "--value-version --value-message", "--value-schema"),
    ("produce", "--registry", "--key-schema --value-schema --input=csv --input=documents --input=jsonl --file"),
    ("quorum", "--human-readable", "--replication"),
    ("reassign", "--reassignment-json-file", "--execute --verify --cancel"),
    ("reassign", "--topics-to-move-json-file --broker-list --disable-rack-aware", "--generate"),
    ("reassign", "--additional --disallow-replication-factor-change", "--execute"),
    ("reassign", "--throttle --replica-alter-log-dirs-throttle", "--execute"),
    ("reassign", "--timeout", "--execute --cancel"),
    ("reassign", "--preserve-throttles", "--verify --cancel"),
    ("serve", "--nodes", "--ephemeral"),
    ("serve", "--console", "--ephemeral"),
    ("topics", "--replication-factor --if-not-exists", "--create"),
    ("topics", "--partitions --replica-assignment", "--create --alter"),
    ("topics", "--config", "--create --alter --undelete"),
    ("topics", "--dry-run --force", "--delete --undelete --purge"),
    ("topics", "--topic-id", "--list --describe --undelete --purge"),
    ("topics", "--deleted", "--list"),
    ("topics", "--as", "--undelete"),
    ("topics", "--if-exists", "--list --describe --alter --delete --undelete --purge"),
    ("topics", "--exclude-internal", "--list --describe --alter --delete"),
    ("topics", "--under-replicated-partitions --unavailable-partitions --topics-with-overrides", "--describe"),
    ("topics", "--under-min-isr-partitions --at-min-isr-partitions", "--describe"),
];

/// The commands, their options, and the actions or other options with which those have no effect.
#[rustfmt::skip]
const EXCLUSIONS: &[(&str, &str, &str)] = &[
    (GROUPS, "--output=json", "--export --validate-regex"),
    ("shell", "--output=json", "shell"),
];

/// An option that does not apply to the chosen action.
#[derive(Debug, thiserror::Error)]
#[error("{option} {relation} {}", alternatives(.others))]
pub(super) struct InapplicableOption {
    option: &'static str,
    relation: &'static str,
    others: &'static str,
}

/// Checks a command line that `root` has parsed.
pub(super) fn check(root: &Command, matches: &ArgMatches) -> Result<(), InapplicableOption> {
    let name = matches.subcommand_name().unwrap_or("serve");
    let is_command = |commands: &str| commands.split(' ').any(|command| command == name);
    let mut given = given_words(root, matches);
    if let Some(option) = first_of(RECORD_FORMATS, &given).filter(|_| name != "consume") {
        return Err(InapplicableOption {
            option,
            relation: "applies only to",
            others: "consume",
        });
    }
    let has_action = matches
        .subcommand()
        .is_some_and(|(_, matches)| matches.ids().any(|id| id == "action"));
    let default = DEFAULT_ACTIONS.iter().find(|(commands, _, options)| {
        !has_action
            && is_command(commands)
            && (options.is_empty() || first_of(options, &given).is_some())
    });
    given.extend(default.map(|(_, action, _)| (*action).to_owned()));
    for (table, is_required, relation) in [
        (SCOPES, true, "applies only with"),
        (EXCLUSIONS, false, "does not apply to"),
    ] {
        for (_, options, others) in table.iter().filter(|(commands, ..)| is_command(commands)) {
            if let Some(option) = first_of(options, &given)
                && first_of(others, &given).is_some() != is_required
            {
                return Err(InapplicableOption {
                    option,
                    relation,
                    others,
                });
            }
        }
    }
    Ok(())
}

/// Returns the given subcommands and options. Each option appears as `--name` and as
/// `--name=value`, with the value in lower case.
fn given_words(command: &Command, matches: &ArgMatches) -> Vec<String> {
    let mut words = Vec::new();
    for option in command.get_arguments() {
        let id = option.get_id().as_str();
        if let Some(long) = option.get_long()
            && matches.value_source(id) == Some(ValueSource::CommandLine)
        {
            let values = matches.get_raw(id).into_iter().flatten();
            words.push(format!("--{long}"));
            words
                .extend(values.map(|value| format!("--{long}={}", value.display()).to_lowercase()));
        }
    }
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        words.push(name.to_owned());
        words.extend(given_words(command, matches));
    }
    words
}

/// Returns the first of `words` that is given.
fn first_of(words: &'static str, given: &[String]) -> Option<&'static str> {
    words
        .split(' ')
        .find(|word| given.iter().any(|it| it == word))
}

/// Formats words as `a, b or c`.
fn alternatives(words: &str) -> String {
    match words.rsplit_once(' ') {
        Some((others, last)) => format!("{} or {last}", others.replace(' ', ", ")),
        None => words.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Arguments;

    fn rejected_option(line: &str) -> Option<&'static str> {
        let root = Arguments::command();
        let words = std::iter::once("milena").chain(line.split(' '));
        let matches = root.clone().try_get_matches_from(words).unwrap();
        check(&root, &matches).err().map(|error| error.option)
    }

    fn has_word(command: &Command, word: &str) -> bool {
        let long = word.split('=').next().unwrap().strip_prefix("--");
        let mut longs = command.get_arguments().filter_map(|it| it.get_long());
        command.get_name() == word
            || longs.any(|it| Some(it) == long)
            || command.get_subcommands().any(|it| has_word(it, word))
    }

    #[test]
    fn the_tables_name_only_existing_options() {
        let root = Arguments::command();
        for (commands, one, other) in SCOPES.iter().chain(EXCLUSIONS).chain(DEFAULT_ACTIONS) {
            for word in one.split(' ').chain(other.split_whitespace()) {
                let mut found = commands
                    .split(' ')
                    .map(|it| root.find_subcommand(it).unwrap());
                assert!(found.any(|it| has_word(it, word)), "{commands}: {word}");
            }
        }
    }

    #[test]
    fn an_option_of_another_action_is_rejected() {
        // The last option of each line does not apply.
        for line in [
            "acls --remove --topic t --operation Read",
            "acls --topic t --allow-principal User:a",
            "client-metrics --delete --name n --interval 1",
            "configs --describe --topic t --add-config a=b",
            "consume --topic t --group g --offset 1",
            "delegation-tokens --renew --hmac h --expiry-time-period 1",
            "delete-records --offset-json-file f --partition 1",
            "elect-leaders --election-type preferred --dry-run",
            "elect-leaders --election-type unclean --all-topic-partitions --partition 1",
            "features upgrade --feature a=1 --unsafe",
            "groups --delete --group g --dry-run",
            "groups --delete --group g --topic t",
            "groups --delete --all-groups --state Empty",
            "groups --group g --to-earliest",
            "groups --members",
            "groups --reset-offsets --group g --all-topics --to-latest --export --output=json",
            "shell --output=json",
            "share-groups --delete-offsets --group g --topic t --dry-run",
            "streams-groups --group g --delete-all-internal-topics",
            "log-dirs --list-strays --execute",
            "produce --topic t --ignore-partitions",
            "quorum describe --status --human-readable",
            "reassign --reassignment-json-file f",
            "reassign --verify --reassignment-json-file f --throttle 1",
            "--daemon --nodes 3",
            "topics --delete --topic .* --unavailable-partitions",
            "topics --topic t --replication-factor 3",
        ] {
            let last = line.split(' ').rfind(|word| word.starts_with("--"));
            assert_eq!(rejected_option(line), last, "{line}");
        }
    }

    #[test]
    fn default_actions_and_harmless_options_are_accepted() {
        for line in [
            "acls --add --allow-principal User:a --topic t --force",
            "acls --principal User:a",
            "configs --topic t --add-config a=b",
            "configs --topic t --all",
            "configs --topic t --add-config a=b --all",
            "elect-leaders --election-type UNCLEAN --all-topic-partitions --dry-run",
            "features downgrade --feature a=1 --unsafe --dry-run",
            "groups --delete-offsets --group g --topic t --execute",
            "groups --describe --all-groups --all-topics",
            "groups --list --all-groups --verbose",
            "groups --group g --members",
            "groups --type --state",
            "streams-groups --reset-offsets --group g --topic t --to-latest --dry-run",
            "--ephemeral --nodes 3",
            "topics --topic t --unavailable-partitions",
        ] {
            assert_eq!(rejected_option(line), None, "{line}");
        }
    }
}
