//! The readable forms of Avro's decimals, dates and timestamps. Other logical types appear as their
//! underlying type.

use chrono::{DateTime, Datelike as _, NaiveDate, NaiveTime, SecondsFormat};

use super::model::{Primitive, Properties};

/// The conversion of a decimal takes quadratic time. This is enough for PostgreSQL's 1,000 digits.
const DECIMAL_BYTES_MAX: usize = 416;
const DIGITS_MAX: usize = 1_000;
/// The attributes are searched for each value, so only this many count.
const PROPERTIES_MAX: usize = 32;
const SECOND: i128 = 1_000_000_000;
const DAY: i128 = 86_400 * SECOND;

fn property<'a>(properties: &'a Properties, name: &str) -> Option<&'a str> {
    let mut first = properties.iter().take(PROPERTIES_MAX);
    first.find_map(|(key, json)| (**key == *name).then(|| json.trim_matches('"')))
}

/// A date or a timestamp, by the nanoseconds in its unit.
#[derive(Clone, Copy)]
pub(super) struct Time(i128);

impl Time {
    pub(super) fn of(primitive: Primitive, properties: &Properties) -> Option<Time> {
        Some(Time(
            match (primitive, property(properties, "logicalType")?) {
                (Primitive::Int, "date") => DAY,
                (Primitive::Long, "timestamp-millis") => 1_000_000,
                (Primitive::Long, "timestamp-micros") => 1_000,
                (Primitive::Long, "timestamp-nanos") => 1,
                _ => return None,
            },
        ))
    }

    /// Returns `None` outside the years that RFC 3339 can express.
    pub(super) fn print(self, number: i64) -> Option<String> {
        let nanos = i128::from(number) * self.0;
        let time = DateTime::from_timestamp(
            nanos.div_euclid(SECOND).try_into().ok()?,
            nanos.rem_euclid(SECOND) as u32,
        )
        .filter(|it| (0..=9_999).contains(&it.year()))?;
        Some(match self.0 {
            DAY => time.date_naive().to_string(),
            1 => time.to_rfc3339_opts(SecondsFormat::Nanos, true),
            1_000 => time.to_rfc3339_opts(SecondsFormat::Micros, true),
            _ => time.to_rfc3339_opts(SecondsFormat::Millis, true),
        })
    }

    /// Returns `None` instead of rounding.
    pub(super) fn parse(self, text: &str) -> Option<i64> {
        let time = match text.parse::<NaiveDate>() {
            Ok(date) => date.and_time(NaiveTime::MIN).and_utc(),
            Err(_) => DateTime::parse_from_rfc3339(text).ok()?.to_utc(),
        };
        let nanos =
            i128::from(time.timestamp()) * SECOND + i128::from(time.timestamp_subsec_nanos());
        (nanos / self.0)
            .try_into()
            .ok()
            .filter(|_| nanos % self.0 == 0)
    }

    pub(super) fn example(self) -> String {
        self.print(0).unwrap_or_default()
    }
}

/// A decimal is stored as a big-endian integer in two's complement.
#[derive(Clone, Copy)]
pub(super) struct Decimal {
    pub precision: usize,
    pub scale: usize,
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

/// Converts digits to another base. Both have the most significant digit first.
fn rebase(digits: impl IntoIterator<Item = u8>, from: u32, to: u32) -> Vec<u8> {
    let mut converted = Vec::new();
    for digit in digits {
        let mut carry = u32::from(digit);
        for place in &mut converted {
            carry += u32::from(*place) * from;
            *place = (carry % to) as u8;
            carry /= to;
        }
        while carry > 0 {
            converted.push((carry % to) as u8);
            carry /= to;
        }
    }
    converted.reverse();
    converted
}

impl Decimal {
    pub(super) fn of(properties: &Properties) -> Option<Decimal> {
        property(properties, "logicalType").filter(|it| *it == "decimal")?;
        let precision = DIGITS_MAX.min(property(properties, "precision")?.parse().ok()?);
        let scale = property(properties, "scale").unwrap_or("0").parse().ok()?;
        (scale <= precision).then_some(Decimal { precision, scale })
    }

    pub(super) fn print(self, bytes: &[u8]) -> Option<String> {
        let is_negative = *bytes.first().filter(|_| bytes.len() <= DECIMAL_BYTES_MAX)? >= 0x80;
        let mut magnitude = bytes.to_vec();
        if is_negative {
            negate(&mut magnitude);
        }
        let digits = String::from_iter(
            rebase(magnitude, 256, 10)
                .iter()
                .map(|it| char::from(b'0' + it)),
        );
        let sign = if is_negative { "-" } else { "" };
        let mut text = format!("{sign}{digits:0>width$}", width = self.scale + 1);
        if self.scale > 0 {
            text.insert(text.len() - self.scale, '.');
        }
        Some(text)
    }

    /// Returns `None` instead of rounding. `size` is that of a fixed type.
    pub(super) fn parse(self, text: &str, size: Option<usize>) -> Option<Vec<u8>> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        let length =
            (whole.len() + self.scale).saturating_add_signed(exponent.parse::<i16>().ok()?.into());
        let padding = length.checked_sub(all.trim_end_matches('0').len())?;
        let digits = all.trim_matches('0');
        let padding = if digits.is_empty() { 0 } else { padding };
        if whole.is_empty()
            || digits.len() + padding > self.precision
            || !digits.bytes().all(|it| it.is_ascii_digit())
        {
            return None;
        }
        let digits = digits
            .bytes()
            .map(|it| it - b'0')
            .chain(std::iter::repeat_n(0, padding));
        let mut bytes = vec![0; size.unwrap_or(0).min(DECIMAL_BYTES_MAX) + 1];
        bytes.extend(rebase(digits, 10, 256));
        if text.starts_with('-') {
            negate(&mut bytes);
        }
        let redundant = bytes
            .windows(2)
            .take_while(|it| matches!(it, [0, 0..=0x7f] | [0xff, 0x80..=0xff]))
            .count();
        let start = size.map_or(Some(redundant), |size| bytes.len().checked_sub(size))?;
        (start <= redundant).then(|| bytes.split_off(start))
    }
}
