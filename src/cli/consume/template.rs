//! Parses the format string of `milena consume --format`, whose placeholders are those of kcat.

/// One piece of a format string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Part {
    Text(char),
    Topic,
    Partition,
    Offset,
    Key,
    KeyLength,
    Value,
    ValueLength,
    Headers,
    /// Milliseconds since the epoch.
    Timestamp,
    /// The timestamp in RFC 3339.
    Date,
}

pub(super) fn parse(format: &str) -> Result<Vec<Part>, String> {
    let mut parts = Vec::new();
    let mut characters = format.chars();
    while let Some(first) = characters.next() {
        if !matches!(first, '%' | '\\') {
            parts.push(Part::Text(first));
            continue;
        }
        let sequence: String = [first].into_iter().chain(characters.next()).collect();
        parts.push(match sequence.as_str() {
            "%t" => Part::Topic,
            "%p" => Part::Partition,
            "%o" => Part::Offset,
            "%k" => Part::Key,
            "%K" => Part::KeyLength,
            "%s" | "%v" => Part::Value,
            "%S" | "%V" => Part::ValueLength,
            "%h" => Part::Headers,
            "%T" => Part::Timestamp,
            "%d" => Part::Date,
            "%%" | r"\\" => Part::Text(first),
            r"\n" => Part::Text('\n'),
            r"\r" => Part::Text('\r'),
            r"\t" => Part::Text('\t'),
            r"\0" => Part::Text('\0'),
            _ => {
                return Err(format!(
                    r"unknown {sequence} in --format: expected %t, %p, %o, %k, %K, %s, %S, %h, %T, %d, %%, \n, \r, \t, \0 or \\"
                ));
            }
        });
    }
    Ok(parts)
}
