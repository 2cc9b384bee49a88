//! Reads the data points of an OpenTelemetry `MetricsData` message (protobuf).
//!
//! Only gauges and sums are read, because Kafka's clients send nothing else. Invariant: the reader
//! borrows from its input, does not recurse, and allocates nothing that depends on a declared size.

use std::borrow::Cow;

/// The field numbers in `opentelemetry/proto/{metrics,resource,common}/v1`.
mod number {
    pub(super) const RESOURCE_METRICS: u64 = 1;
    pub(super) const RESOURCE: u64 = 1;
    pub(super) const RESOURCE_ATTRIBUTES: u64 = 1;
    pub(super) const SCOPE_METRICS: u64 = 2;
    pub(super) const METRICS: u64 = 2;
    pub(super) const NAME: u64 = 1;
    pub(super) const GAUGE: u64 = 5;
    pub(super) const SUM: u64 = 7;
    pub(super) const DATA_POINTS: u64 = 1;
    pub(super) const TEMPORALITY: u64 = 2;
    pub(super) const IS_MONOTONIC: u64 = 3;
    pub(super) const AS_DOUBLE: u64 = 4;
    pub(super) const AS_INT: u64 = 6;
    pub(super) const POINT_ATTRIBUTES: u64 = 7;
    pub(super) const KEY: u64 = 1;
    pub(super) const VALUE: u64 = 2;
    pub(super) const STRING_VALUE: u64 = 1;
    pub(super) const BOOL_VALUE: u64 = 2;
    pub(super) const INT_VALUE: u64 = 3;
    pub(super) const DOUBLE_VALUE: u64 = 4;
}

/// `AGGREGATION_TEMPORALITY_DELTA`.
const DELTA: u64 = 1;

/// The input is not valid protobuf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the metrics are not a valid OpenTelemetry MetricsData message")]
pub(super) struct Malformed;

/// One value of a gauge or sum.
#[derive(Debug, Clone, Copy)]
pub(super) struct DataPoint<'a> {
    /// The metric's name, such as `org.apache.kafka.producer.record.send.total`.
    pub(super) name: &'a str,
    /// Whether the metric is a sum that never decreases.
    pub(super) is_monotonic: bool,
    /// Whether the value is the change since the previous push.
    pub(super) is_delta: bool,
    pub(super) value: f64,
    pub(super) attributes: Attributes<'a>,
    /// The attributes of the client, such as its group id.
    pub(super) resource: Attributes<'a>,
}

/// The undecoded attributes of a data point or resource.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attributes<'a> {
    message: Fields<'a>,
    number: u64,
}

/// The key and value of an attribute.
pub(super) type Attribute<'a> = (&'a str, Cow<'a, str>);

impl<'a> Attributes<'a> {
    /// Decodes the attributes. A value that is not a scalar is returned as an empty string.
    pub(super) fn iter(self) -> impl Iterator<Item = Result<Attribute<'a>, Malformed>> {
        self.message.messages(self.number).map(|pair| {
            let pair = pair?;
            let key = pair.message(number::KEY)?.text()?;
            let value = match pair.message(number::VALUE)?.next().transpose()? {
                Some((number::STRING_VALUE, Value::Bytes(text))) => text.text()?.into(),
                Some((number::BOOL_VALUE, Value::Varint(bits))) => (bits != 0).to_string().into(),
                Some((number::INT_VALUE, Value::Varint(bits))) => {
                    bits.cast_signed().to_string().into()
                }
                Some((number::DOUBLE_VALUE, Value::Fixed64(bits))) => {
                    f64::from_bits(bits).to_string().into()
                }
                _ => Cow::Borrowed(""),
            };
            Ok((key, value))
        })
    }
}

/// Calls `visit` for each data point in `input`.
pub(super) fn read<'a>(
    input: &'a [u8],
    mut visit: impl FnMut(DataPoint<'a>) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    for of_resource in Fields(input).messages(number::RESOURCE_METRICS) {
        let of_resource = of_resource?;
        let resource = Attributes {
            message: of_resource.message(number::RESOURCE)?,
            number: number::RESOURCE_ATTRIBUTES,
        };
        for scope in of_resource.messages(number::SCOPE_METRICS) {
            for metric in scope?.messages(number::METRICS) {
                read_metric(metric?, resource, &mut visit)?;
            }
        }
    }
    Ok(())
}

fn read_metric<'a>(
    metric: Fields<'a>,
    resource: Attributes<'a>,
    visit: &mut impl FnMut(DataPoint<'a>) -> Result<(), Malformed>,
) -> Result<(), Malformed> {
    let name = metric.message(number::NAME)?.text()?;
    let gauge = metric.message(number::GAUGE)?;
    let sum = metric.message(number::SUM)?;
    let is_monotonic = sum.varint(number::IS_MONOTONIC)? != 0;
    let is_delta = sum.varint(number::TEMPORALITY)? == DELTA;
    let data = if sum.0.is_empty() { gauge } else { sum };
    for point in data.messages(number::DATA_POINTS) {
        let point = point?;
        let value = match (point.last(number::AS_DOUBLE)?, point.last(number::AS_INT)?) {
            (Some(Value::Fixed64(bits)), _) => f64::from_bits(bits),
            (_, Some(Value::Fixed64(bits))) => bits.cast_signed() as f64,
            _ => continue,
        };
        visit(DataPoint {
            name,
            is_monotonic,
            is_delta,
            value,
            attributes: Attributes {
                message: point,
                number: number::POINT_ATTRIBUTES,
            },
            resource,
        })?;
    }
    Ok(())
}

/// The value of a field, by protobuf wire type.
#[derive(Debug, Clone, Copy)]
enum Value<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(Fields<'a>),
    Fixed32,
}

/// The unread bytes of a message, or the bytes of a string.
#[derive(Debug, Clone, Copy)]
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    /// Returns the last occurrence of a field, which is the one that counts in protobuf.
    fn last(mut self, wanted: u64) -> Result<Option<Value<'a>>, Malformed> {
        let mut found = None;
        while let Some((number, value)) = self.next().transpose()? {
            if number == wanted {
                found = Some(value);
            }
        }
        Ok(found)
    }

    /// Returns a nested message or string, which is empty if the field is absent.
    fn message(self, number: u64) -> Result<Fields<'a>, Malformed> {
        match self.last(number)? {
            None => Ok(Fields(&[])),
            Some(Value::Bytes(fields)) => Ok(fields),
            Some(_) => Err(Malformed),
        }
    }

    fn varint(self, number: u64) -> Result<u64, Malformed> {
        match self.last(number)? {
            None => Ok(0),
            Some(Value::Varint(value)) => Ok(value),
            Some(_) => Err(Malformed),
        }
    }

    /// Returns the elements of a repeated message field.
    fn messages(mut self, wanted: u64) -> impl Iterator<Item = Result<Fields<'a>, Malformed>> {
        std::iter::from_fn(move || self.next()).filter_map(move |field| match field {
            Ok((number, _)) if number != wanted => None,
            Ok((_, Value::Bytes(fields))) => Some(Ok(fields)),
            _ => Some(Err(Malformed)),
        })
    }

    fn text(self) -> Result<&'a str, Malformed> {
        std::str::from_utf8(self.0).map_err(|_| Malformed)
    }

    /// Reads the next field with its number. Returns `None` at the end, and after an error.
    fn next(&mut self) -> Option<Result<(u64, Value<'a>), Malformed>> {
        if self.0.is_empty() {
            return None;
        }
        Some(self.read_field().inspect_err(|_| self.0 = &[]))
    }

    fn read_field(&mut self) -> Result<(u64, Value<'a>), Malformed> {
        let tag = self.read_varint()?;
        let value = match tag & 7 {
            0 => Value::Varint(self.read_varint()?),
            1 => {
                let bytes = self.take(8)?.try_into().map_err(|_| Malformed)?;
                Value::Fixed64(u64::from_le_bytes(bytes))
            }
            2 => {
                let length = usize::try_from(self.read_varint()?).map_err(|_| Malformed)?;
                Value::Bytes(Fields(self.take(length)?))
            }
            5 => self.take(4).map(|_| Value::Fixed32)?,
            _ => return Err(Malformed),
        };
        Ok((tag >> 3, value))
    }

    fn read_varint(&mut self) -> Result<u64, Malformed> {
        let mut value = 0;
        for shift in (0..u64::BITS).step_by(7) {
            let byte = *self.0.split_off_first().ok_or(Malformed)?;
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(Malformed)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..length).ok_or(Malformed)
    }
}
