//! Formats numbers, sizes and times for people.

use chrono::DateTime;

use milena_wire::model::{BrokerId, Timestamp};

/// Formats an integer with thousands separators.
pub(crate) fn count(number: impl ToString) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        let follows_digit = text.ends_with(|last: char| last.is_ascii_digit());
        if follows_digit && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a count with a noun that takes `s` in the plural.
pub(crate) fn plural(number: usize, noun: &str) -> String {
    format!(
        "{} {noun}{}",
        count(number),
        if number == 1 { "" } else { "s" }
    )
}

/// Names things by their numbers, as in `partition 0` or `partitions 0, 1 and 2`.
pub(crate) fn numbered(noun: &str, numbers: &[impl ToString]) -> String {
    const NAMED_MAX: usize = 20;
    let mut names = Vec::from_iter(numbers.iter().take(NAMED_MAX).map(ToString::to_string));
    if numbers.len() > NAMED_MAX {
        names.push(format!("{} more", count(numbers.len() - NAMED_MAX)));
    }
    let last = names.pop().unwrap_or_default();
    if names.is_empty() {
        format!("{noun} {last}")
    } else {
        format!("{noun}s {} and {last}", names.join(", "))
    }
}

/// Turns a message into a sentence, with a capital letter and a full stop.
pub(crate) fn sentence(message: &str) -> String {
    let mut chars = message.chars();
    let first = chars.next().map(|first| first.to_ascii_uppercase());
    first.into_iter().chain(chars).chain(['.']).collect()
}

fn scaled(mut value: f64, base: f64, units: &[&str]) -> String {
    let mut unit = 0;
    while value >= base && unit + 1 < units.len() {
        value /= base;
        unit += 1;
    }
    let number = format!("{value:.*}", usize::from(value < 100.0));
    format!("{}{}", number.trim_end_matches(".0"), units[unit])
}

pub(crate) fn compact(value: f64) -> String {
    scaled(value, 1000.0, &["", "k", "M", "G", "T"])
}

pub(crate) fn bytes(bytes: u64) -> String {
    scaled(
        bytes as f64,
        1024.0,
        &[" B", " KiB", " MiB", " GiB", " TiB", " PiB"],
    )
}

pub(crate) fn byte_rate(rate: f64) -> String {
    format!("{}/s", bytes(rate.round() as u64))
}

fn date_time(at: Timestamp, pattern: &str) -> String {
    let time = DateTime::from_timestamp_millis(at.0).filter(|_| at.0 >= 0);
    time.map_or_else(|| "–".to_owned(), |time| time.format(pattern).to_string())
}

/// Formats a time in UTC, to the second.
pub(crate) fn time(at: Timestamp) -> String {
    date_time(at, "%Y-%m-%d %H:%M:%S")
}

/// Formats a time in UTC, to the millisecond.
pub(crate) fn exact_time(at: Timestamp) -> String {
    date_time(at, "%Y-%m-%d %H:%M:%S%.3f")
}

pub(crate) fn broker_ids(brokers: &[BrokerId]) -> String {
    let ids: Vec<String> = brokers.iter().map(ToString::to_string).collect();
    ids.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable_and_counts_are_exact() {
        assert_eq!(count(i64::MAX), "9,223,372,036,854,775,807");
        assert_eq!(count(-123_456), "-123,456");
        assert_eq!(
            [0, 100, 1536, 1 << 30].map(bytes),
            ["0 B", "100 B", "1.5 KiB", "1 GiB"]
        );
        assert_eq!(numbered("partition", &[0]), "partition 0");
        assert_eq!(numbered("broker", &[1, 2, 3]), "brokers 1, 2 and 3");
        assert_eq!(time(Timestamp(i64::MAX)), "–");
    }
}
