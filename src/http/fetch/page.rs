//! Writes fetched records as a JSON array.
//!
//! Invariant: a record that the format cannot show ends the page, or is an error if it is the first.

use tokio::sync::OwnedSemaphorePermit;

use super::Fetch;
use crate::error::{ApiError, Code, JSON, Result};
use crate::json::{write_base64, write_number, write_string};
use crate::memory::{Memory, Pool};
use crate::request::Format;
use milena_client::partition_reader::Read;
use milena_client::registry_transports::BrokerTransport;
use milena_net::http::Response;
use milena_registry::client::Decoder;
use milena_toolkit::json_text;
use milena_wire::model::Offset;
use milena_wire::record::ConsumerRecord;
use milena_wire::record::schema_id::Part;

const END: &[u8] = b"]\n";

pub(super) struct Page {
    /// Each record is followed by a comma.
    body: Vec<u8>,
    format: Option<Format>,
    held: OwnedSemaphorePermit,
    /// The offset after its records, markers and aborted records.
    pub next: Offset,
    /// The last stable offset.
    end: Offset,
}

impl Page {
    pub(super) async fn render(
        fetch: &Fetch<'_>,
        Read { mut records, end }: Read,
        held: OwnedSemaphorePermit,
    ) -> Result<Page> {
        // A new decoder checks again that the caller may read each schema.
        let mut decoder =
            Decoder::new(fetch.session.registry(), fetch.api.schemas.decoders.clone());
        decoder.is_strict = true;
        let record_bytes_max = fetch.api.parts.memory.reads.bytes_max / 4;
        let mut page = Page {
            body: vec![b'['],
            format: fetch.query.format,
            held,
            next: records.position(),
            end,
        };
        while let Some(record) = records.next() {
            let length = page.body.len();
            let result = match &record {
                Ok(record) if record.memory_bytes() > record_bytes_max => {
                    let message = format!(
                        "it is larger than the {record_bytes_max} bytes that milena.http.api.memory.bytes allows"
                    );
                    Err(Code::NotAcceptable.because(message))
                }
                Ok(record) => page.write(record, &decoder).await,
                Err(fault) => Err(Code::Unreadable.because(format!(
                    "its batch, which ends before offset {}, cannot be read: {fault}",
                    records.position()
                ))),
            };
            let offset = record.map_or(page.next, |record| record.offset);
            if length == 1 {
                result.map_err(|error| {
                    error
                        .at(&format!("the record at offset {offset}"))
                        .with("offset", offset.0)
                })?;
            } else if result.is_err() || page.body.len() > fetch.query.bytes_max {
                page.body.truncate(length);
                page.next = offset;
                return Ok(page);
            }
            page.next = offset + 1;
        }
        page.next = records.position();
        Ok(page)
    }

    /// Takes the memory for the response without waiting, or returns its size.
    pub(super) fn reserve(&mut self, pool: &Pool) -> std::result::Result<(), usize> {
        let bytes = (self.body.len() + END.len()).min(pool.bytes_max);
        pool.resize(&mut self.held, bytes).map_err(|_| bytes)
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.next >= self.end
    }

    pub(super) fn has_records(&self) -> bool {
        self.body.len() > 1
    }

    pub(super) fn into_response(mut self, memory: &Memory) -> Result<Response> {
        self.body.pop_if(|last| *last == b',');
        self.body.extend(END);
        let content_type = self.format.map_or(JSON, |format| format.names().0);
        let mut response = memory.respond(content_type, self.body, Some(self.held))?;
        response
            .headers_mut()
            .insert("milena-next-offset", self.next.0.into());
        response
            .headers_mut()
            .insert("milena-end-offset", self.end.0.into());
        Ok(response)
    }

    async fn write(
        &mut self,
        record: &ConsumerRecord,
        decoder: &Decoder<BrokerTransport>,
    ) -> Result<()> {
        let out = &mut self.body;
        out.extend(b"{\"topic\":");
        write_string(out, &record.topic);
        for part in Part::BOTH {
            out.extend(part.select(&b",\"key\":"[..], b",\"value\":"));
            let bytes = part.select(&record.key, &record.value).as_deref();
            let written = match (bytes, self.format) {
                (Some(bytes), Some(Format::Schema(_))) => match decoder.decode(record, part).await?
                {
                    Some(decoded) => decoded.json.map(|json| out.extend(json.as_bytes())),
                    // Many topics have a schema only for their values.
                    None if part == Part::Key => write_plain(out, Some(bytes), None),
                    None => Err("it has no schema id".to_owned()),
                },
                (bytes, format) => write_plain(out, bytes, format),
            };
            written.map_err(|reason| unacceptable(part, &reason))?;
        }
        write_number(out, ",\"partition\":", record.partition);
        write_number(out, ",\"offset\":", record.offset.0);
        write_number(out, ",\"timestamp\":", record.timestamp.0);
        for (index, (name, value)) in record.headers.iter().enumerate() {
            out.extend(if index == 0 {
                &b",\"headers\":[{\"key\":"[..]
            } else {
                b",{\"key\":"
            });
            write_string(out, name);
            out.extend(b",\"value\":");
            let written = write_plain(out, value.as_deref(), self.format.and(Some(Format::Binary)));
            debug_assert!(written.is_ok());
            out.push(b'}');
        }
        out.extend(if record.headers.is_empty() {
            &b"},"[..]
        } else {
            b"]},"
        });
        Ok(())
    }
}

fn unacceptable(part: Part, reason: &str) -> ApiError {
    let part = part.name();
    Code::NotAcceptable.because(format!("its {part} does not have the format that Accept names: {reason}; application/json shows every record"))
}

/// JSON needs six bytes for each of these.
fn is_binary(byte: &u8) -> bool {
    *byte < b' ' && !byte.is_ascii_whitespace()
}

/// Milena's own format is a string for text, and otherwise `{"base64": "…"}`, as in its exports.
fn write_plain(
    out: &mut Vec<u8>,
    bytes: Option<&[u8]>,
    format: Option<Format>,
) -> std::result::Result<(), String> {
    let Some(bytes) = bytes else {
        out.extend(b"null");
        return Ok(());
    };
    let text = || str::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned());
    match format {
        Some(Format::Binary) => write_base64(out, bytes),
        Some(Format::Text) => write_string(out, text()?),
        Some(Format::Json) => {
            json_text::validate(text()?.as_bytes()).map_err(|error| error.to_string())?;
            out.extend(bytes);
        }
        None | Some(Format::Schema(_)) => match str::from_utf8(bytes) {
            Ok(text) if !bytes.iter().any(is_binary) => write_string(out, text),
            _ => {
                out.extend(b"{\"base64\":");
                write_base64(out, bytes);
                out.push(b'}');
            }
        },
    }
    Ok(())
}
