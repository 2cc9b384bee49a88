//! Reads the values of configuration keys with units, such as `7 days` or `1 GiB`.

use crate::time::parse_duration;
use milena_wire::model::shown;

/// The size of a unit in milliseconds or bytes, and its names in lower case.
pub type Unit = (i128, &'static [&'static str]);

pub const TIME: &[Unit] = &[
    (365 * DAY, &["year", "y"]),
    (7 * DAY, &["week", "w"]),
    (DAY, &["day", "d"]),
    (3_600_000, &["hour", "hr", "h"]),
    (60_000, &["minute", "min", "m"]),
    (1_000, &["second", "sec", "s"]),
    (1, &["millisecond", "ms"]),
];
pub const DAY: i128 = 86_400_000;
pub const SIZE: &[Unit] = &[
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

/// Input that is not a value of its key.
#[derive(Debug, thiserror::Error)]
pub enum InvalidValue {
    #[error("“{}” is not a valid {}. {} Use at most two decimals.", shown(.input), shown(.key), hint(.key))]
    Syntax { key: String, input: String },
    /// A retention of `6m`, meant as months, would delete records after six minutes.
    #[error("“{}” could mean minutes or months. For a retention, write a time such as 30 min or 180 days.", shown(.0))]
    AmbiguousRetention(String),
}

/// What the value of a key counts.
#[derive(Clone, Copy)]
pub enum Measure {
    /// A duration, in units of this many milliseconds.
    Time(i128),
    Bytes,
    ByteRate,
}

/// Derives the unit from a key's name, as in `retention.ms` or `log.retention.hours`.
pub fn measure(key: &str) -> Option<Measure> {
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
pub fn unlimited(key: &str) -> i64 {
    let name = key.trim_start_matches("log.").trim_start_matches("local.");
    if name.starts_with("retention.") {
        -1
    } else {
        i64::MAX
    }
}

/// Returns what the input of a key accepts.
pub fn hint(key: &str) -> &'static str {
    match measure(key) {
        None => "",
        Some(Measure::Time(_)) => "Enter a plain number, or a time such as 30 min, 12 h or 7 days.",
        Some(_) => "Enter a number of bytes, or a size such as 512 KiB, 100 MB or 1.5 GiB.",
    }
}

/// Converts input with units to the number that the broker takes. Other keys' values are unchanged.
pub fn parse(key: &str, input: &str) -> Result<String, InvalidValue> {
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
        Measure::Time(_)
            if key.contains("retention")
                && text.trim_start_matches(|digit| "0123456789. ".contains(digit)) == "m" =>
        {
            return Err(InvalidValue::AmbiguousRetention(input.to_owned()));
        }
        Measure::Time(unit) => parse_duration(input)
            .ok()
            .and_then(|duration| i128::try_from(duration.as_millis()).ok())
            .filter(|ms| ms % unit == 0)
            .map(|ms| ms / unit),
        Measure::Bytes => sum(&text, SIZE),
        Measure::ByteRate => sum(text.trim_end_matches("/s"), SIZE),
    };
    let number = number.and_then(|number| i64::try_from(number).ok());
    number
        .map(|number| number.to_string())
        .ok_or_else(|| InvalidValue::Syntax {
            key: key.to_owned(),
            input: input.to_owned(),
        })
}

/// Like [`parse`], for the commands, which leave other text such as `${file:…}` to the broker.
pub fn in_base_unit(key: &str, input: &str) -> Result<String, InvalidValue> {
    match parse(key, input) {
        Err(_) if !input.starts_with(|first: char| first.is_ascii_digit()) => Ok(input.to_owned()),
        _ if measure(key).is_none() => Ok(input.to_owned()),
        parsed => parsed,
    }
}

/// Adds up terms such as `1 day 1.5 h`, each rounded up.
pub fn sum(mut text: &str, units: &[Unit]) -> Option<i128> {
    let mut total: i128 = 0;
    loop {
        let (number, rest) =
            text.split_at(text.find(|next: char| !next.is_ascii_digit() && next != '.')?);
        let rest = rest.trim_start();
        let (name, rest) = rest.split_at(
            rest.find(|next: char| !next.is_alphabetic())
                .unwrap_or(rest.len()),
        );
        let is_named = |known: &&str| name == *known || name.strip_suffix('s') == Some(known);
        // The search starts at the smallest unit, so that `ms` is not read as the plural of `m`.
        let (size, _) = units
            .iter()
            .rfind(|(_, names)| names.iter().any(is_named))?;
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
    fn ambiguous_input_is_rejected() {
        for (input, value) in [
            ("1.5H", "5400000"),
            ("1h30min", "5400000"),
            (" -1 ", "-1"),
            ("5 ms", "5"),
            ("1h30m", "5400000"),
            ("P1D", "86400000"),
        ] {
            assert_eq!(parse("retention.ms", input).unwrap(), value);
        }
        assert_eq!(parse("retention.bytes", "2\u{a0}GB").unwrap(), "2000000000");
        assert_eq!(parse("segment.ms", "6m").unwrap(), "360000");
        assert_eq!(in_base_unit("retention.ms", "unlimited").unwrap(), "-1");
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
