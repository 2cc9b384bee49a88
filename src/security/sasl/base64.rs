//! Base64 (RFC 4648), in which SCRAM and tokens write bytes.

const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
/// A group of letters holds up to three bytes.
const GROUP: usize = 4;

/// These bytes as text.
pub fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len().div_ceil(GROUP - 1) * GROUP);
    for chunk in bytes.chunks(GROUP - 1) {
        let mut group = [0; GROUP];
        group[1..=chunk.len()].copy_from_slice(chunk);
        let bits = u32::from_be_bytes(group);
        for place in 0..GROUP {
            let letter = LETTERS[(bits >> (18 - 6 * place) & 63) as usize];
            text.push(if place <= chunk.len() {
                char::from(letter)
            } else {
                '='
            });
        }
    }
    text
}

/// The bytes of a text; none if it is not what [`encode`] writes.
pub(crate) fn decode(text: &[u8]) -> Option<Vec<u8>> {
    if !text.len().is_multiple_of(GROUP) {
        return None;
    }
    let letters = text.strip_suffix(b"=").unwrap_or(text);
    decode_letters(letters.strip_suffix(b"=").unwrap_or(letters))
}

/// The same in the alphabet of URLs, which JWTs have.
#[cfg(test)]
pub(super) fn encode_url(bytes: &[u8]) -> String {
    let text = encode(bytes).replace('+', "-").replace('/', "_");
    text.trim_end_matches('=').to_owned()
}

/// See [`encode_url`].
pub(super) fn decode_url(text: &[u8]) -> Option<Vec<u8>> {
    let letter = |letter: &u8| match letter {
        b'-' => b'+',
        b'_' => b'/',
        // Of the other alphabet.
        b'+' | b'/' => b'*',
        letter => *letter,
    };
    let letters: Vec<u8> = text.iter().map(letter).collect();
    decode_letters(&letters)
}

/// The same without equals signs at the end.
fn decode_letters(letters: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(letters.len() / GROUP * (GROUP - 1) + GROUP);
    for chunk in letters.chunks(GROUP) {
        let mut bits = 0;
        for place in 0..GROUP {
            bits = bits << 6 | chunk.get(place).map_or(Some(0), |letter| value(*letter))?;
        }
        let [_, group @ ..] = bits.to_be_bytes();
        let (whole, rest) = group.split_at(chunk.len().saturating_sub(1));
        if whole.is_empty() || rest.iter().any(|byte| *byte != 0) {
            return None;
        }
        bytes.extend_from_slice(whole);
    }
    Some(bytes)
}

fn value(letter: u8) -> Option<u32> {
    let value = match letter {
        b'A'..=b'Z' => letter - b'A',
        b'a'..=b'z' => letter - b'a' + 26,
        b'0'..=b'9' => letter - b'0' + 52,
        b'+' => 62,
        b'/' => 63,
        _ => return None,
    };
    Some(value.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_examples_of_the_rfc_come_out() {
        for (bytes, text) in [
            ("", ""),
            ("f", "Zg=="),
            ("fo", "Zm8="),
            ("foo", "Zm9v"),
            ("foob", "Zm9vYg=="),
        ] {
            assert_eq!(encode(bytes.as_bytes()), text);
            assert_eq!(decode(text.as_bytes()).unwrap(), bytes.as_bytes());
        }
        for wrong in ["Z", "Zg", "Zg=", "Zh==", "Z===", "Zm9*", "=Zg="] {
            assert_eq!(decode(wrong.as_bytes()), None, "{wrong}");
        }
    }

    proptest! {
        #[test]
        fn bytes_come_back(bytes: Vec<u8>) {
            prop_assert_eq!(decode(encode(&bytes).as_bytes()), Some(bytes));
        }
    }
}
