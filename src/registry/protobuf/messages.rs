//! Decodes and encodes records, whose id is followed by the indexes of their message in the file.

use std::rc::Rc;

use prost_reflect::MessageDescriptor;

use super::{ProtobufSchema, decoder, encoder, indexes};
use crate::payload::{Output, Result, mismatch};
use crate::typed::{Nesting, Shape, Shapes, Tape};

/// The memory of a declaration in the pool, besides its names.
const DECLARATION_BYTES: usize = 1_000;

impl ProtobufSchema {
    /// Frees the source, which records do not need, and returns an estimate of the memory that stays.
    pub(crate) fn shrink(&mut self) -> usize {
        self.source = Default::default();
        let pool = self.linked.parent_pool();
        // Each member has its qualified name twice.
        let bytes =
            |name: &str, members: usize| (1 + members) * (DECLARATION_BYTES + 2 * name.len());
        pool.all_messages()
            .map(|it| bytes(it.full_name(), it.fields().len() + it.oneofs().len()))
            .chain(
                pool.all_enums()
                    .map(|it| bytes(it.full_name(), it.values().len())),
            )
            .chain(
                pool.services()
                    .map(|it| bytes(it.full_name(), it.methods().len())),
            )
            .chain(pool.all_extensions().map(|it| bytes(it.full_name(), 0)))
            .sum()
    }

    fn message_named(&self, name: Option<&str>) -> Result<MessageDescriptor> {
        let Some(name) = name else {
            return self
                .linked
                .messages()
                .next()
                .ok_or_else(|| mismatch("the schema has no message"));
        };
        [name, &format!("{}.{name}", self.linked.package_name())]
            .into_iter()
            .filter_map(|it| self.linked.parent_pool().get_message_by_name(it))
            .find(|it| it.parent_file() == self.linked && !it.is_map_entry())
            .ok_or_else(|| {
                let names = Vec::from_iter(
                    self.linked
                        .messages()
                        .take(20)
                        .map(|it| it.name().to_owned()),
                );
                mismatch(format_args!(
                    "the schema has no message {name}, but {}",
                    names.join(", ")
                ))
            })
    }

    /// Returns the messages that clients mean by these indexes, first the one that the text implies.
    fn messages_at(&self, indexes: &[usize]) -> Vec<MessageDescriptor> {
        let countings = [self.declares_map_entries, !self.declares_map_entries];
        let found = countings.map(|it| indexes::resolve(&self.linked, indexes, it));
        let mut messages = Vec::from_iter(found.into_iter().flatten());
        messages.dedup();
        messages
    }

    /// Returns the messages that a record's indexes can mean, and its data after them.
    fn candidates<'a>(
        &self,
        header: Option<&'a [u8]>,
        payload: &'a [u8],
    ) -> (Vec<MessageDescriptor>, &'a [u8]) {
        let mut rest = header.unwrap_or(payload);
        let messages =
            indexes::read(&mut rest).map_or_else(Vec::new, |indexes| self.messages_at(&indexes));
        (messages, if header.is_some() { payload } else { rest })
    }

    /// Appends a record to `tape`, and returns the shape of its message.
    pub(crate) fn decode_typed(
        &self,
        header: Option<&[u8]>,
        payload: &[u8],
        shapes: &Shapes,
        tape: &mut Tape,
    ) -> Result<Rc<Shape>> {
        let (mut messages, data) = self.candidates(header, payload);
        let data = if messages.is_empty() { payload } else { data };
        let message = match messages.pop() {
            Some(only) if messages.is_empty() => only,
            _ => self.decode(header, payload, &mut Output::for_payload(payload))?,
        };
        let shape = shapes.get(message.full_name(), || {
            decoder::typed::shape(&message, &mut Nesting::new())
        })?;
        decoder::typed::decode(&message, &shape, data, tape)?;
        Ok(shape)
    }

    /// Returns the record's message.
    pub(crate) fn decode(
        &self,
        header: Option<&[u8]>,
        payload: &[u8],
        out: &mut Output,
    ) -> Result<MessageDescriptor> {
        let (mut messages, data) = self.candidates(header, payload);
        if messages.is_empty() {
            // KafkaJS writes no indexes.
            let first = self.message_named(None)?;
            return match decoder::decode(&first, payload, out) {
                Ok(true) if header.is_none() => Ok(first),
                _ => Err(mismatch(
                    "the schema has no message at the record's indexes",
                )),
            };
        }
        let fits = |it: &MessageDescriptor| {
            decoder::decode(it, data, &mut Output::for_payload(data)) == Ok(true)
        };
        if messages.len() > 1 && messages.iter().any(fits) {
            messages.retain(fits);
        }
        decoder::decode(&messages[0], data, out)?;
        if messages.len() > 1 {
            let names = messages.iter().map(MessageDescriptor::full_name);
            out.extend_object("@ambiguousType", serde_json::Value::from_iter(names))?;
        }
        Ok(messages.swap_remove(0))
    }

    pub(crate) fn encode(&self, json: &str, name: Option<&str>, out: &mut Vec<u8>) -> Result<()> {
        let message = self.message_named(name)?;
        let bytes = encoder::encode(&message, json)?;
        indexes::write(&indexes::of(&message, self.declares_map_entries), out);
        out.extend(bytes);
        Ok(())
    }

    pub(crate) fn ambiguity(&self, name: Option<&str>) -> Option<String> {
        let message = self.message_named(name).ok()?;
        (indexes::of(&message, true) != indexes::of(&message, false)).then(|| warning(&message))
    }

    pub(crate) fn any_ambiguity(&self) -> Option<String> {
        let mut pending = Vec::from_iter(self.linked.messages());
        while let Some(parent) = pending.pop() {
            let mut later = parent.child_messages().skip_while(|it| !it.is_map_entry());
            if let Some(message) = later.find(|it| !it.is_map_entry()) {
                return Some(warning(&message));
            }
            pending.extend(parent.child_messages());
        }
        None
    }
}

fn warning(message: &MessageDescriptor) -> String {
    format!(
        "{} is nested after a map field, so some deserializers take its records for another message; declare it before the map field, or outside its parent",
        message.full_name()
    )
}
