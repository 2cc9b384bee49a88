//! Reads the query, the media types and the compressed body of a request.

use std::borrow::Cow;
use std::io::Read as _;

use percent_encoding::percent_decode_str;

use crate::error::{Code, Result};
use milena_net::http::Request;
use milena_net::http::header::{CONTENT_ENCODING, HeaderName};
use milena_registry::client::SchemaType;
use milena_wire::model::shown;

/// The media type of version 2 for bodies without keys and values.
pub(crate) const V2: &str = "application/vnd.kafka.v2+json";

/// How a key or value is written in JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    Binary,
    Json,
    Text,
    Schema(SchemaType),
}

/// Each format with its media type in version 2, and its name in version 3.
pub(crate) const FORMATS: [(Format, &str, &str); 6] = [
    (Format::Json, "application/vnd.kafka.json.v2+json", "JSON"),
    (
        Format::Binary,
        "application/vnd.kafka.binary.v2+json",
        "BINARY",
    ),
    (Format::Text, "application/vnd.kafka.text.v2+json", "STRING"),
    (
        Format::Schema(SchemaType::Avro),
        "application/vnd.kafka.avro.v2+json",
        "AVRO",
    ),
    (
        Format::Schema(SchemaType::Protobuf),
        "application/vnd.kafka.protobuf.v2+json",
        "PROTOBUF",
    ),
    (
        Format::Schema(SchemaType::Json),
        "application/vnd.kafka.jsonschema.v2+json",
        "JSONSCHEMA",
    ),
];
pub(crate) const MEDIA_TYPES: &str = "application/vnd.kafka.FORMAT.v2+json, where FORMAT is json, binary, text, avro, protobuf or jsonschema";

impl Format {
    pub(crate) fn of_media_type(media_type: &str) -> Option<Format> {
        let found = FORMATS
            .iter()
            .find(|(_, known, _)| known.eq_ignore_ascii_case(media_type));
        found.map(|(format, ..)| *format)
    }

    /// Also accepts the media types of version 1, and those without a format, which mean Base64.
    pub(crate) fn of_any_media_type(media_type: &str) -> Option<Format> {
        Format::of_media_type(media_type).or_else(|| match &*media_type.replace(".v1+", ".v2+") {
            V2 | "application/vnd.kafka+json" => Some(Format::Binary),
            other => Format::of_media_type(other),
        })
    }

    /// Returns its media type and its name.
    pub(crate) fn names(self) -> (&'static str, &'static str) {
        let found = FORMATS.iter().find(|(format, ..)| *format == self);
        let (_, media_type, name) = found.expect("the table has every format");
        (media_type, name)
    }
}

/// Returns the media types in a header, without their parameters.
pub(crate) fn media_types(request: &Request, header: HeaderName) -> impl Iterator<Item = &str> {
    let lines = request.headers().get_all(header).into_iter();
    let items = lines.flat_map(|line| line.to_str().unwrap_or("?").split(','));
    items
        .filter_map(|item| item.split(';').next())
        .map(str::trim)
        .filter(|item| !item.is_empty())
}

pub(crate) fn parameters(request: &Request) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes())
}

/// Returns the last value of a parameter as bytes, which need not be UTF-8.
pub(crate) fn parameter_bytes(request: &Request, name: &str) -> Option<Vec<u8>> {
    let pairs = request.uri().query()?.rsplit('&');
    let mut pairs = pairs.map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    let (_, value) = pairs.find(|(key, _)| percent_decode_str(key).eq(name.bytes()))?;
    Some(percent_decode_str(&value.replace('+', " ")).collect())
}

/// Parses a parameter that must not be negative.
pub(crate) fn count<T: std::str::FromStr>(name: &str, text: &str) -> Result<T> {
    let number = text.parse().ok().filter(|_| !text.starts_with('-'));
    number.ok_or_else(|| {
        Code::BadRequest.because(format!(
            "{name}={} is not a valid number",
            shown(text).up_to(24)
        ))
    })
}

/// Returns the size that a body declares to have after decompression, if it is compressed.
pub(crate) fn gzip_size(request: &Request, bytes_max: usize) -> Result<Option<usize>> {
    let mut encodings = media_types(request, CONTENT_ENCODING)
        .filter(|name| !name.eq_ignore_ascii_case("identity"));
    match (encodings.next(), encodings.next()) {
        (None, _) => return Ok(None),
        (Some(name), None) if name.eq_ignore_ascii_case("gzip") => {}
        _ => {
            return Err(
                Code::UnsupportedMediaType.because("the only supported Content-Encoding is gzip")
            );
        }
    }
    let body = request.body();
    let trailer = body
        .last_chunk()
        .filter(|_| body.starts_with(&[0x1f, 0x8b]));
    let trailer =
        trailer.ok_or_else(|| Code::BadRequest.because("the body is not in gzip format"))?;
    let size = u32::from_le_bytes(*trailer) as usize;
    if size > bytes_max {
        return Err(
            Code::TooLarge.because(format!("the decompressed body exceeds {bytes_max} bytes"))
        );
    }
    Ok(Some(size))
}

pub(crate) fn gunzip(body: &[u8], size: usize) -> Result<Vec<u8>> {
    let mut plain = Vec::with_capacity(size);
    let read = flate2::bufread::MultiGzDecoder::new(body)
        .take(size as u64 + 1)
        .read_to_end(&mut plain);
    match read {
        Ok(length) if length == size => Ok(plain),
        Ok(_) => {
            Err(Code::BadRequest
                .because("the gzip body must have one member, and end with its size"))
        }
        Err(error) => Err(Code::BadRequest.because(format!("the gzip body is invalid: {error}"))),
    }
}
