//! Reads the headers in which a dead letter names its origin: those of share groups, Spring Kafka,
//! Spring Cloud Stream, Kafka Connect and Kafka Streams.

/// The beginnings of the headers that end with `topic`, `partition` and `offset`. Those of share groups
/// come first, because their letters also have the headers of the record's producer. Spring's retry
/// topics are next, because their dead letters name the last retry topic in the other headers.
const ORIGIN_PREFIXES: [&str; 6] = [
    "__dlq.errors.",
    SPRING_PREFIXES[0],
    SPRING_PREFIXES[1],
    SPRING_PREFIXES[2],
    "__connect.errors.",
    "__streams.errors.",
];
/// The prefixes of those headers whose numbers are big-endian.
const SPRING_PREFIXES: [&str; 3] = ["kafka_original-", "kafka_dlt-original-", "x-original-"];
/// The beginnings of all headers that describe a failure.
const FAILURE_PREFIXES: &str = "__dlq.errors. __connect.errors. __streams.errors. kafka_original- kafka_dlt- \
    kafka_exception- kafka_deliveryAttempt retry_topic- springDeserializerException x-exception- \
    x-original-topic x-original-partition x-original-offset x-original-timestamp";
const OTHER_BINARY_HEADERS: [&str; 4] = [
    "kafka_deliveryAttempt",
    "retry_topic-attempts",
    "retry_topic-backoff-timestamp",
    "retry_topic-original-timestamp",
];

/// Where a dead letter was first stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Origin {
    pub topic: String,
    pub partition: Option<i32>,
    pub offset: Option<i64>,
}

/// Whether a header describes the failure of a record, and not the record itself.
pub fn describes_failure(name: &str) -> bool {
    FAILURE_PREFIXES
        .split_whitespace()
        .any(|prefix| name.starts_with(prefix))
}

/// Returns the number in a header that Spring writes in binary.
pub fn binary_number(name: &str, value: &[u8]) -> Option<i64> {
    let suffix = SPRING_PREFIXES
        .iter()
        .find_map(|prefix| name.strip_prefix(prefix));
    let is_numeric = matches!(suffix, Some("partition" | "offset" | "timestamp"))
        || OTHER_BINARY_HEADERS.contains(&name);
    // Other libraries write the same headers as text.
    if !is_numeric || value.len() > 8 || value.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let sign = if value[0] < 0x80 { 0 } else { -1 };
    Some(
        value
            .iter()
            .fold(sign, |number, byte| number << 8 | i64::from(*byte)),
    )
}

/// Returns the origin that the headers name. A repeated header is from a later failure, so the
/// first one counts.
pub fn origin<'a>(
    headers: impl Iterator<Item = (&'a str, Option<&'a [u8]>)> + Clone,
) -> Option<Origin> {
    ORIGIN_PREFIXES.iter().find_map(|prefix| {
        let find = |suffix| {
            let is_wanted = |name: &str| name.strip_prefix(prefix) == Some(suffix);
            let (name, value) = headers.clone().find(|(name, _)| is_wanted(name))?;
            Some((name, value?))
        };
        let number = |suffix| {
            let (name, value) = find(suffix)?;
            let number =
                binary_number(name, value).or_else(|| str::from_utf8(value).ok()?.parse().ok());
            number.filter(|number| *number >= 0)
        };
        Some(Origin {
            topic: str::from_utf8(find("topic")?.1).ok()?.to_owned(),
            partition: number("partition").and_then(|number| number.try_into().ok()),
            offset: number("offset"),
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_origin_is_read_from_binary_and_from_text() {
        let expected = Origin {
            topic: "orders".to_owned(),
            partition: Some(2),
            offset: Some(300),
        };
        let spring: &[(&str, &[u8])] = &[
            ("kafka_dlt-original-topic", b"orders"),
            ("kafka_dlt-original-partition", &2_i32.to_be_bytes()),
            ("kafka_dlt-original-offset", &300_i64.to_be_bytes()),
            ("kafka_dlt-original-topic", b"orders-retry"),
        ];
        let connect: &[(&str, &[u8])] = &[
            ("__connect.errors.topic", b"orders"),
            ("__connect.errors.partition", b"2"),
            ("__connect.errors.offset", b"300"),
        ];
        let shared: &[(&str, &[u8])] = &[
            ("kafka_original-topic", b"named-by-the-producer"),
            ("__dlq.errors.topic", b"orders"),
            ("__dlq.errors.partition", b"2"),
            ("__dlq.errors.offset", b"300"),
        ];
        for headers in [spring, connect, shared] {
            assert!(headers.iter().all(|(name, _)| describes_failure(name)));
            let headers = headers.iter().map(|(name, value)| (*name, Some(*value)));
            assert_eq!(origin(headers).as_ref(), Some(&expected));
        }
        assert_eq!(binary_number("x-original-offset", b"1234"), None);
        assert_eq!(binary_number("x-original-offset", b""), None);
        assert_eq!(binary_number("x-original-timestamp", &[0xff; 8]), Some(-1));
        assert_eq!(binary_number("trace", &[0, 0, 0, 1]), None);
    }
}
