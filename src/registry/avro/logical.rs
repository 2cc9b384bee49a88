//! The readable forms of Avro's decimals, dates, times and UUIDs. Other logical types appear as their
//! underlying type.

use chrono::{DateTime, Datelike as _, NaiveDate, NaiveDateTime, NaiveTime};

use super::model::{Primitive, Properties};
use crate::decimal::Decimal;
use crate::records::format_guid;
use crate::typed::Shape;

/// The attributes are searched for each value, so only this many count.
const PROPERTIES_MAX: usize = 32;
const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;

fn property<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    let mut first = properties.iter().take(PROPERTIES_MAX);
    first.find_map(|(key, json)| (**key == *name).then(|| json.trim_matches('"')))
}

pub(super) fn decimal(properties: &Properties) -> Option<Decimal> {
    property(properties, "logicalType").filter(|it| *it == "decimal")?;
    let precision = property(properties, "precision")?.parse().ok()?;
    Decimal::new(
        precision,
        property(properties, "scale").unwrap_or("0").parse().ok()?,
    )
}

pub(super) fn is_uuid(properties: &Properties) -> bool {
    property(properties, "logicalType") == Some("uuid")
}

pub(super) fn print_uuid(bytes: &[u8]) -> Option<String> {
    bytes.try_into().ok().map(format_guid)
}

#[derive(Clone, Copy, PartialEq)]
enum Scale {
    Date,
    Instant,
    /// A date and a time without a zone.
    Local,
    TimeOfDay,
}

/// A date, a timestamp or a time of day.
#[derive(Clone, Copy)]
pub(super) struct Time {
    scale: Scale,
    /// The nanoseconds in one unit.
    unit: i128,
}

impl Time {
    pub(super) fn of(primitive: Primitive, properties: &Properties) -> Option<Time> {
        let name = property(properties, "logicalType")?;
        let (kind, precision) = name.rsplit_once('-').unwrap_or((name, ""));
        let scale = match (primitive, kind, precision) {
            (Primitive::Int, "date", "") => Scale::Date,
            (Primitive::Long, "timestamp", _) => Scale::Instant,
            (Primitive::Long, "local-timestamp", _) => Scale::Local,
            (Primitive::Int, "time", "millis") | (Primitive::Long, "time", "micros") => {
                Scale::TimeOfDay
            }
            _ => return None,
        };
        let unit = match precision {
            _ if scale == Scale::Date => DAY,
            "millis" => 1_000_000,
            "micros" => 1_000,
            "nanos" => 1,
            _ => return None,
        };
        Some(Time { scale, unit })
    }

    pub(super) fn shape(self) -> Shape {
        match self.scale {
            Scale::Date => Shape::Date,
            Scale::Instant => Shape::Instant,
            Scale::Local => Shape::LocalTime,
            Scale::TimeOfDay => Shape::Long,
        }
    }

    /// Converts a number to days or microseconds. Returns `None` if those overflow.
    pub(super) fn typed(self, number: i64) -> Option<i64> {
        match self.unit {
            1 => Some(number.div_euclid(1_000)),
            1_000_000 => number.checked_mul(1_000),
            _ => Some(number),
        }
    }

    /// Returns `None` outside the day, or outside the years 1 to 9999 that all libraries can read.
    pub(super) fn print(self, number: i64) -> Option<String> {
        let nanos = i128::from(number) * self.unit;
        let time = DateTime::from_timestamp(
            nanos.div_euclid(SECOND).try_into().ok()?,
            nanos.rem_euclid(SECOND) as u32,
        )
        .filter(|it| (1..=9_999).contains(&it.year()))?;
        let date = time.date_naive();
        let clock = time.format(match self.unit {
            1 => "%T%.9f",
            1_000 => "%T%.6f",
            _ => "%T%.3f",
        });
        match self.scale {
            Scale::Date => Some(date.to_string()),
            Scale::Instant => Some(format!("{date}T{clock}Z")),
            Scale::Local => Some(format!("{date}T{clock}")),
            Scale::TimeOfDay => (0..DAY).contains(&nanos).then(|| clock.to_string()),
        }
    }

    /// Returns `None` instead of rounding or guessing.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let time = match self.scale {
            Scale::TimeOfDay => DateTime::UNIX_EPOCH
                .date_naive()
                .and_time(text.parse().ok()?),
            Scale::Local => parse_local(text)?,
            Scale::Date | Scale::Instant => match DateTime::parse_from_rfc3339(text) {
                Ok(time) => time.naive_utc(),
                Err(_) => parse_date(text)?.into(),
            },
        }
        .and_utc();
        let nanos =
            i128::from(time.timestamp()) * SECOND + i128::from(time.timestamp_subsec_nanos());
        (nanos / self.unit)
            .try_into()
            .ok()
            .filter(|_| nanos % self.unit == 0)
    }

    /// Describes the valid input, for a message.
    pub(super) fn expectation(self) -> String {
        let range = match self.scale {
            Scale::TimeOfDay => "one day",
            _ => "the years 1 to 9999",
        };
        let example = self.print(0).unwrap_or_default();
        format!("an integer, or text such as \"{example}\", within {range}")
    }
}

/// The library would read `01-02-26` as a date in the year 1.
fn parse_date(text: &str) -> Option<NaiveDate> {
    let date: NaiveDate = text.parse().ok()?;
    (date.to_string() == text).then_some(date)
}

fn parse_local(text: &str) -> Option<NaiveDateTime> {
    let (date, time) = text.split_once(['T', ' ']).unwrap_or((text, "00:00"));
    Some(parse_date(date)?.and_time(time.parse::<NaiveTime>().ok()?))
}
