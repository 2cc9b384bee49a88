//! Formats distinguished names as Java does (`X500Principal.getName`, RFC 2253).
//!
//! The result becomes the principal name, so it must match Kafka's exactly for ACLs to apply: the
//! most specific RDN first, no spaces, special characters escaped with a backslash, and dotted OIDs
//! for attribute types without an RFC 2253 keyword.

use std::fmt::Write as _;

use super::der::{Element, InvalidDer, tag};

/// The attribute types that have a keyword.
const KEYWORDS: &[(&[u8], &str)] = &[
    (COMMON_NAME, "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (&[9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 100, 1, 25], "DC"),
    (&[9, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 100, 1, 1], "UID"),
];
const COMMON_NAME: &[u8] = &[0x55, 4, 3];

/// The string tags: UTF8String, PrintableString, TeletexString, IA5String, GeneralString,
/// UniversalString and BMPString.
const TEXTS: [u8; 7] = [0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1c, 0x1e];
/// The characters that must be escaped in a value.
const SPECIAL: &str = ",=+<>#;\"\\";

/// Formats a DER-encoded name.
///
/// # Errors
/// If the element is not a valid name.
pub fn write(name: Element<'_>) -> Result<String, InvalidDer> {
    let mut parts = Vec::new();
    let mut sets = name.elements();
    while !sets.is_empty() {
        let mut set = sets.expect(tag::SET)?.elements();
        let mut alike = Vec::new();
        while !set.is_empty() {
            alike.push(part(set.expect(tag::SEQUENCE)?)?);
        }
        parts.push(alike.join("+"));
    }
    parts.reverse();
    Ok(parts.join(","))
}

/// Returns the last common name (CN) in a name, without escaping.
pub fn common_name(name: Element<'_>) -> Option<String> {
    let mut sets = name.elements();
    let mut found = None;
    while let Ok(set) = sets.expect(tag::SET) {
        let mut set = set.elements();
        while let Ok(part) = set.expect(tag::SEQUENCE) {
            let mut part = part.elements();
            let kind = part.read().ok()?;
            let value = part.read().ok()?;
            if kind.content == COMMON_NAME {
                found = Some(String::from_utf8_lossy(value.content).into_owned());
            }
        }
    }
    found
}

fn part(part: Element<'_>) -> Result<String, InvalidDer> {
    let mut part = part.elements();
    let kind = part.expect(tag::OBJECT_IDENTIFIER)?;
    let value = part.read()?;
    let keyword = KEYWORDS.iter().find(|(id, _)| *id == kind.content);
    Ok(match keyword {
        Some((_, keyword)) if TEXTS.contains(&value.tag) => {
            let text = String::from_utf8_lossy(value.content);
            format!("{keyword}={}", escaped(&text))
        }
        Some((_, keyword)) => format!("{keyword}=#{}", hexadecimal(value.whole)),
        None => format!("{}=#{}", dotted(kind.content)?, hexadecimal(value.whole)),
    })
}

fn escaped(text: &str) -> String {
    let is_blank = |letter: char| matches!(letter, ' ' | '\r');
    let begin = text.len() - text.trim_start_matches(is_blank).len();
    let end = text.trim_end_matches(is_blank).len();
    let mut escaped = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        if letter == '\0' {
            escaped.push_str("\\00");
            continue;
        }
        if at < begin || at >= end || SPECIAL.contains(letter) {
            escaped.push('\\');
        }
        escaped.push(letter);
    }
    escaped
}

fn hexadecimal(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Formats an object identifier in dotted notation.
fn dotted(id: &[u8]) -> Result<String, InvalidDer> {
    let mut numbers = Vec::new();
    let mut number = 0_u64;
    for byte in id {
        number = number.checked_mul(128).ok_or(InvalidDer)? | u64::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            // The first two arcs are encoded as one number.
            if numbers.is_empty() {
                let first = (number / 40).min(2);
                numbers.push(first.to_string());
                number -= first * 40;
            }
            numbers.push(number.to_string());
            number = 0;
        }
    }
    Ok(numbers.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::der::Der;

    fn written(hexadecimal: &str) -> String {
        let digits = |at: usize| u8::from_str_radix(&hexadecimal[at..at + 2], 16);
        let bytes: Vec<u8> = (0..hexadecimal.len())
            .step_by(2)
            .map(|at| digits(at).expect("digits"))
            .collect();
        write(Der::new(&bytes).read().expect("a name")).expect("a name")
    }

    /// The names are those that `X500Principal.getName` of Java 17 has for the same bytes.
    #[test]
    fn names_are_those_of_java() {
        for (bytes, name) in [
            (
                "3028310a3008060355040a130179310a3008060355040b130178310e300c06035504031305616c696365",
                "CN=alice,OU=x,O=y",
            ),
            (
                "304531133011060355040a0c0a2368617368203c783e3b31173015060355040b130e6c65616420616e6420747261696c3115301306035504030c0c612c20622b633d6422655c66",
                r#"CN=a\, b\+c\=d\"e\\f,OU=lead and trail,O=\#hash \<x\>\;"#,
            ),
            (
                "3058310b30090603550406130244453111300f06035504070c084dc3bc6e6368656e310e300c060355040913055765672031310f300d0603550408130642617965726e3115301306035504030c0c5a6fc3ab204dc3bc6c6c6572",
                "CN=Zoë Müller,ST=Bayern,STREET=Weg 1,L=München,C=DE",
            ),
            (
                "304331133011060a0992268993f22c6401191603636f6d31173015060a0992268993f22c64011916076578616d706c6531133011060a0992268993f22c64010113036a6f65",
                "UID=joe,DC=example,DC=com",
            ),
            (
                "303d310a30080603550403130178310a30080603550405130135310d300b060355040c1304426f73733114301206092a864886f70d01090116056140622e63",
                "1.2.840.113549.1.9.1=#16056140622e63,2.5.4.12=#1304426f7373,2.5.4.5=#130135,CN=x",
            ),
            (
                "302a310e300c060355040a130574687265653118300a060355040313036f6e65300a060355040b130374776f",
                "CN=one+OU=two,O=three",
            ),
        ] {
            assert_eq!(written(bytes), name);
        }
    }
}
