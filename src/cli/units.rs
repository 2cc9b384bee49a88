//! Converts the durations and sizes that people type as configuration values, such as `7d`.

const DURATIONS: &[(&str, i64)] = &[
    ("ms", 1),
    ("s", 1_000),
    ("m", 60_000),
    ("h", 3_600_000),
    ("d", 86_400_000),
    ("w", 604_800_000),
];
/// K, M and G are missing, because tools disagree on their meaning.
const SIZES: &[(&str, i64)] = &[
    ("kB", 1_000),
    ("KB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// Returns the value in the milliseconds or bytes of its key. Any other value is left to the broker.
pub(super) fn in_base_unit(key: &str, value: &str) -> String {
    let units = match key.split('.').find(|word| ["ms", "bytes"].contains(word)) {
        Some("ms") => DURATIONS,
        Some(_) => SIZES,
        None => &[],
    };
    let converted = units.iter().find_map(|(unit, factor)| {
        let count: u32 = value.strip_suffix(unit)?.trim_end().parse().ok()?;
        factor.checked_mul(count.into())
    });
    converted.map_or_else(|| value.to_owned(), |number| number.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_unit_that_suits_the_key_is_converted() {
        for (key, value, expected) in [
            ("retention.ms", "7d", "604800000"),
            ("retention.ms", "500ms", "500"),
            ("retention.ms", "-1", "-1"),
            ("retention.ms", "1GB", "1GB"),
            ("retention.bytes", "2 GiB", "2147483648"),
            ("retention.bytes", "5m", "5m"),
            ("retention.bytes", "4000000000TiB", "4000000000TiB"),
            ("ssl.key.password", "7d", "7d"),
        ] {
            assert_eq!(in_base_unit(key, value), expected);
        }
    }
}
