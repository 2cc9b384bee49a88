//! Compares numbers by their digits. An `f64` would confuse neighbouring 64-bit ids.

use std::cmp::Ordering;

/// The number `sign × 0.digits × 10^exponent`.
pub(crate) struct Decimal {
    sign: i8,
    exponent: i64,
    /// Without leading or trailing zeros.
    digits: String,
}

impl Decimal {
    pub(crate) fn parse(text: &str) -> Option<Decimal> {
        let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut bytes = whole.bytes().chain(fraction.bytes()).peekable();
        if bytes.peek().is_none() || !bytes.all(|byte| byte.is_ascii_digit()) {
            return None;
        }
        let digits = [whole, fraction].concat();
        let digits = digits.trim_start_matches('0');
        Some(Decimal {
            sign: if digits.is_empty() { 0 } else { sign },
            exponent: i64::from(exponent.parse::<i32>().ok()?) + digits.len() as i64
                - fraction.len() as i64,
            digits: digits.trim_end_matches('0').to_owned(),
        })
    }

    pub(crate) fn compare(&self, other: &Decimal) -> Ordering {
        let magnitude = (self.exponent, &self.digits).cmp(&(other.exponent, &other.digits));
        match (self.sign, other.sign) {
            (1, 1) => magnitude,
            (-1, -1) => magnitude.reverse(),
            (own, other) => own.cmp(&other),
        }
    }
}
