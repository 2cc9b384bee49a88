//! Converts BER to the definite-length form that [`Der`] reads.
//!
//! BouncyCastle writes PKCS #12 files with indefinite lengths and with octet strings split into chunks. Invariant:
//! the nesting depth is bounded.

use super::der::{Der, InvalidDer, encode, tag};

const DEPTH_MAX: usize = 32;
const CONSTRUCTED: u8 = 0x20;
const INDEFINITE_LENGTH: u8 = 0x80;
const END_OF_CONTENTS: &[u8] = &[0, 0];

/// Re-encodes the first element of `bytes` with definite lengths and unsplit octet strings.
pub(crate) fn to_der(mut bytes: &[u8]) -> Result<Vec<u8>, InvalidDer> {
    let (tag, content) = convert(&mut bytes, 0)?;
    Ok(encode(tag, &content))
}

/// Consumes one element and returns its tag and converted content.
fn convert(input: &mut &[u8], depth: usize) -> Result<(u8, Vec<u8>), InvalidDer> {
    if depth > DEPTH_MAX {
        return Err(InvalidDer);
    }
    let bytes = *input;
    if let [tag, INDEFINITE_LENGTH, rest @ ..] = bytes
        && tag & CONSTRUCTED != 0
        && tag & 0x1f != 0x1f
    {
        *input = rest;
        let converted = convert_children(*tag, input, depth)?;
        *input = input.strip_prefix(END_OF_CONTENTS).ok_or(InvalidDer)?;
        return Ok(converted);
    }
    let element = Der::new(bytes).read()?;
    *input = &bytes[element.whole.len()..];
    if element.tag & CONSTRUCTED == 0 {
        return Ok((element.tag, element.content.to_vec()));
    }
    let mut children = element.content;
    let converted = convert_children(element.tag, &mut children, depth)?;
    children.is_empty().then_some(converted).ok_or(InvalidDer)
}

/// Consumes elements up to the end of `input` or an end-of-contents marker.
fn convert_children(
    parent: u8,
    input: &mut &[u8],
    depth: usize,
) -> Result<(u8, Vec<u8>), InvalidDer> {
    let is_chunked = parent == tag::OCTET_STRING | CONSTRUCTED;
    let mut content = Vec::new();
    while !input.is_empty() && !input.starts_with(END_OF_CONTENTS) {
        match convert(input, depth + 1)? {
            (tag::OCTET_STRING, chunk) if is_chunked => content.extend(chunk),
            _ if is_chunked => return Err(InvalidDer),
            (tag, child) => content.extend(encode(tag, &child)),
        }
    }
    let tag = if is_chunked {
        tag::OCTET_STRING
    } else {
        parent
    };
    Ok((tag, content))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indefinite_lengths_and_chunks_become_der() {
        let ber = [0x30, 0x80, 0x24, 0x80, 4, 1, 7, 4, 2, 8, 9, 0, 0, 0, 0];
        assert_eq!(to_der(&ber).unwrap(), [0x30, 5, 4, 3, 7, 8, 9]);
        assert!((0..ber.len()).all(|end| to_der(&ber[..end]).is_err()));
    }

    #[test]
    fn deep_nesting_is_rejected() {
        let nested = [[0x30, 0x80].repeat(100_000), [0, 0].repeat(100_000)].concat();
        assert_eq!(to_der(&nested), Err(InvalidDer));
    }
}
