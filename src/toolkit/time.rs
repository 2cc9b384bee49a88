//! Parses the durations and the times that users type, in every command, form and filter.

use std::cmp::Ordering;
use std::time::Duration;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat};

use crate::units::{TIME, sum};
use milena_wire::model::{Timestamp, parse_iso_duration, shown};

/// Smaller timestamps are before 1974, and were probably meant as seconds.
pub const MILLISECONDS_MIN: i64 = 100_000_000_000;

/// Text that is not a duration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "“{}” is not a duration. Write one such as 500ms, 90s, 15m, 1h30m, 7d or P1DT2H.",
    shown(.0)
)]
pub struct InvalidDuration(String);

/// Text that is not a time.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "“{}” is not a time. Write a date or time such as 2026-01-31, 2026-01-31T12:00 or 2026-01-31T12:00:00+01:00, an age such as 15m, 2h or 7d, or milliseconds since 1970.",
    shown(.0)
)]
pub struct InvalidTime(pub(crate) String);

/// Parses terms with units, such as `1h 30min`, or an ISO 8601 duration.
pub fn parse_duration(text: &str) -> Result<Duration, InvalidDuration> {
    let text = text.trim();
    // In many programs, a capital M stands for months.
    let terms = sum(&text.to_lowercase(), TIME).filter(|_| !text.ends_with('M'));
    terms
        .and_then(|ms| Some(Duration::from_millis(ms.try_into().ok()?)))
        .or_else(|| parse_iso_duration(&text.to_uppercase()))
        .ok_or_else(|| InvalidDuration(text.to_owned()))
}

/// Parses a date or a time, which is in UTC unless it has an offset; an age, which counts back from
/// `now`; or milliseconds since 1970.
pub fn parse_time(text: &str, now: Timestamp) -> Result<Timestamp, InvalidTime> {
    let text = text.trim();
    let dated = || match Instant::parse(text)? {
        Instant::Dated(time) => Some(time.and_utc().timestamp_millis()),
        Instant::TimeOfDay(_) => None,
    };
    let aged = || {
        let age = text.strip_suffix(" ago").or(text.strip_prefix('-'));
        Some(before(now, parse_duration(age.unwrap_or(text)).ok()?).0)
    };
    let milliseconds = text.parse().ok().filter(|ms| *ms >= MILLISECONDS_MIN);
    let time = milliseconds
        .or((text == "now").then_some(now.0))
        .or_else(dated)
        .or_else(aged);
    // Negative timestamps have special meanings in ListOffsets.
    time.map(|ms| Timestamp(ms.max(0)))
        .ok_or_else(|| InvalidTime(text.to_owned()))
}

/// Returns the time that is `age` before `now`, but not before 1970.
pub fn before(now: Timestamp, age: Duration) -> Timestamp {
    let age = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
    Timestamp(now.0.saturating_sub(age).max(0))
}

/// Formats a time as in RFC 3339. A negative one, which means that there is none, stays a number.
pub fn format(at: Timestamp) -> String {
    match DateTime::from_timestamp_millis(at.0) {
        Some(time) if at.0 >= 0 => time.to_rfc3339_opts(SecondsFormat::Millis, true),
        _ => at.0.to_string(),
    }
}

/// A date or time, which a filter compares by its meaning instead of its text.
pub(crate) enum Instant {
    /// In UTC, which is assumed without a zone. A date is its midnight.
    Dated(NaiveDateTime),
    TimeOfDay(NaiveTime),
}

impl Instant {
    pub(crate) fn parse(text: &str) -> Option<Instant> {
        if text.as_bytes().get(2) == Some(&b':') {
            return text.parse().ok().map(Instant::TimeOfDay);
        }
        let (date, time) = text.split_at_checked("2026-01-31".len())?;
        let date: NaiveDate = date.parse().ok().filter(|_| date.as_bytes()[4] == b'-')?;
        if time.is_empty() {
            return Some(Instant::Dated(date.into()));
        }
        let time = time.strip_prefix(['T', 't', ' '])?.trim_end_matches(" UTC");
        let (clock, zone) = time.split_at(time.find(['Z', 'z', '+', '-']).unwrap_or(time.len()));
        let local = date.and_time(clock.trim_end().parse().ok()?);
        if zone.is_empty() {
            return Some(Instant::Dated(local));
        }
        let offset = *DateTime::parse_from_str(&format!("2000-01-01 00:00 {zone}"), "%F %R %#z")
            .ok()?
            .offset();
        local.checked_sub_offset(offset).map(Instant::Dated)
    }

    /// Returns `None` if only one of them has a date.
    pub(crate) fn compare(&self, other: &Instant) -> Option<Ordering> {
        match (self, other) {
            (Instant::Dated(own), Instant::Dated(other)) => Some(own.cmp(other)),
            (Instant::TimeOfDay(own), Instant::TimeOfDay(other)) => Some(own.cmp(other)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOON: Timestamp = Timestamp(1_769_860_800_000);

    #[test]
    fn a_time_is_a_date_an_age_or_milliseconds() {
        let now = Timestamp(NOON.0 + 5_400_000);
        for text in [
            "2026-01-31T12:00",
            "2026-01-31T12:00:00.000",
            "2026-01-31T12:00Z",
            "2026-01-31 12:00:00.000 UTC",
            "2026-01-31 13:00:00+01:00",
            "2026-01-31T13:00:00.000+0100",
            "2026-01-31T13:00+01",
            "1769860800000",
            "90m",
            "-1.5h",
            "1 hour 30 min ago",
            "PT1H30M",
        ] {
            assert_eq!(parse_time(text, now), Ok(NOON), "{text}");
        }
        assert_eq!(
            parse_time("2026-01-31", now),
            Ok(Timestamp(NOON.0 - 12 * 3_600_000))
        );
        assert_eq!(parse_time("99999d", now), Ok(Timestamp(0)));
        for text in [
            "",
            "1769860800",
            "31/01/2026",
            "12:00",
            "yesterday",
            "6M",
            "2026-02-30",
        ] {
            assert!(parse_time(text, now).is_err(), "{text}");
        }
    }
}
