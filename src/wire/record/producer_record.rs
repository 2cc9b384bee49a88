//! The records that an application sends, with borrowed or owned contents.
//!
//! Accepted by the producer and by `PartitionHandle::send`. A null key or value is distinct from an
//! empty one.

use bytes::Bytes;

use super::ConsumerRecord;
use crate::model::Timestamp;

/// The bytes of a key, a value or a header, or Kafka's null.
///
/// Converts from `&str`, `&[u8]`, `String`, `Vec<u8>`, [`Bytes`] and references to them, without a
/// copy until the record is written into a batch. `None` converts to null.
///
/// ```
/// # use milena_wire as milena;
/// use milena::record::Payload;
///
/// assert_eq!(Payload::from("dear Milena").as_bytes(), Some(&b"dear Milena"[..]));
/// assert_eq!(Payload::from("").as_bytes(), Some(&b""[..]));
/// assert_eq!(Payload::from(None::<&str>).as_bytes(), None);
/// ```
#[derive(Debug, Clone, Default)]
pub struct Payload<'a>(Repr<'a>);

#[derive(Debug, Clone, Default)]
enum Repr<'a> {
    #[default]
    Null,
    Borrowed(&'a [u8]),
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl Payload<'_> {
    /// Returns the bytes, or `None` for null.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match &self.0 {
            Repr::Null => None,
            Repr::Borrowed(bytes) => Some(bytes),
            Repr::Owned(bytes) => Some(bytes),
            Repr::Shared(bytes) => Some(bytes),
        }
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Payload<'a> {
    fn from(bytes: &'a T) -> Payload<'a> {
        Payload(Repr::Borrowed(bytes.as_ref()))
    }
}

impl From<String> for Payload<'_> {
    fn from(text: String) -> Self {
        Payload(Repr::Owned(text.into_bytes()))
    }
}

impl From<Vec<u8>> for Payload<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Payload(Repr::Owned(bytes))
    }
}

impl From<Bytes> for Payload<'_> {
    fn from(bytes: Bytes) -> Self {
        Payload(Repr::Shared(bytes))
    }
}

impl<'a, T: Into<Payload<'a>>> From<Option<T>> for Payload<'a> {
    fn from(bytes: Option<T>) -> Payload<'a> {
        bytes.map_or_else(Payload::default, Into::into)
    }
}

/// A record to send with a producer or `PartitionHandle::send`. The timestamp defaults to the
/// current time. A string or bytes convert into a record with that value.
///
/// ```
/// # use milena_wire as milena;
/// use milena::model::Timestamp;
/// use milena::record::ProducerRecord;
///
/// let letter = ProducerRecord::new("dear Milena")
///     .key("prague")
///     .header("from", "franz")
///     .timestamp(Timestamp(1_586_995_200_000));
/// let burn_it = ProducerRecord::tombstone("prague");
/// # let _ = (letter, burn_it);
/// ```
#[derive(Debug, Clone)]
pub struct ProducerRecord<'a> {
    #[doc(hidden)]
    pub key: Payload<'a>,
    #[doc(hidden)]
    pub value: Payload<'a>,
    #[doc(hidden)]
    pub headers: Vec<(&'a str, Payload<'a>)>,
    #[doc(hidden)]
    pub timestamp: Option<Timestamp>,
}

impl<'a> ProducerRecord<'a> {
    /// A record with this value and a null key.
    pub fn new(value: impl Into<Payload<'a>>) -> ProducerRecord<'a> {
        ProducerRecord {
            key: Payload::default(),
            value: value.into(),
            headers: Vec::new(),
            timestamp: None,
        }
    }

    /// A record with this key and a null value, which makes compaction delete the key.
    pub fn tombstone(key: impl Into<Payload<'a>>) -> ProducerRecord<'a> {
        ProducerRecord::new(None::<&str>).key(key)
    }

    /// Sets the key.
    pub fn key(self, key: impl Into<Payload<'a>>) -> ProducerRecord<'a> {
        ProducerRecord {
            key: key.into(),
            ..self
        }
    }

    /// Appends a header. Keys may repeat.
    pub fn header(mut self, key: &'a str, value: impl Into<Payload<'a>>) -> ProducerRecord<'a> {
        self.headers.push((key, value.into()));
        self
    }

    /// Sets the timestamp, in milliseconds since the Unix epoch.
    pub fn timestamp(self, timestamp: Timestamp) -> ProducerRecord<'a> {
        ProducerRecord {
            timestamp: Some(timestamp),
            ..self
        }
    }
}

impl<'a, T: Into<Payload<'a>>> From<T> for ProducerRecord<'a> {
    fn from(value: T) -> ProducerRecord<'a> {
        ProducerRecord::new(value)
    }
}

/// Borrows the key, value, headers and timestamp of a consumed record, to produce it again.
impl<'a> From<&'a ConsumerRecord> for ProducerRecord<'a> {
    fn from(record: &'a ConsumerRecord) -> ProducerRecord<'a> {
        let headers = record
            .headers
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_ref().into()))
            .collect();
        ProducerRecord {
            key: record.key.as_ref().into(),
            value: record.value.as_ref().into(),
            headers,
            timestamp: Some(record.timestamp),
        }
    }
}
