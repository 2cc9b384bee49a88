//! Shows and reads the values of configuration keys with units, such as `7 days` or `1 GiB`.

use crate::error::{PageError, Result};
use crate::format;
use milena_wire::model::shown;

/// The size of a unit in milliseconds or bytes, and its names in lower case.
type Unit = (i128, &'static [&'static str]);

/// `m` is absent: a retention of `6m`, meant as months, would delete records after six minutes.
const TIME: &[Unit] = &[
    (365 * DAY, &["year", "y"]),
    (7 * DAY, &["week", "w"]),
    (DAY, &["day", "d"]),
    (3_600_000, &["hour", "hr", "h"]),
    (60_000, &["minute", "min"]),
    (1_000, &["second", "sec", "s"]),
    (1, &["millisecond", "ms"]),
];
const DAY: i128 = 86_400_000;
const SIZE: &[Unit] = &[
    (1 << 50, &["pib"]),
    (1 << 40, &["tib", "ti"]),
    (1 << 30, &["gib", "gi"]),
    (1 << 20, &["mib", "mi"]),
    (1 << 10, &["kib", "ki"]),
    (1_000_000_000_000, &["tb"]),
    (1_000_000_000, &["gb"]),
    (1_000_000, &["mb"]),
    (1_000, &["kb"]),
    (1, &["byte", "b"]),
];

#[derive(Clone, Copy)]
enum Measure {
    /// A duration, in units of this many milliseconds.
    Time(i128),
    Bytes,
    ByteRate,
}

/// Derives the unit from a key's name, as in `retention.ms` or `log.retention.hours`.
fn measure(key: &str) -> Option<Measure> {
    if key.ends_with("byte_rate") || key.ends_with("bytes.per.second") {
        return Some(Measure::ByteRate);
    }
    key.rsplit('.').take(2).find_map(|word| match word {
        "ms" => Some(Measure::Time(1)),
        "seconds" => Some(Measure::Time(1_000)),
        "minutes" => Some(Measure::Time(60_000)),
        "hours" => Some(Measure::Time(3_600_000)),
        "bytes" => Some(Measure::Bytes),
        _ => None,
    })
}

/// Returns the value with which a key has no limit.
fn unlimited(key: &str) -> i64 {
    let name = key.trim_start_matches("log.").trim_start_matches("local.");
    if name.starts_with("retention.") {
        -1
    } else {
        i64::MAX
    }
}

/// Returns a readable form of a value, if it differs from the number.
pub(crate) fn describe(key: &str, value: &str) -> Option<String> {
    let measure = measure(key)?;
    let number: i64 = value.parse().ok()?;
    let size = || {
        let text = format::bytes(number.unsigned_abs());
        let is_exact = sum(&text.to_lowercase(), SIZE) == Some(number.into());
        if is_exact {
            text
        } else {
            format!("about {text}")
        }
    };
    match measure {
        _ if number == unlimited(key) || number == i64::MAX => Some("unlimited".to_owned()),
        _ if number == -2 && key.contains("local.retention.") => {
            Some(format!("same as {}", key.replace("local.", "")))
        }
        Measure::Time(unit) => Some(i128::from(number) * unit)
            .filter(|ms| *ms >= 1_000)
            .map(duration),
        _ if number < 1024 => None,
        Measure::Bytes => Some(size()),
        Measure::ByteRate => Some(size() + "/s"),
    }
}

fn duration(mut ms: i128) -> String {
    let mut parts = Vec::new();
    for (size, names) in TIME.iter().filter(|(size, _)| *size <= DAY) {
        match ms / size {
            0 => {}
            1 => parts.push(format!("1 {}", names[0])),
            count => parts.push(format!("{count} {}s", names[0])),
        }
        ms %= size;
    }
    parts.join(" ")
}

/// Returns what the input of a key accepts.
pub(crate) fn hint(key: &str) -> &'static str {
    match measure(key) {
        None => "",
        Some(Measure::Time(_)) => "Enter a plain number, or a time such as 30 min, 12 h or 7 days.",
        Some(_) => "Enter a number of bytes, or a size such as 512 KiB, 100 MB or 1.5 GiB.",
    }
}

/// Converts input with units to the number that the broker takes. Other keys' values are unchanged.
pub(crate) fn parse(key: &str, input: &str) -> Result<String> {
    let input = input.trim();
    let Some(measure) = measure(key).filter(|_| !input.parse().is_ok_and(f64::is_finite)) else {
        return Ok(input.to_owned());
    };
    let text = input.to_lowercase();
    let number = match measure {
        _ if ["unlimited", "forever", "infinite"].contains(&&*text)
            && (unlimited(key) < 0 || key.ends_with(".ms")) =>
        {
            Some(unlimited(key).into())
        }
        Measure::Time(unit) => sum(&text, TIME)
            .filter(|ms| ms % unit == 0)
            .map(|ms| ms / unit),
        Measure::Bytes => sum(&text, SIZE),
        Measure::ByteRate => sum(text.trim_end_matches("/s"), SIZE),
    };
    let invalid = || {
        PageError::invalid(format!(
            "“{}” is not a valid {}. {} Use at most two decimals.",
            shown(input),
            shown(key),
            hint(key)
        ))
    };
    let number = number
        .and_then(|it| i64::try_from(it).ok())
        .ok_or_else(invalid)?;
    Ok(number.to_string())
}

/// Converts input with units, for the commands. A value that starts with no number is left to the broker.
pub fn in_base_unit(key: &str, input: &str) -> std::result::Result<String, String> {
    if !input.starts_with(|first: char| first.is_ascii_digit()) || measure(key).is_none() {
        return Ok(input.to_owned());
    }
    parse(key, input).map_err(|error| error.to_string())
}

/// Adds up terms such as `1 day 1.5 h`, each rounded up.
fn sum(mut text: &str, units: &[Unit]) -> Option<i128> {
    let mut total: i128 = 0;
    loop {
        let (number, rest) =
            text.split_at(text.find(|it: char| !it.is_ascii_digit() && it != '.')?);
        let rest = rest.trim_start();
        let (name, rest) = rest.split_at(
            rest.find(|it: char| !it.is_alphabetic())
                .unwrap_or(rest.len()),
        );
        let is_named = |known: &&str| name == *known || name.strip_suffix('s') == Some(known);
        let (size, _) = units.iter().find(|(_, names)| names.iter().any(is_named))?;
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        // In `1.000 days`, the dot may separate thousands.
        let scale = *[1, 10, 100].get(fraction.len())?;
        let digits: i64 = [whole, fraction].concat().parse().ok()?;
        total = total.checked_add((i128::from(digits) * size + scale - 1) / scale)?;
        text = rest.trim_start();
        if text.is_empty() {
            return Some(total);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_described_value_is_valid_input() {
        for (key, value, text) in [
            ("retention.ms", "604800000", "7 days"),
            ("segment.ms", "90000500", "1 day 1 hour 500 milliseconds"),
            ("log.retention.hours", "168", "7 days"),
            ("retention.bytes", "-1", "unlimited"),
            ("flush.ms", "9223372036854775807", "unlimited"),
            ("segment.bytes", "1610612736", "1.5 GiB"),
            ("producer_byte_rate", "1048576", "1 MiB/s"),
        ] {
            assert_eq!(describe(key, value).as_deref(), Some(text));
            assert_eq!(parse(key, text).unwrap(), value);
        }
        assert_eq!(
            describe("max.message.bytes", "1048588").unwrap(),
            "about 1 MiB"
        );
        assert_eq!(describe("remote.copy.lag.ms", "-1"), None);
        assert_eq!(describe("flush.messages", "10000"), None);
    }

    #[test]
    fn ambiguous_input_is_rejected() {
        for (input, value) in [
            ("1.5H", "5400000"),
            ("1h30min", "5400000"),
            (" -1 ", "-1"),
            ("5 ms", "5"),
        ] {
            assert_eq!(parse("retention.ms", input).unwrap(), value);
        }
        assert_eq!(parse("retention.bytes", "2\u{a0}GB").unwrap(), "2000000000");
        assert_eq!(parse("cleanup.policy", "compact").unwrap(), "compact");
        for input in [
            "",
            "days",
            "6m",
            "1 month",
            "1,5 h",
            "1.000 days",
            "1 000 s",
            "-1 day",
            "1 h 30",
            "1 GiB",
            "9999999999 y",
        ] {
            assert!(parse("retention.ms", input).is_err(), "{input}");
        }
    }
}
