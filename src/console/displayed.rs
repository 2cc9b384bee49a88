//! The key and the value that the console shows and searches: JSON for the records of internal topics
//! and for those with a schema, and otherwise the stored bytes.

use bytes::Bytes;

use crate::context::Context;
use milena_client::internal_records::{Fields, InternalTopic};
use milena_toolkit::record_view::RecordView;
use milena_wire::model::{CONSUMER_OFFSETS, TRANSACTION_STATE, is_internal};
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part;

/// A key or a value.
pub(crate) struct Content {
    pub(crate) bytes: Option<Bytes>,
    /// Whether `bytes` is JSON that was decoded from the stored bytes.
    pub(crate) is_decoded: bool,
    /// The format of its schema, and the link to it.
    pub(crate) schema: Option<(&'static str, String)>,
    /// Why it is not decoded, although it seems to have a schema id.
    pub(crate) problem: Option<String>,
}

impl From<Option<Bytes>> for Content {
    fn from(bytes: Option<Bytes>) -> Content {
        Content {
            bytes,
            is_decoded: false,
            schema: None,
            problem: None,
        }
    }
}

pub(crate) struct Displayed {
    pub(crate) key: Content,
    pub(crate) value: Content,
}

impl Displayed {
    /// Returns the record as filters and exports read it.
    pub(crate) fn view<'a>(&'a self, record: &'a ConsumerRecord) -> RecordView<'a> {
        let decoded =
            |content: &'a Content| content.bytes.as_deref().filter(|_| content.is_decoded);
        RecordView::new(record, [&self.key, &self.value].map(decoded))
    }

    pub(crate) async fn of(cx: &Context, record: &ConsumerRecord) -> Displayed {
        if let Some((key, value)) = decode_internal(record) {
            let decoded = |json: Option<String>| Content {
                is_decoded: true,
                ..json.map(Bytes::from).into()
            };
            return Displayed {
                key: decoded(Some(key)),
                value: decoded(value),
            };
        }
        let content = async |part: Part| {
            let decoded = if is_internal(&record.topic) {
                None
            } else {
                cx.schemas.decode(cx, record, part).await
            };
            decoded.unwrap_or_else(|| part.select(&record.key, &record.value).clone().into())
        };
        Displayed {
            key: content(Part::Key).await,
            value: content(Part::Value).await,
        }
    }
}

/// Decodes the key and value of a record in an internal topic as JSON.
fn decode_internal(record: &ConsumerRecord) -> Option<(String, Option<String>)> {
    let topic = match &*record.topic {
        CONSUMER_OFFSETS => InternalTopic::ConsumerOffsets,
        TRANSACTION_STATE => InternalTopic::TransactionState,
        _ => return None,
    };
    let decoded = topic.decode(
        record.key.as_deref()?,
        record.value.as_deref(),
        Fields::Explained,
    );
    let decoded = decoded.ok()??;
    Some((
        decoded.key.1.to_string(),
        decoded.value.map(|(_, value)| value.to_string()),
    ))
}
