//! Compares one subschema of the writer with one of the reader, for `report`.
//!
//! The reader may only relax constraints. This module compares types and values, and its children
//! compare combinators, objects and arrays. The verdicts for nested pairs come from `solver`.

mod combinators;
mod content;

use super::model::{ANY, Combinator, Graph, NEVER, Node, NodeId, Relation, Typed};
use super::numbers::{approximate, is_multiple};
use super::patterns::PatternCache;
use super::problem::Problem;
use super::solver::{Pair, Solver};
use crate::format::{Budget, SchemaError};

pub(super) const FINDINGS_MAX: usize = 1_000;

/// The path from a value to one of its parts.
#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Here,
    Property(&'a str),
    OtherProperties,
    Item(usize),
    OtherItems,
}

/// One reason why a pair is incompatible.
pub(super) enum Finding<'a> {
    Problem(Problem<'a>),
    Nested(Pair),
}

/// The state of one compatibility check.
pub(super) struct Checker<'a> {
    writer: &'a Graph,
    reader: &'a Graph,
    is_reader_new: bool,
    is_lenient: bool,
    budget: &'a Budget,
    solver: Solver,
    patterns: PatternCache,
    findings: Vec<(Step<'a>, Finding<'a>)>,
}

impl<'a> Checker<'a> {
    pub(super) fn new(
        new: &'a Graph,
        old: &'a Graph,
        is_lenient: bool,
        budget: &'a Budget,
    ) -> Self {
        Checker {
            writer: old,
            reader: new,
            is_reader_new: true,
            is_lenient,
            budget,
            solver: Solver::default(),
            patterns: PatternCache::default(),
            findings: Vec::new(),
        }
    }

    /// Returns why a pair is incompatible, after deciding all the pairs on which that depends.
    pub(super) fn findings(
        &mut self,
        pair: Pair,
    ) -> Result<Vec<(Step<'a>, Finding<'a>)>, SchemaError> {
        loop {
            self.evaluate(pair)?;
            if self.solver.is_settled() {
                return Ok(std::mem::take(&mut self.findings));
            }
            while let Some(next) = self.solver.advance() {
                self.evaluate(next)?;
                if !self.findings.is_empty() {
                    self.solver.refute();
                }
            }
        }
    }

    fn evaluate(&mut self, pair: Pair) -> Result<(), SchemaError> {
        use Combinator::{AllOf, Siblings};
        self.budget.spend(5)?;
        self.findings.clear();
        if pair.is_reader_new != self.is_reader_new {
            std::mem::swap(&mut self.writer, &mut self.reader);
            self.is_reader_new = pair.is_reader_new;
        }
        match (self.writer.node(pair.writer), self.reader.node(pair.reader)) {
            (Node::Never, _) | (_, Node::Any) | (Node::Conditional, Node::Conditional) => {}
            (_, Node::Combined(AllOf | Siblings, parts)) => self.every_part(pair.writer, parts)?,
            (Node::Combined(AllOf | Siblings, parts), _) => self.some_part(pair, parts)?,
            (Node::Combined(..), _) | (_, Node::Combined(..)) => self.unions(pair)?,
            (Node::Typed(writer), Node::Typed(reader)) => self.typed(pair, writer, reader)?,
            (Node::Values(writer), Node::Values(reader)) => {
                self.budget
                    .spend(writer.iter().map(|it| 2 + it.len() / 64).sum())?;
                if writer.iter().any(|it| reader.binary_search(it).is_err()) {
                    self.report(Step::Here, Problem::Values { writer, reader });
                }
            }
            (Node::Not(writer), Node::Not(reader)) => {
                let exchanged = Pair {
                    writer: self.reader.resolve(*reader),
                    reader: self.writer.resolve(*writer),
                    is_reader_new: !pair.is_reader_new,
                };
                if !self.solver.holds(exchanged)? {
                    self.report(Step::Here, Problem::Negation);
                }
            }
            (Node::Unresolved(writer), Node::Unresolved(reader)) => {
                self.budget.spend(writer.len() / 64)?;
                if writer != reader {
                    self.report(Step::Here, Problem::Type("TYPE_CHANGED", pair));
                }
            }
            _ => self.report(Step::Here, Problem::Type("TYPE_CHANGED", pair)),
        }
        Ok(())
    }

    fn typed(
        &mut self,
        pair: Pair,
        writer: &'a Typed,
        reader: &'a Typed,
    ) -> Result<(), SchemaError> {
        match (writer.name, reader.name) {
            ("integer", "number") => {}
            ("number", "integer") => self.report(Step::Here, Problem::Type("TYPE_NARROWED", pair)),
            _ if writer.name == reader.name => {}
            _ if writer.is_connect_bytes && reader.is_connect_bytes => return Ok(()),
            _ => {
                self.report(Step::Here, Problem::Type("TYPE_CHANGED", pair));
                return Ok(());
            }
        }
        for (constraint, reader) in &reader.constraints {
            let writer = writer
                .constraints
                .iter()
                .find(|it| it.0.keyword == constraint.keyword)
                .map(|it| it.1.as_str());
            self.budget
                .spend(4 + (reader.len() + writer.map_or(0, str::len)) / 16)?;
            if !writer.is_some_and(|writer| is_relaxed(constraint.relation, writer, reader)) {
                self.report(
                    Step::Here,
                    Problem::Constraint {
                        constraint,
                        writer,
                        reader,
                    },
                );
            }
        }
        match (reader.name, &writer.content, &reader.content) {
            ("object", Some(writer), Some(reader)) => self.objects(writer, reader),
            (_, Some(writer), Some(reader)) => self.arrays(writer, reader),
            _ => Ok(()),
        }
    }

    fn pair(&self, writer: NodeId, reader: NodeId) -> Pair {
        Pair {
            writer: self.writer.resolve(writer),
            reader: self.reader.resolve(reader),
            is_reader_new: self.is_reader_new,
        }
    }

    fn holds(&mut self, writer: NodeId, reader: NodeId) -> Result<bool, SchemaError> {
        self.budget.spend(4)?;
        let pair = self.pair(writer, reader);
        Ok(pair.writer == NEVER || pair.reader == ANY || self.solver.holds(pair)?)
    }

    /// Requires a nested pair to be compatible.
    fn require(
        &mut self,
        step: Step<'a>,
        writer: NodeId,
        reader: NodeId,
    ) -> Result<(), SchemaError> {
        if !self.holds(writer, reader)? && self.findings.len() < FINDINGS_MAX {
            self.findings
                .push((step, Finding::Nested(self.pair(writer, reader))));
        }
        Ok(())
    }

    fn report(&mut self, step: Step<'a>, problem: Problem<'a>) {
        if self.findings.len() < FINDINGS_MAX {
            self.findings.push((step, Finding::Problem(problem)));
        }
    }
}

fn is_relaxed(relation: Relation, writer: &str, reader: &str) -> bool {
    match relation {
        _ if writer == reader => true,
        Relation::AtLeast => approximate(reader) >= approximate(writer),
        Relation::AtMost => approximate(reader) <= approximate(writer),
        Relation::Divides => is_multiple(writer, reader),
        Relation::Equals => false,
    }
}
