//! Rewrites the short forms of commands, such as `topics create orders`, to Kafka's options.
//!
//! Invariant: only command lines with a word that belongs to no option change, and Kafka's tools
//! accept none of those.

use std::ffi::OsString;

use clap::{Arg, Command};

use super::kafka_scripts::find_option;

const GROUP_ACTIONS: &str = "list describe delete reset-offsets delete-offsets";

/// The commands, their actions, and the options whose values may be given alone, in order. Further
/// values belong to the last one.
const FORMS: &[(&str, &str, &str)] = &[
    (
        "topics",
        "list create describe alter delete undelete purge",
        "topic",
    ),
    ("groups", GROUP_ACTIONS, "group"),
    ("share-groups", GROUP_ACTIONS, "group"),
    ("streams-groups", GROUP_ACTIONS, "group"),
    ("produce", "", "topic file"),
    ("consume", "", "topic"),
    ("share-consume", "", "topic"),
    ("redrive", "", "topic"),
    ("offsets", "", "topic"),
];

/// Adds the short form to the usage of each command that has one.
pub(super) fn describe(root: Command) -> Command {
    FORMS.iter().fold(root, |root, (name, actions, operand)| {
        let operand = match operand.to_uppercase().split_once(' ') {
            Some((required, optional)) => format!("{required} [{optional}]"),
            None => operand.to_uppercase(),
        };
        let short = match actions.replace(' ', "|").as_str() {
            "" => operand,
            actions => format!("{actions} [{operand}]"),
        };
        let usage = format!("milena {name} {short} [OPTIONS]\n       milena {name} [OPTIONS]");
        root.mut_subcommand(name, |command| command.override_usage(usage))
    })
}

/// Expands a short form in `words`, which start with the program and the command. The error is a
/// message for the user.
pub(super) fn expand(words: &mut Vec<OsString>, root: &Command) -> Result<(), String> {
    let name = words.get(1).cloned().unwrap_or_default();
    let form = FORMS.iter().find(|(command, ..)| name == *command);
    let (Some((name, actions, operands)), Some(command)) = (form, root.find_subcommand(&name))
    else {
        return Ok(());
    };
    let is_action = |word: &str| actions.split_whitespace().any(|action| action == word);
    let is_action_option = |word: &OsString| {
        let name = word.to_str().and_then(|word| word.strip_prefix("--"));
        let option = name
            .filter(|name| !name.is_empty())
            .and_then(|name| find_option(command, name));
        option.and_then(Arg::get_long).is_some_and(is_action)
    };
    let mut needs_action = !actions.is_empty() && !words.iter().any(is_action_option);
    let last_operand = operands.rsplit(' ').next().unwrap_or_default();
    let is_given = |operand: &&str| {
        let names =
            |word: &OsString| option_of(command, word).and_then(Arg::get_long) == Some(operand);
        words[2..].iter().any(names)
    };
    let mut operands =
        Vec::from_iter(operands.split(' ').filter(|operand| !is_given(operand))).into_iter();
    let mut rest = words.split_off(2).into_iter().peekable();
    let mut are_options_over = false;
    while let Some(word) = rest.next() {
        let text = word.to_string_lossy().into_owned();
        if text == "--" && !are_options_over {
            are_options_over = true;
        } else if text.starts_with('-') && !are_options_over {
            words.push(word);
            if takes_value(command, &text) {
                // A value that starts with a dash stays as it is in the next round.
                words.extend(rest.next_if(|next| !next.to_string_lossy().starts_with('-')));
            }
        } else if !std::mem::take(&mut needs_action) {
            let operand = operands.next().unwrap_or(last_operand);
            let mut option = OsString::from(format!("--{operand}="));
            option.push(word);
            words.push(option);
        } else if is_action(&text) {
            words.push(format!("--{text}").into());
        } else {
            let actions = actions.replace(' ', ", ");
            return Err(format!(
                "unknown action {text}; the actions of milena {name} are {actions}"
            ));
        }
    }
    Ok(())
}

/// Returns the option that a word starts with.
fn option_of<'a>(command: &'a Command, word: &OsString) -> Option<&'a Arg> {
    let word = word.to_str()?.strip_prefix('-')?;
    match word.strip_prefix('-') {
        Some(long) => find_option(
            command,
            long.split('=').next().filter(|name| !name.is_empty())?,
        ),
        None => command.get_arguments().find(|option| {
            option
                .get_short()
                .is_some_and(|short| word.starts_with(short))
        }),
    }
}

/// Returns whether the next word may be the value of this one. An unknown option is assumed to
/// have a value, so that the parser reports the option itself.
fn takes_value(command: &Command, word: &str) -> bool {
    let option = match (word.strip_prefix("--"), word.as_bytes()) {
        (Some(name), _) if !name.contains('=') => find_option(command, name),
        (None, [b'-', letter]) if !letter.is_ascii_digit() => command
            .get_arguments()
            .find(|option| option.get_short() == Some(char::from(*letter))),
        _ => return false,
    };
    option.is_none_or(|option| option.get_action().takes_values())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::Arguments;

    fn expanded(line: &str) -> Result<String, String> {
        let words = std::iter::once("milena").chain(line.split(' '));
        let mut words: Vec<OsString> = words.map(OsString::from).collect();
        expand(&mut words, &Arguments::command())?;
        Arguments::command().try_get_matches_from(&words).unwrap();
        let words: Vec<_> = words[1..].iter().map(|it| it.to_string_lossy()).collect();
        Ok(words.join(" "))
    }

    #[test]
    fn actions_and_names_become_options() {
        for (short, long) in [
            (
                "topics create orders -p 6",
                "topics --create --topic=orders -p 6",
            ),
            ("topics -b a:1 list", "topics -b a:1 --list"),
            ("topics delete list", "topics --delete --topic=list"),
            (
                "topics create --if-not-exists a",
                "topics --create --if-not-exists --topic=a",
            ),
            ("topics --delete list", "topics --delete --topic=list"),
            (
                "groups describe a b",
                "groups --describe --group=a --group=b",
            ),
            ("groups delete -- -a", "groups --delete --group=-a"),
            (
                "groups reset-offsets --shift-by -1 g",
                "groups --reset-offsets --shift-by -1 --group=g",
            ),
            (
                "produce -H a=b orders -p0",
                "produce -H a=b --topic=orders -p0",
            ),
            ("produce a a.csv", "produce --topic=a --file=a.csv"),
            ("produce a.csv -t a", "produce --file=a.csv -t a"),
            (
                "consume --until-end orders",
                "consume --until-end --topic=orders",
            ),
        ] {
            assert_eq!(expanded(short).as_deref(), Ok(long));
        }
        assert!(expanded("topics delte a").unwrap_err().contains("delete"));
    }

    #[test]
    fn the_values_of_kafkas_options_are_not_changed() {
        for line in [
            "topics --topic list",
            "topics --bootstrap a:1 --desc --topic delete",
            "groups --list --state Empty --type",
            "produce --topic t --property a=b --compression-codec lz4",
            "consume --topic t --until",
        ] {
            assert_eq!(expanded(line).as_deref(), Ok(line));
        }
    }
}
