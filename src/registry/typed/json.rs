//! Converts JSON to typed values. A value of another type becomes null, and the tape notes that.

use chrono::{DateTime, NaiveDate, NaiveDateTime};

use super::{Member, Shape, Tape, Token};
use crate::decimal::Decimal;
use crate::json::Json;
use crate::payload::{PayloadError, Result, mismatch};

impl Tape {
    /// Appends the value of a JSON text.
    ///
    /// # Errors
    /// Fails if the text is not JSON, or is too large.
    pub fn append_json(&mut self, text: &str, shape: &Shape) -> Result<()> {
        self.json(&Json::parse(text)?, shape)
    }

    fn json(&mut self, json: &Json, shape: &Shape) -> Result<()> {
        match (json, shape) {
            (Json::Null, _) => self.push(Token::Null),
            (_, Shape::Json) => self.push_text(json),
            (Json::String(text), Shape::String) => self.push_bytes(text.as_bytes()),
            (Json::Object(found), Shape::Struct(members)) => self.object(found, members),
            (Json::Array(elements), Shape::List(element)) => {
                let entries = self.begin_entries()?;
                elements.iter().enumerate().try_for_each(|(index, json)| {
                    self.count(&entries);
                    self.nested(json, element, |error| error.at_index(index))
                })
            }
            (Json::Object(found), Shape::Map(shapes)) => {
                let entries = self.begin_entries()?;
                found.iter().try_for_each(|(name, json)| {
                    self.count(&entries);
                    self.push_bytes(name.as_bytes())?;
                    self.nested(json, &shapes[1], |error| error.in_field(name))
                })
            }
            (Json::Number(text) | Json::String(text), Shape::Decimal { precision, scale })
                if unscaled(text, *precision, *scale).is_some() =>
            {
                let bytes = unscaled(text, *precision, *scale).unwrap_or_default();
                self.push_decimal(&bytes, *precision)
            }
            _ => {
                let reason =
                    || mismatch(format_args!("{} does not fit its column", json.summary()));
                let token = scalar(json, shape).unwrap_or_else(|| self.omit(reason));
                self.push(token)
            }
        }
    }

    fn object(&mut self, found: &[(String, Json)], members: &[Member]) -> Result<()> {
        self.push(Token::Struct)?;
        let mut used = 0;
        for Member { name, shape, .. } in members {
            let json = found
                .iter()
                .find_map(|(key, json)| (key == name).then_some(json));
            used += usize::from(json.is_some());
            self.nested(json.unwrap_or(&Json::Null), shape, |error| {
                error.in_field(name)
            })?;
        }
        self.is_partial |= used < found.len();
        Ok(())
    }

    /// Appends a value, and adds its place to the path of a mismatch in it.
    fn nested(
        &mut self,
        json: &Json,
        shape: &Shape,
        place: impl FnOnce(PayloadError) -> PayloadError,
    ) -> Result<()> {
        let is_first = self.mismatch.is_none();
        self.json(json, shape)?;
        if is_first {
            self.mismatch = self.mismatch.take().map(place);
        }
        Ok(())
    }
}

fn unscaled(text: &str, precision: u8, scale: u8) -> Option<Vec<u8>> {
    Decimal::new(precision.into(), scale.into())?.parse(text, None)
}

/// Reads a number without a fraction, also in the forms `1.0` and `1e3`.
fn integer(text: &str) -> Option<i64> {
    text.parse().ok().or_else(|| {
        let bytes = Decimal::new(19, 0)?.parse(text, Some(8))?;
        Some(i64::from_be_bytes(bytes.try_into().ok()?))
    })
}

fn scalar(json: &Json, shape: &Shape) -> Option<Token> {
    let number = match (json, shape) {
        (Json::Number(text), Shape::Float | Shape::Double) => {
            return text.parse().ok().map(Token::Float);
        }
        (Json::Bool(value), Shape::Boolean) => i64::from(*value),
        (Json::Number(text), Shape::Int) => i32::try_from(integer(text)?).ok()?.into(),
        (Json::Number(text), Shape::Long) => integer(text)?,
        // Kafka's convention for a numeric time.
        (Json::Number(millis), Shape::Instant) => integer(millis)?.checked_mul(1_000)?,
        (Json::String(text), Shape::Instant) => {
            DateTime::parse_from_rfc3339(text).ok()?.timestamp_micros()
        }
        (Json::String(text), Shape::LocalTime) => text
            .replacen(' ', "T", 1)
            .parse::<NaiveDateTime>()
            .ok()?
            .and_utc()
            .timestamp_micros(),
        (Json::String(text), Shape::Date) => {
            let date: NaiveDate = text.parse().ok()?;
            (date - DateTime::UNIX_EPOCH.date_naive()).num_days()
        }
        _ => return None,
    };
    Some(Token::Integer(number))
}
