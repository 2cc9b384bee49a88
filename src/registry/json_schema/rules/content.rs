//! The rules for objects and arrays.
//!
//! A property or tuple item that only one schema declares is compared with the other schema's rule
//! for undeclared ones. That rule is its content model: open (any value), closed (no value) or
//! partially open (a schema). The lenient policy skips the comparison for open and closed objects.

use super::{Checker, Step};
use crate::format::SchemaError;
use crate::json_schema::model::{ANY, Content, Graph, NEVER, NodeId};
use crate::json_schema::problem::{Member, Problem};

fn rest_of(graph: &Graph, content: &Content) -> NodeId {
    content.rest.map_or(ANY, |(_, node)| graph.resolve(node))
}

impl<'a> Checker<'a> {
    pub(super) fn objects(
        &mut self,
        writer: &'a Content,
        reader: &'a Content,
    ) -> Result<(), SchemaError> {
        self.budget
            .spend(writer.properties.cost() + reader.properties.cost() + reader.required.cost())?;
        self.required(writer, reader);
        for (name, property) in reader.properties.iter() {
            let step = Step::Property(name);
            if let Some(written) = writer.properties.get(name) {
                self.require(step, written.node, property.node)?;
            } else if let Some(rest) = self.undeclared(self.writer, writer, name)?
                && !(self.is_lenient && rest == ANY)
                && !self.holds(rest, property.node)?
            {
                let kind = match (reader.required.contains(name), property.has_default) {
                    _ if rest != ANY => {
                        "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"
                    }
                    (false, _) => "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                    (true, false) => "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL",
                    (true, true) => "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL",
                };
                self.report(step, Problem::ReaderOnly(kind, Member::Property, rest));
            }
        }
        for (name, property) in writer.properties.iter() {
            if !reader.properties.contains(name)
                && let Some(rest) = self.undeclared(self.reader, reader, name)?
                && !(self.is_lenient && rest == NEVER)
                && !self.holds(property.node, rest)?
            {
                let kind = match rest {
                    NEVER => "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                    _ => "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                };
                self.report(
                    Step::Property(name),
                    Problem::WriterOnly(kind, Member::Property, rest),
                );
            }
        }
        self.dependencies(writer, reader)?;
        self.rest(Member::Property, writer, reader)
    }

    /// Returns the schema for an undeclared property, or reports why it is unknown.
    fn undeclared(
        &mut self,
        graph: &Graph,
        object: &'a Content,
        name: &'a str,
    ) -> Result<Option<NodeId>, SchemaError> {
        for (pattern, node) in &object.patterns {
            match self.patterns.is_match(pattern, name, self.budget)? {
                Some(true) => return Ok(Some(graph.resolve(*node))),
                Some(false) => {}
                None => {
                    if !self.is_lenient {
                        self.report(Step::Property(name), Problem::Pattern(pattern));
                    }
                    return Ok(None);
                }
            }
        }
        Ok(Some(match rest_of(graph, object) {
            // Confluent's registry treats an object with patterns as closed to other names.
            ANY if !object.patterns.is_empty() => NEVER,
            rest => rest,
        }))
    }

    fn required(&mut self, writer: &Content, reader: &'a Content) {
        for (name, ()) in reader.required.iter() {
            let property = reader.properties.get(name);
            if writer.required.contains(name) || property.is_some_and(|it| it.has_default) {
                continue;
            }
            let kind = if property.is_none() || writer.properties.contains(name) {
                "REQUIRED_ATTRIBUTE_ADDED"
            } else if rest_of(self.writer, writer) == ANY && writer.patterns.is_empty() {
                "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
            } else {
                "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL"
            };
            self.report(Step::Property(name), Problem::Required(kind));
        }
    }

    fn dependencies(&mut self, writer: &Content, reader: &'a Content) -> Result<(), SchemaError> {
        self.budget
            .spend(reader.dependent_names.cost() + reader.dependent_schemas.cost())?;
        for (trigger, names) in reader.dependent_names.iter() {
            let written = writer.dependent_names.get(trigger);
            self.budget
                .spend(names.cost() + written.map_or(0, |it| it.cost()))?;
            let kind = match written {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(written) if written.iter().all(|it| names.contains(it.0)) => {
                    "DEPENDENCY_ARRAY_EXTENDED"
                }
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            for (name, ()) in names.iter() {
                if !written.is_some_and(|it| it.contains(name)) {
                    self.report(
                        Step::Property(trigger),
                        Problem::Dependency(kind, Some(name)),
                    );
                }
            }
        }
        for (trigger, node) in reader.dependent_schemas.iter() {
            match writer.dependent_schemas.get(trigger) {
                Some(written) => self.require(Step::Here, *written, *node)?,
                None => self.report(
                    Step::Property(trigger),
                    Problem::Dependency("DEPENDENCY_SCHEMA_ADDED", None),
                ),
            }
        }
        Ok(())
    }

    pub(super) fn arrays(&mut self, writer: &Content, reader: &Content) -> Result<(), SchemaError> {
        let writer_rest = rest_of(self.writer, writer);
        let reader_rest = rest_of(self.reader, reader);
        for index in 0..writer.tuple.len().max(reader.tuple.len()) {
            let step = Step::Item(index);
            match (writer.tuple.get(index), reader.tuple.get(index)) {
                (Some(written), Some(read)) => self.require(step, *written, *read)?,
                (None, Some(read)) if !self.holds(writer_rest, *read)? => {
                    let kind = match writer_rest {
                        ANY => "ITEM_ADDED_TO_OPEN_CONTENT_MODEL",
                        _ => "ITEM_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    };
                    self.report(step, Problem::ReaderOnly(kind, Member::Item, writer_rest));
                }
                (Some(written), None) if !self.holds(*written, reader_rest)? => {
                    let kind = match reader_rest {
                        NEVER => "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL",
                        _ => "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL",
                    };
                    self.report(step, Problem::WriterOnly(kind, Member::Item, reader_rest));
                }
                _ => {}
            }
        }
        self.rest(Member::Item, writer, reader)
    }

    /// Compares the rules for the members that neither schema declares.
    fn rest(
        &mut self,
        member: Member,
        writer: &Content,
        reader: &Content,
    ) -> Result<(), SchemaError> {
        let Some((keyword, node)) = reader.rest else {
            return Ok(());
        };
        let pair = self.pair(rest_of(self.writer, writer), node);
        let is_closed = pair.reader == NEVER;
        if pair.writer != ANY && !is_closed {
            let step = match member {
                Member::Property => Step::OtherProperties,
                Member::Item => Step::OtherItems,
            };
            return self.require(step, pair.writer, pair.reader);
        }
        if (self.is_lenient && member == Member::Property)
            || self.holds(pair.writer, pair.reader)?
        {
            return Ok(());
        }
        let kind = match (keyword, is_closed) {
            ("additionalProperties", true) => "ADDITIONAL_PROPERTIES_REMOVED",
            ("additionalProperties", false) => "ADDITIONAL_PROPERTIES_NARROWED",
            ("unevaluatedProperties", true) => "UNEVALUATED_PROPERTIES_REMOVED",
            ("unevaluatedProperties", false) => "UNEVALUATED_PROPERTIES_NARROWED",
            ("unevaluatedItems", true) => "UNEVALUATED_ITEMS_REMOVED",
            ("unevaluatedItems", false) => "UNEVALUATED_ITEMS_NARROWED",
            ("items", false) if reader.tuple.is_empty() => "SCHEMA_ADDED",
            (_, true) => "ADDITIONAL_ITEMS_REMOVED",
            (_, false) => "ADDITIONAL_ITEMS_NARROWED",
        };
        self.report(Step::Here, Problem::Rest(kind, keyword, pair));
        Ok(())
    }
}
