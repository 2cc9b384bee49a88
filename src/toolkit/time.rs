//! Reads dates and times, so that a filter compares their meaning instead of their text.

use std::cmp::Ordering;

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime};

pub(super) enum Instant {
    /// In UTC, which is assumed without a zone. A date is its midnight.
    Dated(NaiveDateTime),
    TimeOfDay(NaiveTime),
}

impl Instant {
    pub(super) fn parse(text: &str) -> Option<Instant> {
        if text.as_bytes().get(2) == Some(&b':') {
            return text.parse().ok().map(Instant::TimeOfDay);
        }
        let (date, time) = text.split_at_checked("2026-01-31".len())?;
        let date: NaiveDate = date.parse().ok().filter(|_| date.as_bytes()[4] == b'-')?;
        if time.is_empty() {
            return Some(Instant::Dated(date.into()));
        }
        let time = time.strip_prefix(['T', 't', ' '])?;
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
    pub(super) fn compare(&self, other: &Instant) -> Option<Ordering> {
        match (self, other) {
            (Instant::Dated(own), Instant::Dated(other)) => Some(own.cmp(other)),
            (Instant::TimeOfDay(own), Instant::TimeOfDay(other)) => Some(own.cmp(other)),
            _ => None,
        }
    }
}
