//! Decodes the windowed keys of Kafka Streams, in which times follow the encoded key.

use chrono::{DateTime, SecondsFormat};

use crate::codec::Codec;

/// The members after the key and their sizes: in a topic of time windows, in their changelog, and for
/// session windows.
const LAYOUTS: [&[(&str, usize)]; 3] = [
    &[("windowStart", 8)],
    &[("windowStart", 8), ("sequence", 4)],
    &[("windowEnd", 8), ("windowStart", 8)],
];
/// The start of the year 10000, in milliseconds.
const TIME_END: i64 = 253_402_300_800_000;

pub(super) fn decode(codec: &Codec, header: Option<&[u8]>, payload: &[u8]) -> Option<String> {
    LAYOUTS.into_iter().find_map(|layout| {
        let bytes = layout.iter().map(|it| it.1).sum();
        let (key, mut suffix) = payload.split_at(payload.len().checked_sub(bytes)?);
        let mut members = String::new();
        for (name, size) in layout {
            members += &format!(r#","{name}":{}"#, member(suffix.split_off(..*size)?)?);
        }
        Some(format!(
            r#"{{"key":{}{members}}}"#,
            codec.decode(header, key).ok()?
        ))
    })
}

fn member(bytes: &[u8]) -> Option<String> {
    if let Ok(sequence) = bytes.try_into() {
        return Some(i32::from_be_bytes(sequence).to_string());
    }
    let millis =
        Some(i64::from_be_bytes(bytes.try_into().ok()?)).filter(|it| (0..TIME_END).contains(it))?;
    let time = DateTime::from_timestamp_millis(millis)?;
    Some(format!(
        "\"{}\"",
        time.to_rfc3339_opts(SecondsFormat::Millis, true)
    ))
}
