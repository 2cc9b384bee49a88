//! The filter of the record browser: text, conditions on JSON fields and headers, and the
//! transaction status. A record must match all that are given.

mod condition;
mod instant;
mod json_path;

use std::cell::Cell;

use self::condition::Condition;
use self::json_path::JsonPath;
use crate::context::Context;
use crate::displayed::Displayed;
use crate::error::{PageError, Result};
use crate::range_reader::Status;
use crate::text_search::TextSearch;
use milena_client::IsolationLevel;
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::SchemaId;

const PARAMETER_BYTES_MAX: usize = 256;

/// The search in the contents of records, which `milena consume` shares.
pub struct ContentFilter {
    text: TextSearch,
    /// The part in which `text` is searched, or empty for all.
    part: String,
    field: Option<(JsonPath, Condition)>,
}

pub(crate) struct Filter {
    content: ContentFilter,
    header: Option<(String, Condition)>,
    is_committed_only: bool,
    /// The number of records that it has searched although their decoding failed.
    pub(crate) undecoded: Cell<usize>,
}

/// Whether the request has a filter.
pub(crate) fn is_set(cx: &Context) -> bool {
    ["q", "field", "header", "committed"]
        .iter()
        .any(|name| cx.params.has(name))
}

/// Returns the isolation level at whose end offsets the request stops.
pub(crate) fn isolation(cx: &Context) -> IsolationLevel {
    if cx.params.has("committed") {
        IsolationLevel::ReadCommitted
    } else {
        IsolationLevel::ReadUncommitted
    }
}

impl ContentFilter {
    /// Searches `text` in a part, and applies the condition `field` to the value. Each may be empty.
    ///
    /// # Errors
    /// Returns a message if the condition is invalid.
    pub fn new(text: &str, part: &str, field: &str) -> std::result::Result<ContentFilter, String> {
        let parse = || {
            Condition::parse(field)?
                .map(|(path, condition)| Ok((JsonPath::parse(path)?, condition)))
                .transpose()
        };
        Ok(ContentFilter {
            text: TextSearch::new(text),
            part: part.to_owned(),
            field: parse().map_err(|error: PageError| error.to_string())?,
        })
    }

    /// Tests the headers of a record, and its key and value in their `decoded` form.
    pub fn matches(&self, record: &ConsumerRecord, decoded: [Option<&[u8]>; 2]) -> bool {
        let [key, value] = decoded.map(Option::unwrap_or_default);
        let contains = |part: &str, bytes: &[u8]| {
            (self.part.is_empty() || self.part == part) && self.text.is_in(bytes)
        };
        let has_text = self.text.is_empty()
            || contains("key", key)
            || contains("value", value)
            || record.headers.iter().any(|(name, value)| {
                contains("headers", name.as_bytes())
                    || contains("headers", value.as_deref().unwrap_or_default())
            });
        has_text
            && self.field.as_ref().is_none_or(|(path, condition)| {
                // JSON that violates its schema is not decoded, but still has fields.
                let value = SchemaId::split(None, value).map_or(value, |(_, rest)| rest);
                path.any(value, &|json| condition.holds_for_json(json))
            })
    }
}

impl Filter {
    pub(crate) fn of(cx: &Context) -> Result<Filter> {
        let [text, field, header] = ["q", "field", "header"].map(|name| cx.params.get(name));
        if [text, field, header]
            .iter()
            .any(|it| it.len() > PARAMETER_BYTES_MAX)
        {
            let message =
                format!("A search text or condition is longer than {PARAMETER_BYTES_MAX} bytes.");
            return Err(PageError::invalid(message));
        }
        Ok(Filter {
            content: ContentFilter::new(text, cx.params.get("in"), field)
                .map_err(PageError::Invalid)?,
            header: Condition::parse(header)?.map(|(name, it)| (condition::unquote(name), it)),
            is_committed_only: isolation(cx) == IsolationLevel::ReadCommitted,
            undecoded: Cell::new(0),
        })
    }

    pub(crate) async fn matches(
        &self,
        cx: &Context,
        record: &ConsumerRecord,
        status: Status,
    ) -> Result<bool> {
        if (self.is_committed_only && status != Status::Committed) || !self.matches_header(record) {
            return Ok(false);
        }
        if self.content.text.is_empty() && self.content.field.is_none() {
            return Ok(true);
        }
        let Displayed { key, value } = Displayed::of(cx, record).await;
        cx.schemas.check_available()?;
        self.undecoded
            .update(|count| count + usize::from(key.problem.is_some() || value.problem.is_some()));
        Ok(self
            .content
            .matches(record, [key.bytes.as_deref(), value.bytes.as_deref()]))
    }

    fn matches_header(&self, record: &ConsumerRecord) -> bool {
        self.header.as_ref().is_none_or(|(wanted, condition)| {
            record.headers.iter().any(|(name, value)| {
                name.eq_ignore_ascii_case(wanted)
                    && condition.holds_for_text(value.as_deref().unwrap_or(b"null"))
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(filter: &str, json: &str) -> Result<bool> {
        let (path, condition) = Condition::parse(filter)?.unwrap();
        Ok(JsonPath::parse(path)?.any(json.as_bytes(), &|json| condition.holds_for_json(json)))
    }

    #[test]
    fn conditions_select_json_fields_and_compare_numbers_exactly() {
        let json = r#" {"id": 9007199254740993, "total":12.50, "debt":-0.5, "zip":"01067", "a.b=":null, "none":[],
            "customer":{"name":"M\u00fcller"}, "day":"2026-03-01", "at":"2026-01-02T09:30:00.000Z", "opens":"09:30:00.000", "tags":["new","gift"],
            "items":[{"sku":"a","n":1},{"sku":"b","n":1e999}]}"#;
        for filter in [
            "id=9007199254740993",
            "id > 9007199254740992",
            "total == 12.5",
            "total=1.25e1",
            "total<100",
            "debt<0",
            "debt>-1",
            "zip=01067",
            "zip>999",
            r#"["a.b="]=null"#,
            "$.customer.name='Müller'",
            ".customer.name~MÜL",
            "customer",
            "none",
            "day>=2026-03",
            "at>=2026-01-02T09:30:00Z",
            "at=2026-01-02T10:30+01:00",
            "at<2026-01-02T05:00:00-05:00",
            "at>2026-01-02 09:29",
            "day=2026-03-01T00:00:00Z",
            "opens<=09:30",
            "tags=gift",
            "tags!=old",
            "items.sku=b",
            "items[1].n>1e998",
            r#"items[*].sku = "a""#,
        ] {
            assert!(matches(filter, json).unwrap(), "{filter}");
        }
        for filter in [
            "id=9007199254740992",
            "total!=12.5",
            "total<9",
            "zip=1067",
            "name",
            "customer.name=müller",
            "customer>1",
            "customer.name>1",
            "missing!=1",
            "tags!=gift",
            "items[0].sku=b",
            "items[2]",
            "id.x",
        ] {
            assert!(!matches(filter, json).unwrap(), "{filter}");
        }
    }

    #[test]
    fn invalid_conditions_are_errors_and_invalid_values_do_not_match() {
        for filter in [
            "=1",
            "a..b",
            "a[",
            "a[x]",
            "a!b",
            "a=>1",
            "a=~b",
            "a>",
            "a=1 && b=2",
            "a:1",
            &"a.".repeat(20),
        ] {
            assert!(matches(filter, "{}").is_err(), "{filter}");
        }
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for json in ["", "a", r#"{"a":1"#, &deep] {
            assert!(!matches("a=1", json).unwrap());
        }
    }
}
