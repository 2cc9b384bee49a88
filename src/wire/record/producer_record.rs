//! A record as a program sends it: value, key, headers and timestamp, lent or given away.
//!
//! Made by programs, taken by producers and by `PartitionHandle::send`. Invariant: a null
//! key or value is never mistaken for an empty one.

use bytes::Bytes;

use super::ConsumerRecord;
use crate::model::Timestamp;

/// The bytes of a key, a value or a header, or Kafka's null.
///
/// Made from whatever has bytes: `&str`, `&[u8]`, `String`, `Vec<u8>`, [`Bytes`] and references to
/// them, none of which is copied before it is written into a batch. An [`Option`] of them may be null.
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
pub struct Payload<'a>(Held<'a>);

#[derive(Debug, Clone, Default)]
enum Held<'a> {
    #[default]
    Null,
    Lent(&'a [u8]),
    Owned(Vec<u8>),
    Shared(Bytes),
}

impl Payload<'_> {
    /// The bytes; `None` is null.
    pub fn as_bytes(&self) -> Option<&[u8]> {
        match &self.0 {
            Held::Null => None,
            Held::Lent(bytes) => Some(bytes),
            Held::Owned(bytes) => Some(bytes),
            Held::Shared(bytes) => Some(bytes),
        }
    }
}

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Payload<'a> {
    fn from(bytes: &'a T) -> Payload<'a> {
        Payload(Held::Lent(bytes.as_ref()))
    }
}

impl From<String> for Payload<'_> {
    fn from(text: String) -> Self {
        Payload(Held::Owned(text.into_bytes()))
    }
}

impl From<Vec<u8>> for Payload<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Payload(Held::Owned(bytes))
    }
}

impl From<Bytes> for Payload<'_> {
    fn from(bytes: Bytes) -> Self {
        Payload(Held::Shared(bytes))
    }
}

impl<'a, T: Into<Payload<'a>>> From<Option<T>> for Payload<'a> {
    fn from(bytes: Option<T>) -> Payload<'a> {
        bytes.map_or_else(Payload::default, Into::into)
    }
}

/// A record to be sent to a partition with `PartitionHandle::send`.
/// Without a timestamp it gets that of now; a text or bytes alone become a record with this value.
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

    /// A record with this key and a null value, with which compaction forgets the key.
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

    /// Adds a header behind those it has; a key may come more than once.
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

/// The same record once more: key, value, headers and timestamp.
impl<'a> From<&'a ConsumerRecord> for ProducerRecord<'a> {
    fn from(record: &'a ConsumerRecord) -> ProducerRecord<'a> {
        let headers = record.headers.iter();
        let headers = headers.map(|(key, value)| (key.as_str(), value.as_ref().into()));
        ProducerRecord {
            key: record.key.as_ref().into(),
            value: record.value.as_ref().into(),
            headers: headers.collect(),
            timestamp: Some(record.timestamp),
        }
    }
}
