//! Converts decimals between their text and the bytes that Avro and Confluent's Protobuf type store.

/// The conversion takes quadratic time. This is enough for PostgreSQL's 1,000 digits.
const DECIMAL_BYTES_MAX: usize = 416;
pub(crate) const DIGITS_MAX: usize = 1_000;

/// A decimal is stored as a big-endian integer in two's complement.
#[derive(Clone, Copy)]
pub(crate) struct Decimal {
    pub precision: usize,
    pub scale: usize,
}

fn negate(bytes: &mut [u8]) {
    let mut carry = true;
    for byte in bytes.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(carry.into());
    }
}

/// Converts digits to another base. Both have the most significant digit first.
fn rebase(digits: impl IntoIterator<Item = u8>, from: u32, to: u32) -> Vec<u8> {
    let mut converted = Vec::new();
    for digit in digits {
        let mut carry = u32::from(digit);
        for place in &mut converted {
            carry += u32::from(*place) * from;
            *place = (carry % to) as u8;
            carry /= to;
        }
        while carry > 0 {
            converted.push((carry % to) as u8);
            carry /= to;
        }
    }
    converted.reverse();
    converted
}

impl Decimal {
    /// Returns `None` if the scale exceeds the precision.
    pub(crate) fn new(precision: usize, scale: usize) -> Option<Decimal> {
        let precision = precision.min(DIGITS_MAX);
        (scale <= precision).then_some(Decimal { precision, scale })
    }

    pub(crate) fn print(self, bytes: &[u8]) -> Option<String> {
        let is_negative = *bytes.first().filter(|_| bytes.len() <= DECIMAL_BYTES_MAX)? >= 0x80;
        let mut magnitude = bytes.to_vec();
        if is_negative {
            negate(&mut magnitude);
        }
        let digits = String::from_iter(
            rebase(magnitude, 256, 10)
                .iter()
                .map(|it| char::from(b'0' + it)),
        );
        let sign = if is_negative { "-" } else { "" };
        let mut text = format!("{sign}{digits:0>width$}", width = self.scale + 1);
        if self.scale > 0 {
            text.insert(text.len() - self.scale, '.');
        }
        Some(text)
    }

    /// Returns `None` instead of rounding. `size` is that of a fixed type.
    pub(crate) fn parse(self, text: &str, size: Option<usize>) -> Option<Vec<u8>> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let all = [whole, fraction].concat();
        let length =
            (whole.len() + self.scale).saturating_add_signed(exponent.parse::<i16>().ok()?.into());
        let padding = length.checked_sub(all.trim_end_matches('0').len())?;
        let digits = all.trim_matches('0');
        let padding = if digits.is_empty() { 0 } else { padding };
        if whole.is_empty()
            || digits.len() + padding > self.precision
            || !digits.bytes().all(|it| it.is_ascii_digit())
        {
            return None;
        }
        let digits = digits
            .bytes()
            .map(|it| it - b'0')
            .chain(std::iter::repeat_n(0, padding));
        let mut bytes = vec![0; size.unwrap_or(0).min(DECIMAL_BYTES_MAX) + 1];
        bytes.extend(rebase(digits, 10, 256));
        if text.starts_with('-') {
            negate(&mut bytes);
        }
        let redundant = bytes
            .windows(2)
            .take_while(|it| matches!(it, [0, 0..=0x7f] | [0xff, 0x80..=0xff]))
            .count();
        let start = size.map_or(Some(redundant), |size| bytes.len().checked_sub(size))?;
        (start <= redundant).then(|| bytes.split_off(start))
    }
}
