//! Detects the text encoding of a configuration file. Called by `parser`, `providers` and `cli`.
//!
//! Invariant: binary data, or text in an undetectable encoding, is an error and is never read as an
//! empty configuration.

use std::borrow::Cow;

const UTF_8_MARK: &[u8] = &[0xef, 0xbb, 0xbf];
/// Converts two bytes to a UTF-16 code unit.
type Unit = fn([u8; 2]) -> u16;
const UTF_16_MARKS: [([u8; 2], Unit); 2] = [
    ([0xff, 0xfe], u16::from_le_bytes),
    ([0xfe, 0xff], u16::from_be_bytes),
];

/// Decodes a file as UTF-16 if it has that byte-order mark, otherwise as UTF-8 with an optional
/// mark, and failing that as ISO 8859-1, which Java assumes. An error is the line number and the
/// problem.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, (usize, &'static str)> {
    let text = match UTF_16_MARKS
        .iter()
        .find(|(mark, _)| bytes.starts_with(mark))
    {
        Some((mark, unit)) => Cow::Owned(utf_16(&bytes[mark.len()..], *unit)?),
        None => utf_8_or_latin_1(bytes.strip_prefix(UTF_8_MARK).unwrap_or(bytes)),
    };
    match text.split('\0').next() {
        Some(before) if before.len() < text.len() => Err((
            before.split('\n').count(),
            "the line contains a zero byte, so the file is binary or UTF-16 without a byte-order mark; save it as UTF-8",
        )),
        _ => Ok(text),
    }
}

fn utf_16(bytes: &[u8], unit: Unit) -> Result<String, (usize, &'static str)> {
    let (pairs, rest) = bytes.as_chunks();
    let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
    match text {
        Ok(text) if rest.is_empty() => Ok(text),
        _ => Err((
            1,
            "the file has a UTF-16 byte-order mark but is not valid UTF-16; save it as UTF-8",
        )),
    }
}

fn utf_8_or_latin_1(bytes: &[u8]) -> Cow<'_, str> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Cow::Borrowed(text),
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf_16_of(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}")
            .encode_utf16()
            .flat_map(bytes)
            .collect()
    }

    #[test]
    fn byte_order_mark_selects_the_encoding_and_is_removed() {
        let text = "log.dirs=/d\u{e9}\u{1f600}\r\n";
        for bytes in [
            text.as_bytes().to_vec(),
            [UTF_8_MARK, text.as_bytes()].concat(),
            utf_16_of(text, u16::to_le_bytes),
            utf_16_of(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode(&bytes).unwrap(), text);
        }
        assert_eq!(decode(b"caf\xe9").unwrap(), "caf\u{e9}");
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn non_text_is_rejected_with_its_line() {
        let unmarked = utf_16_of("a=1\nb=2", u16::to_le_bytes).split_off(2);
        assert_eq!(decode(&unmarked).unwrap_err().0, 1);
        assert_eq!(decode(b"a=1\nb=\0").unwrap_err().0, 2);
        let torn = utf_16_of("a=1", u16::to_be_bytes);
        let actual = decode(&torn[..torn.len() - 1]).unwrap_err().1;
        assert!(actual.ends_with("save it as UTF-8"), "{actual}");
        // UTF-32 begins with the mark of UTF-16.
        assert!(decode(b"\xff\xfe\0\0a\0\0\0").is_err());
    }
}
