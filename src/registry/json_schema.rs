//! The JSON Schema format: drafts 4 to 2020-12, and draft 7 by default.
//!
//! `compiler` turns a schema and its dependencies into the graph of `model`. `rules` compares one
//! pair of nodes, `solver` tracks the verdicts of all pairs, and `report` explains the failures.
//!
//! Invariant: only the nesting of JSON text, which is limited, causes recursion. References are
//! followed with work lists.

mod compiler;
mod formats;
mod keywords;
mod model;
mod numbers;
mod patterns;
mod problem;
mod references;
mod report;
mod rules;
mod shape;
mod solver;
#[cfg(test)]
mod tests;
mod validator;

pub(crate) use self::validator::Validator;
use crate::format::{
    Budget, Check, Dependency, Format, Incompatibility, SCHEMA_BYTES_MAX, SchemaError, Validation,
};
use crate::json::Json;

const TOO_LARGE: SchemaError = SchemaError::TooComplex("it has more than 1,000,000 bytes");

/// A parsed JSON Schema with its references resolved.
#[derive(Debug)]
pub struct JsonSchema {
    /// The text is kept instead of the JSON tree, which is many times larger.
    canonical: String,
    graph: model::Graph,
}

fn parse_document(text: &str, budget: &Budget) -> Result<Json, SchemaError> {
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(TOO_LARGE);
    }
    budget.spend(text.len() / 2)?;
    let mut document = Json::parse(text)?;
    if !keywords::is_schema(&document) {
        let message = "a JSON Schema must be an object or a boolean";
        return Err(SchemaError::Invalid(message.to_owned()));
    }
    numbers::canonicalize(&mut document);
    Ok(document)
}

fn parse_dependencies(
    dependencies: &[Dependency<'_>],
    budget: &Budget,
) -> Result<Vec<(String, Json)>, SchemaError> {
    let parse = |&Dependency { name, text }| match parse_document(text, budget) {
        Err(SchemaError::Invalid(cause)) => Err(SchemaError::Invalid(format!(
            "reference {}: {cause}",
            model::quote(name)
        ))),
        document => Ok((name.to_owned(), document?)),
    };
    dependencies.iter().map(parse).collect()
}

impl Format for JsonSchema {
    fn parse(
        text: &str,
        dependencies: &[Dependency<'_>],
        validation: Validation,
        budget: &Budget,
    ) -> Result<Self, SchemaError> {
        let root = parse_document(text, budget)?;
        let documents = parse_dependencies(dependencies, budget)?;
        let resolver =
            references::Resolver::new(&root, &documents, keywords::Draft::V7, validation, budget)?;
        Ok(JsonSchema {
            graph: compiler::compile(resolver, budget)?,
            canonical: root.to_string(),
        })
    }

    fn canonical(&self) -> Result<String, SchemaError> {
        if self.canonical.len() > SCHEMA_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        Ok(self.canonical.clone())
    }

    fn normalized(&self) -> Result<String, SchemaError> {
        let mut document = Json::parse(&self.canonical()?)?;
        document.sort_members();
        Ok(document.to_string())
    }

    fn formatted(&self, _format: &str) -> Result<Option<String>, SchemaError> {
        Ok(None)
    }

    fn check(
        &self,
        old: &Self,
        check: Check,
        budget: &Budget,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        report::check(&self.graph, &old.graph, check, budget)
    }
}
