//! Encodes JSON as a key or value with a subject's schema.

use super::{Client, PayloadError, Result, SchemaType, Transport};
use crate::codec::Codec;
use crate::error::Code;
use milena_wire::record::schema_id::SchemaId;

pub struct Encoder {
    pub id: i32,
    pub version: Option<i32>,
    pub kind: SchemaType,
    codec: Codec,
    message: Option<String>,
}

impl<T: Transport> Client<T> {
    /// Fetches a version, by default the latest. `message` selects a Protobuf message.
    pub async fn encoder(
        &self,
        subject: &str,
        version: Option<i32>,
        message: Option<&str>,
    ) -> Result<Encoder> {
        let schema = self.version(subject, version).await?;
        let rule_set = schema.rule_set.clone().unwrap_or_default();
        let mut rules = ["domainRules", "encodingRules"]
            .iter()
            .filter_map(|it| rule_set[it].as_array())
            .flatten();
        if rules.any(|it| it["disabled"] != true && it["mode"] != "READ") {
            let message = format!(
                "The schema of '{subject}' has rules, which may encrypt or restrict fields. Only a serializer executes them."
            );
            return Err(Code::NotPermitted.because(message).into());
        }
        let owner = schema.subject.clone().unwrap_or_else(|| subject.to_owned());
        Ok(Encoder {
            id: schema
                .id
                .ok_or_else(|| Code::SchemaNotFound.because("The registry sent no schema id."))?,
            version: schema.version,
            kind: schema.kind(),
            codec: self.resolve(&owner, schema).await?.compile()?,
            message: message.map(str::to_owned),
        })
    }
}

impl Encoder {
    /// Returns its approximate memory.
    pub fn bytes(&self) -> usize {
        self.codec.bytes()
    }

    /// Returns why some deserializers would misread its records, if they would.
    pub fn warning(&self) -> Option<String> {
        self.codec.ambiguity(self.message.as_deref())
    }

    /// Returns the schema's id, followed by the data.
    pub fn encode(&self, json: &[u8]) -> std::result::Result<Vec<u8>, PayloadError> {
        let mut bytes = SchemaId::prefix(self.id);
        self.codec
            .encode(json, self.message.as_deref(), &mut bytes)?;
        Ok(bytes)
    }
}
