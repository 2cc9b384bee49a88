//! Decodes the keys and values that have a schema id, before they are printed.
//!
//! Invariant: output that is not a terminal has the stored bytes, unless the user asks for decoding.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::registry::{Connection, Registry};
use crate::session::Failure;
use crate::warn;
use milena_registry::client::{CodecCache, Decoded, Decoder, Error};
use milena_toolkit::record_view::RecordView;
use milena_wire::model::is_internal;
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part;

/// The memory for parsed schemas.
const CACHE_BYTES_MAX: usize = 128 << 20;
const WARNINGS_MAX: usize = 20;
/// How long a command that must decode waits for an unavailable registry.
const OUTAGE_MAX: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_secs(1);

/// A record with the JSON of its key and of its value, where those were decoded.
pub(crate) struct Readable<'a> {
    pub(super) record: &'a ConsumerRecord,
    pub(super) json: [Option<String>; 2],
    /// What the deserializers have read, for filters and exports.
    pub(super) numbers: [Option<String>; 2],
}

impl Readable<'_> {
    pub(super) fn bytes(&self, part: Part) -> Option<&[u8]> {
        let stored = part.select(&self.record.key, &self.record.value);
        self.json[part as usize]
            .as_deref()
            .map(str::as_bytes)
            .or(stored.as_deref())
    }

    pub(crate) fn view(&self) -> RecordView<'_> {
        let decoded = Part::BOTH.map(|part| {
            let json = self.json[part as usize].as_ref();
            json.or(self.numbers[part as usize].as_ref())
                .map(String::as_bytes)
        });
        RecordView::new(self.record, decoded)
    }
}

/// Whether a command continues with bytes if it cannot get schemas.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Need {
    Optional,
    /// A search works without a registry, but must not miss records during an outage.
    UnlessAbsent,
    Required,
}

pub(super) struct Decoding {
    decoder: Decoder<Connection>,
    need: Need,
    has_failed: Cell<bool>,
    warnings: Cell<usize>,
    /// When unknown ids are looked up again.
    retry_at: Cell<Instant>,
}

impl Decoding {
    pub(super) fn new(registry: Registry, need: Need) -> Decoding {
        Decoding {
            decoder: Decoder::new(registry, Rc::new(CodecCache::new(CACHE_BYTES_MAX))),
            need,
            has_failed: Cell::new(false),
            warnings: Cell::new(0),
            retry_at: Cell::new(Instant::now()),
        }
    }

    pub(super) async fn json(
        &self,
        record: &ConsumerRecord,
        part: Part,
    ) -> Result<Option<String>, Failure> {
        let began = Instant::now();
        if began >= self.retry_at.get() {
            self.decoder.forget_failures();
            self.retry_at.set(began + RETRY_BACKOFF);
        }
        while !self.has_failed.get() && !is_internal(&record.topic) {
            match self.decoder.decode(record, part).await {
                Ok(None) => break,
                Ok(Some(Decoded { json, .. })) => {
                    return Ok(json
                        .inspect_err(|reason| self.warn(record, part, reason))
                        .ok());
                }
                Err(Error::Absent(_)) if self.need != Need::Required => self.has_failed.set(true),
                Err(Error::Unavailable(_))
                    if self.need != Need::Optional && began.elapsed() < OUTAGE_MAX =>
                {
                    sleep(RETRY_BACKOFF).await
                }
                Err(error) if self.need != Need::Optional => return Err(error.to_string().into()),
                Err(error) => {
                    warn(&format!("records are no longer decoded: {error}"));
                    self.has_failed.set(true);
                }
            }
        }
        Ok(None)
    }

    fn warn(&self, record: &ConsumerRecord, part: Part, reason: &str) {
        let ConsumerRecord {
            topic,
            partition,
            offset,
            ..
        } = record;
        match self.warnings.replace(self.warnings.get() + 1) {
            ..WARNINGS_MAX => warn(&format!(
                "{topic}-{partition}, offset {offset}: the {} is not decoded: {reason}",
                part.name()
            )),
            WARNINGS_MAX => warn("further records that cannot be decoded are not reported"),
            _ => {}
        }
    }
}
