//! Groups the commands in `milena --help` by purpose.

use std::fmt::Write as _;

use clap::Command;

/// The headings, each with its commands.
#[rustfmt::skip]
const GROUPS: &[(&str, &str)] = &[
    ("Run brokers", "serve cluster config storage"),
    ("Topics and records", "topics produce consume share-consume redrive schemas tables offsets delete-records"),
    ("Groups and transactions", "groups share-groups streams-groups transactions"),
    ("Configuration and security", "configs acls delegation-tokens client-metrics"),
    ("Operate a cluster", "brokers balance replicate reassign elect-leaders mirrors quorum features"),
    ("Investigate", "why runbook log-dirs shell dump-log broker-api-versions"),
    ("Test", "perf verifiable-producer verifiable-consumer"),
    ("Set up the command line", "profiles completions man-pages link-scripts version"),
];

/// Replaces the list of commands in the help of `root`.
pub(super) fn group_commands(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();
    let names = root.get_subcommands().map(Command::get_name);
    let width = names.map(str::len).max().unwrap_or_default();
    let mut text = String::from("{about-with-newline}\n{usage-heading} {usage}\n");
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n{header}{heading}:{header:#}");
        for command in names.split(' ').filter_map(|it| root.find_subcommand(it)) {
            let name = command.get_name();
            let about = command.get_about().cloned().unwrap_or_default();
            let _ = writeln!(text, "  {literal}{name:width$}{literal:#}  {about}");
        }
    }
    let _ = write!(
        text,
        "\n{header}Arguments of the broker:{header:#}\n{{positionals}}\n\n{header}Options of the broker:{header:#}\n{{options}}"
    );
    root.help_template(text)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let root = crate::Arguments::command();
        let visible = root.get_subcommands().filter(|it| !it.is_hide_set());
        let mut commands: Vec<&str> = visible.map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|(_, it)| it.split(' ')).collect();
        commands.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, commands);
    }
}
