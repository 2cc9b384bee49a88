//! A record as filters and exports read it, with its key and value decoded.

use std::cell::OnceCell;

use crate::json_text;
use milena_client::record_json::members;
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::{Part, SchemaId};

/// A record, and the JSON of those parts that a schema or a deserializer has decoded.
pub struct RecordView<'a> {
    pub record: &'a ConsumerRecord,
    decoded: [Option<&'a [u8]>; 2],
    /// Each part is validated at most once, however many fields are read.
    documents: [OnceCell<Option<&'a [u8]>>; 2],
}

impl<'a> RecordView<'a> {
    /// `decoded` has the JSON of the key and of the value, where they were decoded.
    pub fn new(record: &'a ConsumerRecord, decoded: [Option<&'a [u8]>; 2]) -> RecordView<'a> {
        RecordView {
            record,
            decoded,
            documents: Default::default(),
        }
    }

    /// Returns the decoded form of a part, or else its stored bytes.
    pub(crate) fn bytes(&self, part: Part) -> Option<&'a [u8]> {
        let stored = part.select(&self.record.key, &self.record.value);
        self.decoded[part as usize].or(stored.as_deref())
    }

    /// Returns the JSON in which the fields of a part are looked up.
    pub(crate) fn document(&self, part: Part) -> Option<&'a [u8]> {
        *self.documents[part as usize].get_or_init(|| {
            let bytes = self.bytes(part)?;
            // JSON that violates its schema is not decoded, but still has fields.
            let json = SchemaId::split(None, bytes).map_or(bytes, |(_, rest)| rest);
            let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
            Some(json.trim_ascii()).filter(|json| json_text::is_valid(json))
        })
    }

    /// Returns a whole part as JSON, if it was decoded or is an object or an array. Stored text
    /// such as `null` or `1.0` remains text.
    pub(crate) fn json(&self, part: Part) -> Option<&'a [u8]> {
        if self.decoded[part as usize].is_some() {
            return self.document(part);
        }
        let bytes = self.bytes(part)?;
        let is_structured = matches!(bytes.trim_ascii_start().first(), Some(b'{' | b'['));
        let json =
            (is_structured && str::from_utf8(bytes).is_ok()).then(|| self.document(part))??;
        // A key with other spaces is another key, and an import decodes an object of Base64.
        let is_changed_by_import = (part == Part::Key
            && json_text::compact(json).as_bytes() != bytes)
            || members(json).map(|(name, _)| name).eq(["base64"]);
        (!is_changed_by_import).then_some(json)
    }

    /// Returns the size of the key, the value and the headers, both as stored and as decoded.
    pub(crate) fn size(&self) -> usize {
        let decoded = self.decoded.iter().flatten().map(|json| json.len());
        self.record.memory_bytes() + decoded.sum::<usize>()
    }
}

/// Returns a record at offset 0 of `t-0`, from noon on 2026-01-31.
#[cfg(test)]
pub(crate) fn record(key: Option<&str>, value: Option<&str>) -> ConsumerRecord {
    use milena_wire::model::{Offset, Timestamp, TopicPartition};
    use milena_wire::record::{BatchBuilder, ConsumerRecords};

    let mut batch = BatchBuilder::new();
    let [key, value] = [key, value].map(|text| text.map(str::as_bytes));
    batch.append(Timestamp(1_769_860_800_000), key, value, &[]);
    let bytes = batch.build().unwrap();
    let mut records = ConsumerRecords::new(
        &TopicPartition::new("t", 0),
        bytes,
        Offset(0)..Offset(1),
        1 << 20,
    );
    records.next().unwrap().unwrap()
}
