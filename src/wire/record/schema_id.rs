//! Finds the schema id that Confluent's serializers put before a key or value, or into a header.
//!
//! Used to validate produced records, and to decode them for the console and the commands.

use std::fmt;

/// The key or the value of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    pub const BOTH: [Part; 2] = [Part::Key, Part::Value];

    pub fn select<T>(self, key: T, value: T) -> T {
        match self {
            Part::Key => key,
            Part::Value => value,
        }
    }

    pub fn name(self) -> &'static str {
        self.select("key", "value")
    }

    /// Returns the header whose id takes precedence over one in the part itself.
    pub fn id_header(self) -> &'static str {
        self.select("__key_schema_id", "__value_schema_id")
    }

    /// Returns the default subject, that of `TopicNameStrategy`.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SchemaId {
    Number(i32),
    Guid([u8; 16]),
}

impl SchemaId {
    /// Returns the id, and the bytes after it in the header if there is one, or else in `data`.
    pub fn split<'a>(header: Option<&'a [u8]>, data: &'a [u8]) -> Option<(SchemaId, &'a [u8])> {
        match header.unwrap_or(data).split_first()? {
            (0, rest) => {
                let (id, rest) = rest.split_first_chunk()?;
                let id = i32::from_be_bytes(*id);
                (id > 0).then_some((SchemaId::Number(id), rest))
            }
            (1, rest) if header.is_some() => rest
                .split_first_chunk()
                .map(|(guid, rest)| (SchemaId::Guid(*guid), rest)),
            _ => None,
        }
    }

    /// Returns the bytes that precede a key or value with this id.
    pub fn prefix(id: i32) -> Vec<u8> {
        [&[0][..], &id.to_be_bytes()].concat()
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Number(id) => id.fmt(f),
            SchemaId::Guid(guid) => {
                let hex = format!("{:032x}", u128::from_be_bytes(*guid));
                f.write_str(
                    &[0..8, 8..12, 12..16, 16..20, 20..32]
                        .map(|range| &hex[range])
                        .join("-"),
                )
            }
        }
    }
}
