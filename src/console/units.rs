//! Shows the values of configuration keys with units, such as `7 days` or `1 GiB`.

use crate::format;
use milena_toolkit::units::{DAY, Measure, SIZE, TIME, measure, sum, unlimited};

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

#[cfg(test)]
mod tests {
    use super::*;
    use milena_toolkit::units::parse;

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
}
