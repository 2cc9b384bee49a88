//! Searches for text, ignoring case in any script and the encoding of accents.

use unicode_normalization::{UnicodeNormalization, is_nfc};

/// A large value is folded in overlapping windows of this size, which bounds the memory.
const WINDOW_BYTES: usize = 64 << 10;
/// Unescaping and folding shorten text by at most this factor.
const SHRINK_FACTOR_MAX: usize = 12;

/// The folded text to search for. The empty text is in every value.
#[derive(Debug)]
pub struct TextSearch(String);

impl TextSearch {
    pub fn new(text: &str) -> TextSearch {
        TextSearch(fold(text))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether `bytes` contain the text as UTF-8. They may also contain other data.
    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let window = WINDOW_BYTES + self.0.len() * SHRINK_FACTOR_MAX;
        self.is_empty()
            || (0..bytes.len()).step_by(WINDOW_BYTES).any(|start| {
                let text = String::from_utf8_lossy(&bytes[start..bytes.len().min(start + window)]);
                fold(&text).contains(&self.0)
                    || (text.contains(r"\u") && fold(&unescape(&text)).contains(&self.0))
            })
    }
}

fn fold(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut folded = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\0'..='\x7f' | char::REPLACEMENT_CHARACTER => {
                folded.push(character.to_ascii_lowercase())
            }
            // Turkish pairs `İ` with `i`, but its lowercase form has a separate dot.
            'İ' => folded.push('i'),
            '\u{307}' if folded.ends_with('i') => {}
            // The uppercase form unifies letters such as `ς` and `σ`, or `ß` and `ss`.
            _ => folded.extend(
                character
                    .to_lowercase()
                    .flat_map(char::to_uppercase)
                    .flat_map(char::to_lowercase),
            ),
        }
    }
    if is_nfc(&folded) {
        folded
    } else {
        folded.nfc().collect()
    }
}

/// Decodes the `\uXXXX` escapes with which many JSON libraries write all text beyond ASCII.
fn unescape(text: &str) -> String {
    let mut parts = text.split(r"\u");
    let mut units = Vec::from_iter(parts.next().unwrap_or_default().encode_utf16());
    for part in parts {
        let (unit, rest) = part
            .split_at_checked(4)
            .and_then(|(digits, rest)| Some((u16::from_str_radix(digits, 16).ok()?, rest)))
            .unwrap_or((char::REPLACEMENT_CHARACTER as u16, part));
        units.push(unit);
        units.extend(rest.encode_utf16());
    }
    String::from_utf16_lossy(&units)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_and_encoding_are_ignored_but_accents_are_not() {
        let finds = |text: &str, value: &str| TextSearch::new(text).is_in(value.as_bytes());
        for (text, value) in [
            ("MÜLLER", "Frau Müller"),
            ("MÜLLER", "Mu\u{308}ller"),
            ("MÜLLER 🙂", r#"{"name":"M\u00fcller \ud83d\ude42"}"#),
            ("STRASSE", "Straße"),
            ("οδος", "ΟΔΟΣΤΡΩΜΑ"),
            ("москва", "МОСКВА"),
            ("İSTANBUL", "istanbul"),
            (r"\users", r"C:\users"),
        ] {
            assert!(finds(text, value), "{text} in {value}");
        }
        assert!(!finds("mu", "Mu\u{308}ller"));
        assert!(!finds("a", ""));
    }

    #[test]
    fn text_is_found_in_binary_data_and_across_windows() {
        for start in WINDOW_BYTES - 8..=WINDOW_BYTES {
            let bytes = [&vec![0xff; start], "Müller".as_bytes(), &[0xc3; 100]].concat();
            assert!(TextSearch::new("MÜLLER").is_in(&bytes), "{start}");
        }
    }
}
