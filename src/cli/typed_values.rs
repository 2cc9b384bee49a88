//! The parsers of options that take a time, a duration or the entries of a list.

use std::fmt::Display;
use std::str::FromStr;

use milena_toolkit::time::{InvalidTime, parse_duration, parse_time};
use milena_wire::model::Timestamp;

pub(super) fn now() -> Timestamp {
    Timestamp(chrono::Utc::now().timestamp_millis())
}

pub(super) fn time(text: &str) -> Result<Timestamp, InvalidTime> {
    parse_time(text, now())
}

/// Parses a number of milliseconds, or a duration with units.
pub(super) fn milliseconds<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    in_units(text, 1)
}

/// Parses a number of seconds, or a duration with units, which is rounded up.
pub(super) fn seconds<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    in_units(text, 1_000)
}

fn in_units<T: FromStr<Err: Display>>(text: &str, unit_ms: u128) -> Result<T, String> {
    if text.is_empty() || text.trim().parse::<i128>().is_ok() {
        return list_entry(text);
    }
    let duration = parse_duration(text).map_err(|error| error.to_string())?;
    list_entry(&duration.as_millis().div_ceil(unit_ms).to_string())
}

/// Parses an entry of a comma-separated list, in which a space may follow each comma.
pub(super) fn list_entry<T: FromStr<Err: Display>>(text: &str) -> Result<T, String> {
    text.trim()
        .parse()
        .map_err(|error: T::Err| error.to_string())
}

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory as _};

    /// Returns the options of a command and its subcommands that reject `value`.
    fn rejecting(
        command: &Command,
        is_wanted: &dyn Fn(&clap::Arg) -> bool,
        value: &str,
    ) -> Vec<String> {
        let rejects = |option: &&clap::Arg| {
            let alone = clap::Arg::new("value").value_parser(option.get_value_parser().clone());
            let alone = alone.value_delimiter(option.get_value_delimiter());
            Command::new("test")
                .arg(alone)
                .try_get_matches_from(["test", value])
                .is_err()
        };
        let own = command
            .get_arguments()
            .filter(|option| is_wanted(option))
            .filter(rejects);
        let own = own.map(|option| format!("{} {}", command.get_name(), option.get_id()));
        own.chain(
            command
                .get_subcommands()
                .flat_map(|inner| rejecting(inner, is_wanted, value)),
        )
        .collect()
    }

    #[test]
    fn every_option_of_a_kind_takes_the_same_forms() {
        let root = crate::Arguments::command();
        for (kinds, values) in [
            (
                &["MS", "SECONDS", "DURATION"][..],
                &["90s", "1h30m", "PT2M"][..],
            ),
            (
                &["TIME", "WHEN"],
                &["2026-01-31", "2026-01-31T12:00", "2h", "1769860800000"],
            ),
            (&["IDS", "NUMBERS"], &["1, 2"]),
        ] {
            let is_wanted = |option: &clap::Arg| {
                let names = option.get_value_names().unwrap_or_default();
                names.iter().any(|name| kinds.contains(&name.as_str()))
            };
            for value in values {
                assert_eq!(rejecting(&root, &is_wanted, value), [""; 0], "{value}");
            }
        }
    }
}
