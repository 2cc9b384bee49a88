//! Decodes keys and values that Kafka's numeric serializers wrote.

/// How a key or value is decoded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Deserializer {
    #[default]
    Text,
    Short,
    Integer,
    Long,
    Float,
    Double,
}

impl Deserializer {
    /// Decodes `bytes` as a number. Returns `None` for text, or if the length does not match.
    pub fn number(self, bytes: &[u8]) -> Option<String> {
        match self {
            Deserializer::Text => None,
            Deserializer::Short => Some(i16::from_be_bytes(bytes.try_into().ok()?).to_string()),
            Deserializer::Integer => Some(i32::from_be_bytes(bytes.try_into().ok()?).to_string()),
            Deserializer::Long => Some(i64::from_be_bytes(bytes.try_into().ok()?).to_string()),
            Deserializer::Float => Some(f32::from_be_bytes(bytes.try_into().ok()?).to_string()),
            Deserializer::Double => Some(f64::from_be_bytes(bytes.try_into().ok()?).to_string()),
        }
    }
}
