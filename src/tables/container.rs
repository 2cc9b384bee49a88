//! Avro's object container files, in which Iceberg stores manifests and their lists.

use std::collections::BTreeMap;
use std::io::{Read, Write as _};

use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::{Result, TableError, unreadable};
use milena_registry::avro::AvroSchema;
use milena_registry::format::{Budget, Format as _, Validation};

const MAGIC: &[u8] = b"Obj\x01";
/// No reader searches for the marker between blocks, so it need not be random.
const MARKER: &[u8; 16] = b"milena-avro-sync";
const BLOCK_BYTES: usize = 64 << 10;
const BLOCK_BYTES_MAX: usize = 16 << 20;

type Cause = Box<dyn std::error::Error>;

fn parse(schema: &str) -> std::result::Result<AvroSchema, Cause> {
    Ok(AvroSchema::parse(
        schema,
        &[],
        Validation::Stored,
        &Budget::default(),
    )?)
}

fn put_length(length: usize, out: &mut Vec<u8>) {
    let mut bits = length << 1;
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_length(bytes.len(), out);
    out.extend_from_slice(bytes);
}

pub(crate) fn write(
    schema: &str,
    properties: &[(&str, &str)],
    values: &[impl Serialize],
) -> Result<Vec<u8>> {
    let values = values.iter().map(serde_json::to_string);
    encode(schema, properties, &mut { values })
        .map_err(|cause| TableError::Invalid(format!("a manifest cannot be written: {cause}")))
}

fn encode(
    schema: &str,
    properties: &[(&str, &str)],
    values: &mut dyn Iterator<Item = serde_json::Result<String>>,
) -> std::result::Result<Vec<u8>, Cause> {
    let mut out = MAGIC.to_vec();
    put_length(properties.len() + 2, &mut out);
    for (key, value) in [("avro.schema", schema), ("avro.codec", "deflate")]
        .iter()
        .chain(properties)
    {
        put_bytes(key.as_bytes(), &mut out);
        put_bytes(value.as_bytes(), &mut out);
    }
    put_length(0, &mut out);
    out.extend(MARKER);
    let schema = parse(schema)?;
    loop {
        let mut block = Vec::new();
        let mut count = 0;
        while block.len() < BLOCK_BYTES
            && let Some(value) = values.next()
        {
            schema.write_value(&value?, &mut block)?;
            count += 1;
        }
        if count == 0 {
            return Ok(out);
        }
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&block)?;
        put_length(count, &mut out);
        put_bytes(&encoder.finish()?, &mut out);
        out.extend(MARKER);
    }
}

/// Visits the values in the file at `url`.
pub(crate) fn read<T: DeserializeOwned>(
    url: &str,
    bytes: &[u8],
    mut visit: impl FnMut(T),
) -> Result<()> {
    decode(bytes, &mut |json| {
        serde_json::from_str(json).map(&mut visit)
    })
    .map_err(|cause| unreadable(url, cause))
}

const TRUNCATED: &str = "it is truncated, or is no Avro file";

fn take_number(input: &mut &[u8]) -> Option<i64> {
    let mut bits = 0u64;
    for shift in (0..64).step_by(7) {
        let byte = input.split_off_first()?;
        bits |= u64::from(byte & 0x7f) << shift;
        if *byte < 0x80 {
            return Some((bits >> 1).cast_signed() ^ -(bits & 1).cast_signed());
        }
    }
    None
}

fn take_bytes<'a>(input: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(take_number(input)?).ok()?;
    input.split_off(..length)
}

fn take_properties<'a>(input: &mut &'a [u8]) -> Option<BTreeMap<&'a [u8], &'a [u8]>> {
    *input = input.strip_prefix(MAGIC)?;
    let mut properties = BTreeMap::new();
    loop {
        let count = take_number(input)?;
        if count == 0 {
            return Some(properties);
        }
        if count < 0 {
            take_number(input)?;
        }
        for _ in 0..count.unsigned_abs() {
            properties.insert(take_bytes(input)?, take_bytes(input)?);
        }
    }
}

fn decode(
    mut input: &[u8],
    visit: &mut dyn FnMut(&str) -> serde_json::Result<()>,
) -> std::result::Result<(), Cause> {
    let properties = take_properties(&mut input).ok_or(TRUNCATED)?;
    let property = |key: &str| properties.get(key.as_bytes()).copied();
    let schema = parse(str::from_utf8(property("avro.schema").ok_or(TRUNCATED)?)?)?;
    let marker = input.split_off(..MARKER.len()).ok_or(TRUNCATED)?;
    while !input.is_empty() {
        let (count, block) = take_number(&mut input)
            .zip(take_bytes(&mut input))
            .ok_or(TRUNCATED)?;
        input = input.strip_prefix(marker).ok_or(TRUNCATED)?;
        let block = decompress(property("avro.codec").unwrap_or(b"null"), block)?;
        let mut rest = &*block;
        for _ in 0..count {
            visit(&schema.read_value(&mut rest)?)?;
        }
    }
    Ok(())
}

fn decompress(codec: &[u8], block: &[u8]) -> std::result::Result<Vec<u8>, Cause> {
    const TOO_LARGE: &str = "a block has more than 16 MiB";
    let reader: Box<dyn Read> = match codec {
        b"null" => Box::new(block),
        b"deflate" => Box::new(DeflateDecoder::new(block)),
        b"zstandard" => Box::new(zstd::Decoder::new(block)?),
        b"snappy" => {
            let (compressed, _checksum) = block.split_last_chunk::<4>().ok_or(TRUNCATED)?;
            if snap::raw::decompress_len(compressed)? > BLOCK_BYTES_MAX {
                return Err(TOO_LARGE.into());
            }
            return Ok(snap::raw::Decoder::new().decompress_vec(compressed)?);
        }
        _ => return Err(format!("its codec {} is not supported", codec.escape_ascii()).into()),
    };
    let mut bytes = Vec::new();
    reader
        .take(BLOCK_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)?;
    if bytes.len() > BLOCK_BYTES_MAX {
        Err(TOO_LARGE.into())
    } else {
        Ok(bytes)
    }
}
