//! Prints and compares JSON numbers as exact decimals, for canonical text, `enum` and `multipleOf`.
//!
//! Invariant: the work depends on the number of digits, and not on the exponent's value.

use std::cmp::Ordering;
use std::fmt;

use crate::json::Json;

/// The number `digits` × 10^`exponent`. `Display` follows Java's `BigDecimal.toString()`.
struct Decimal {
    is_negative: bool,
    /// Without leading zeros, and therefore empty for zero.
    digits: String,
    exponent: i64,
}

impl Decimal {
    /// Returns `None` if the exponent exceeds 32 bits.
    fn parse(number: &str) -> Option<Decimal> {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let digits = [whole, fraction]
            .concat()
            .trim_start_matches(['-', '0'])
            .to_owned();
        Some(Decimal {
            is_negative: whole.starts_with('-') && !digits.is_empty(),
            digits,
            exponent: i64::from(exponent.parse::<i32>().ok()?) - fraction.len() as i64,
        })
    }

    /// Gives equal numbers the same form, in which ordinary integers have no exponent.
    fn reduced(mut self) -> Decimal {
        let length = self.digits.trim_end_matches('0').len();
        self.exponent += (self.digits.len() - length) as i64;
        self.digits.truncate(length);
        if length == 0 {
            self.exponent = 0;
        } else if (1..=12).contains(&self.exponent) {
            self.digits += &"0".repeat(self.exponent as usize);
            self.exponent = 0;
        }
        self
    }
}

impl fmt::Display for Decimal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let digits = if self.digits.is_empty() {
            "0"
        } else {
            &self.digits
        };
        let point = digits.len() as i64 + self.exponent;
        if self.exponent == 0 {
            write!(f, "{sign}{digits}")
        } else if self.exponent > 0 || point < -5 {
            let (first, rest) = digits.split_at(1);
            let separator = if rest.is_empty() { "" } else { "." };
            write!(f, "{sign}{first}{separator}{rest}E{:+}", point - 1)
        } else if point > 0 {
            let (whole, fraction) = digits.split_at(point as usize);
            write!(f, "{sign}{whole}.{fraction}")
        } else {
            write!(f, "{sign}0.{}{digits}", "0".repeat(-point as usize))
        }
    }
}

/// Respells every number as Confluent's registry prints it, so that the GUIDs agree.
pub(super) fn canonicalize(json: &mut Json) {
    match json {
        Json::Number(text) if text.contains(['-', '.', 'e', 'E']) => {
            if let Some(decimal) = Decimal::parse(text) {
                *text = decimal.to_string();
            }
        }
        Json::Array(elements) => elements.iter_mut().for_each(canonicalize),
        Json::Object(members) => members
            .iter_mut()
            .for_each(|(_, value)| canonicalize(value)),
        _ => {}
    }
}

/// Displays a value so that equal values, such as `1` and `1.0`, have equal text.
pub(super) struct Comparable<'a>(pub &'a Json);

impl fmt::Display for Comparable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Json::Number(text) => match Decimal::parse(text) {
                Some(decimal) => decimal.reduced().fmt(f),
                None => f.write_str(text),
            },
            Json::Array(elements) => f
                .debug_list()
                .entries(elements.iter().map(Comparable))
                .finish(),
            Json::Object(members) => {
                let mut members = Vec::from_iter(
                    members
                        .iter()
                        .map(|(name, value)| (name, Comparable(value))),
                );
                members.sort_unstable_by_key(|member| member.0);
                f.debug_map().entries(members).finish()
            }
            other => other.fmt(f),
        }
    }
}

impl fmt::Debug for Comparable<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns the nearest double, which is the precision at which bounds are compared.
pub(super) fn approximate(number: &str) -> f64 {
    number.parse().unwrap_or(f64::NAN)
}

/// Returns whether `number` is a multiple of `divisor`, or `false` if they have too many digits.
pub(super) fn is_multiple(number: &str, divisor: &str) -> bool {
    remainder(number, divisor) == Some(0)
}

fn remainder(number: &str, divisor: &str) -> Option<u128> {
    let number = Decimal::parse(number)?.reduced();
    let divisor = Decimal::parse(divisor)?.reduced();
    let shift = number.exponent - divisor.exponent;
    let scale = 10_u128.checked_pow(u32::try_from((-shift).max(0)).ok()?)?;
    let modulus = divisor.digits.parse::<u128>().ok()?.checked_mul(scale)?;
    let start = number.digits.parse::<u128>().ok()?.checked_rem(modulus)?;
    // The modulus has fewer than 128 factors of 2 or 5, so more zeros cannot make it a divisor.
    (0..shift.min(128)).try_fold(start, |rest, _| Some(rest.checked_mul(10)? % modulus))
}

pub(super) fn is_zero(number: &str) -> bool {
    Decimal::parse(number).is_some_and(|it| it.digits.is_empty())
}

pub(super) fn is_integer(number: &str) -> bool {
    Decimal::parse(number).is_some_and(|it| it.reduced().exponent >= 0)
}

/// Compares two numbers exactly.
pub(super) fn compare(a: &str, b: &str) -> Option<Ordering> {
    let [a, b] = [Decimal::parse(a)?, Decimal::parse(b)?];
    let magnitude = |it: &Decimal| {
        (!it.digits.is_empty()).then(|| {
            (
                it.digits.len() as i64 + it.exponent,
                it.digits.trim_end_matches('0').to_owned(),
            )
        })
    };
    let order = magnitude(&a).cmp(&magnitude(&b));
    Some(b.is_negative.cmp(&a.is_negative).then(if a.is_negative {
        order.reverse()
    } else {
        order
    }))
}
