//! The Avro format of the schema registry.
//!
//! Texts and verdicts follow Java's `Schema` and `SchemaCompatibility`, which Confluent's registry
//! uses. The GUID of a schema is a digest of its text, so the text must match byte for byte.

mod compatibility;
mod decoder;
mod defaults;
mod encoder;
mod explanation;
mod java_json;
mod logical;
mod model;
mod parser;
mod printer;
#[cfg(test)]
mod tests;

use crate::format::{Budget, Check, Dependency, Format, Incompatibility, SchemaError, Validation};
use crate::payload::{self, Output};
use crate::typed::{Nesting, Shape, Tape};
use model::Model;
use printer::Form;

/// An Avro schema with the named types of its references.
#[derive(Debug)]
pub struct AvroSchema(Model);

impl AvroSchema {
    /// Checks that the defaults of the schema's own fields match their types.
    pub(crate) fn validate_defaults(&self, budget: &Budget) -> Result<(), SchemaError> {
        defaults::validate(&self.0, budget)
    }

    pub(crate) fn decode(&self, payload: &[u8], out: &mut Output) -> payload::Result<()> {
        decoder::decode(&self.0, payload, out)
    }

    pub(crate) fn shape(&self) -> payload::Result<Shape> {
        decoder::typed::shape(&self.0, &self.0.root, &mut Nesting::new())
    }

    pub(crate) fn decode_typed(
        &self,
        shape: &Shape,
        payload: &[u8],
        tape: &mut Tape,
    ) -> payload::Result<()> {
        decoder::typed::decode(&self.0, shape, payload, tape)
    }

    /// Converts the first value in a block of a container file to JSON, and removes it from `input`.
    pub fn read_value(&self, input: &mut &[u8]) -> payload::Result<String> {
        decoder::decode_next(&self.0, input)
    }

    /// Appends a value that is given as JSON to a block of a container file.
    pub fn write_value(&self, json: &str, out: &mut Vec<u8>) -> payload::Result<()> {
        self.encode(json, &Budget::default(), out)
    }

    pub(crate) fn encode(
        &self,
        json: &str,
        budget: &Budget,
        out: &mut Vec<u8>,
    ) -> payload::Result<()> {
        encoder::encode(&self.0, json, budget, out)
    }
}

impl Format for AvroSchema {
    fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        validation: Validation,
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        parser::parse(text, dependencies, validation, budget).map(AvroSchema)
    }

    fn canonical(&self) -> Result<String, SchemaError> {
        printer::print(&self.0, Form::Canonical)
    }

    fn normalized(&self) -> Result<String, SchemaError> {
        printer::print(&self.0, Form::Normalized)
    }

    fn formatted(&self, format: &str) -> Result<Option<String>, SchemaError> {
        format
            .eq_ignore_ascii_case("resolved")
            .then(|| printer::print(&self.0, Form::Resolved))
            .transpose()
    }

    fn check(
        &self,
        old: &Self,
        check: Check,
        budget: &Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        compatibility::check(&self.0, &old.0, check.direction, budget)
    }
}
