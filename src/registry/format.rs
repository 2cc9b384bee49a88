//! The interface between the registry and a schema format.
//!
//! Invariant: for any input, a format neither panics nor overflows a stack of 2 MiB, and its time and
//! memory are proportional to the input and the [`Budget`].

use std::cell::Cell;

/// The size limit of one schema, as it is submitted or printed.
pub const SCHEMA_BYTES_MAX: usize = 1_000_000;
/// A check stops after this many incompatibilities.
pub const INCOMPATIBILITIES_MAX: usize = 50;

/// A parsed schema of one format, with the schemas that it references.
pub trait Format: Sized {
    /// Parses a schema. `dependencies` are its direct and indirect references, each after those that
    /// it references itself. They are parsed as [`Validation::Stored`].
    fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        validation: Validation,
        budget: &Budget,
    ) -> Result<Self, SchemaError>;

    /// Returns the text under which the schema is stored. It does not include the dependencies.
    fn canonical(&self) -> Result<String, SchemaError>;

    /// Returns the text under which the schema is stored with `normalize=true`.
    fn normalized(&self) -> Result<String, SchemaError>;

    /// Returns the text for the `format` parameter of a request, or `None` if that does not apply.
    fn formatted(&self, format: &str) -> Result<Option<String>, SchemaError>;

    /// Returns why this new schema cannot follow `old`.
    fn check(
        &self,
        old: &Self,
        check: Check,
        budget: &Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError>;
}

/// A referenced schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Dependency<'a> {
    /// An Avro full name, an import path or a `$ref`.
    pub name: &'a str,
    pub text: &'a str,
}

/// How strictly a schema is validated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Validation {
    New,
    /// Another registry may have accepted the schema, so only its structure must be valid.
    Stored,
}

/// The parameters of a compatibility check.
#[derive(Debug, Clone, Copy)]
pub struct Check {
    pub direction: Direction,
    /// `compatibilityPolicy=LENIENT`, which applies to JSON Schema.
    pub is_lenient: bool,
}

/// Which of two schemas reads the other's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// The new schema reads the old one's data.
    Backward,
    /// The old schema reads the new one's data.
    Forward,
}

/// One reason why two schemas are incompatible. The texts are clauses without a full stop.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Incompatibility {
    /// The `errorType` of Confluent's registry, such as `READER_FIELD_MISSING_DEFAULT_VALUE`.
    pub kind: &'static str,
    /// The offending field by name, such as `Order.items[].price`.
    pub path: String,
    pub reason: String,
    /// The change to the new schema that removes this incompatibility.
    pub remedy: String,
}

/// Why a schema cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SchemaError {
    /// The message names the place and the cause.
    #[error("{0}")]
    Invalid(String),
    /// The message names the limit.
    #[error("the schema is too large or too complex: {0}")]
    TooComplex(&'static str),
}

/// The work that one request may still do. A step takes roughly 100 ns, so this limits the time
/// without a clock.
#[derive(Debug)]
pub struct Budget(Cell<usize>);

impl Default for Budget {
    fn default() -> Budget {
        Budget::new(20_000_000)
    }
}

impl Budget {
    pub fn new(steps: usize) -> Budget {
        Budget(Cell::new(steps))
    }

    pub(crate) fn remaining(&self) -> usize {
        self.0.get()
    }

    pub fn spend(&self, steps: usize) -> Result<(), SchemaError> {
        let remaining = self.0.get().checked_sub(steps);
        self.0.set(remaining.unwrap_or(0));
        remaining
            .map(drop)
            .ok_or(SchemaError::TooComplex("checking it takes too long"))
    }
}
