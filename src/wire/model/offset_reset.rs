//! The values of `share.auto.offset.reset`, and the ISO 8601 durations in them.

use std::str::FromStr;
use std::time::Duration;

/// The offset at which a share group starts to read a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShareOffsetReset {
    /// The log start offset.
    Earliest,
    /// The high watermark.
    Latest,
    /// The first record that is at most this old.
    ByDuration(Duration),
}

/// The error for text that is not a [`ShareOffsetReset`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected earliest, latest, or by_duration: and an ISO 8601 duration")]
pub struct InvalidOffsetReset;

impl FromStr for ShareOffsetReset {
    type Err = InvalidOffsetReset;

    fn from_str(text: &str) -> Result<ShareOffsetReset, InvalidOffsetReset> {
        match text {
            "earliest" => Ok(ShareOffsetReset::Earliest),
            "latest" => Ok(ShareOffsetReset::Latest),
            _ => text
                .strip_prefix("by_duration:")
                .and_then(parse_iso_duration)
                .map(ShareOffsetReset::ByDuration)
                .ok_or(InvalidOffsetReset),
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds, such as `P1DT2H3M4.5S`.
pub fn parse_iso_duration(text: &str) -> Option<Duration> {
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let seconds = sum_units(days.strip_prefix('P')?, &[('D', 86_400.0)])?
        + sum_units(time, &[('H', 3_600.0), ('M', 60.0), ('S', 1.0)])?;
    if text.ends_with(['P', 'T']) {
        return None;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

/// Adds up numbers that are followed by these units, in this order. Returns the sum in seconds.
fn sum_units(mut text: &str, units: &[(char, f64)]) -> Option<f64> {
    let mut seconds = 0.0;
    for (unit, length) in units {
        if let Some((number, rest)) = text.split_once(*unit) {
            seconds += number.parse::<f64>().ok()? * length;
            text = rest;
        }
    }
    text.is_empty().then_some(seconds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn iso_8601_durations_are_parsed() {
        let millis = |text| parse_iso_duration(text).map(|duration| duration.as_millis());
        assert_eq!(millis("P1DT2H3M4S"), Some(93_784_000));
        assert_eq!(millis("PT0.5S"), Some(500));
        assert_eq!(millis("P2D"), Some(172_800_000));
        for invalid in [
            "P", "1D", "PT", "PT5", "P5M", "PTxS", "P-1D", "PT1D", "PTinfS",
        ] {
            assert_eq!(millis(invalid), None, "{invalid}");
        }
    }
}
