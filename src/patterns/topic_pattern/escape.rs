//! Parses single-character escape sequences, which are the same inside and outside a class.

use super::PatternError;

/// The largest code point.
const CODE_POINT_MAX: u32 = 0x10_ffff;

/// Parses the escape sequence after a backslash. Returns its code point and the remaining text.
pub(super) fn escaped(text: &str) -> Result<(u32, &str), PatternError> {
    let mut rest = text.chars();
    let first = rest.next().ok_or(PatternError::TrailingBackslash)?;
    let code_point = match first {
        'a' => 7,
        't' => 9,
        'n' => 10,
        'v' => 11,
        'f' => 12,
        'r' => 13,
        'x' => return hexadecimal(rest.as_str()),
        '0' => return Ok(octal(text)),
        // A single digit would be a backreference.
        '1'..='7' if rest.as_str().starts_with(is_octal) => return Ok(octal(text)),
        letter if letter.is_ascii_alphanumeric() => return Err(PatternError::Escape),
        itself => itself.into(),
    };
    Ok((code_point, rest.as_str()))
}

fn is_octal(digit: char) -> bool {
    digit.is_digit(8)
}

/// Parses up to three octal digits.
fn octal(text: &str) -> (u32, &str) {
    let digits = text
        .bytes()
        .take(3)
        .take_while(|digit| is_octal(char::from(*digit)))
        .count();
    let (number, rest) = text.split_at(digits);
    (u32::from_str_radix(number, 8).unwrap_or_default(), rest)
}

/// Parses two hexadecimal digits, or any number of them in braces.
fn hexadecimal(text: &str) -> Result<(u32, &str), PatternError> {
    let (digits, rest) = match text.strip_prefix('{') {
        Some(braced) => braced.split_once('}'),
        None => text.split_at_checked(2),
    }
    .ok_or(PatternError::Escape)?;
    // `from_str_radix` would also accept a sign.
    if !digits.bytes().all(|digit| digit.is_ascii_hexdigit()) {
        return Err(PatternError::Escape);
    }
    match u32::from_str_radix(digits, 16) {
        Ok(code_point) if code_point <= CODE_POINT_MAX => Ok((code_point, rest)),
        _ => Err(PatternError::Escape),
    }
}
