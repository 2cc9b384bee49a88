//! Decides whether one Avro schema reads the data of another, by the rules of Java's
//! `SchemaCompatibility`.
//!
//! A pair of named types is assumed to be compatible while it is being compared, which ends the
//! recursion of cyclic types. Its problems are reported once, at the first path that reaches it.
//! For a problem inside a branch of a union, Java reports only the union; this module reports
//! the cause.

use std::collections::BTreeSet;
use std::mem;

use super::explanation::{Problem, Roles};
use super::model::{Body, Definition, DefinitionId, Field, Members, Model, Type, abbreviate};
use crate::format::{Budget, Direction, INCOMPATIBILITIES_MAX, Incompatibility, SchemaError};

const DEPTH_MAX: usize = 256;
const PAIRS_MAX: usize = 100_000;

type Result<T = ()> = std::result::Result<T, SchemaError>;
/// A type of the reader and a type of the writer.
type Pair = (DefinitionId, DefinitionId);

pub(super) fn check(
    new: &Model,
    old: &Model,
    direction: Direction,
    budget: &Budget,
) -> Result<Vec<Incompatibility>> {
    let (reader, writer) = match direction {
        Direction::Backward => (new, old),
        Direction::Forward => (old, new),
    };
    let mut checker = Checker {
        roles: Roles {
            reader,
            writer,
            direction,
        },
        budget,
        mode: Mode::Report,
        assumed: BTreeSet::new(),
        assumed_order: Vec::new(),
        refuted: BTreeSet::new(),
        path: Vec::new(),
        found: Vec::new(),
    };
    if let Type::Named(id) = new.root {
        checker
            .path
            .push(Step::Name(&new.definitions[id].name.simple));
    }
    checker.compare(&reader.root, &writer.root)?;
    Ok(checker.found)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Report,
    /// The checker is trying one of several branches of a union, and reports nothing.
    Trial,
    FailedTrial,
}

enum Step<'a> {
    Name(&'a str),
    Items,
    Values,
}

struct Checker<'a> {
    roles: Roles<'a>,
    budget: &'a Budget,
    mode: Mode,
    /// The pairs that are compatible, are being compared, or have been reported.
    assumed: BTreeSet<Pair>,
    assumed_order: Vec<Pair>,
    /// The pairs that failed in a trial.
    refuted: BTreeSet<Pair>,
    /// The current place, with the names of the new schema.
    path: Vec<Step<'a>>,
    found: Vec<Incompatibility>,
}

impl<'a> Checker<'a> {
    fn compare(&mut self, reader: &'a Type, writer: &'a Type) -> Result {
        for branch in writer.branches() {
            if self.is_finished() {
                break;
            }
            self.budget.spend(1)?;
            match self.select_branch(reader, branch)? {
                Some(selected) => self.compare_contents(selected, branch)?,
                None => self.report(Problem::Type {
                    reader,
                    writer,
                    branch,
                })?,
            }
        }
        Ok(())
    }

    /// Returns the branch of `reader` that reads `writer`, or else the one that is most similar.
    fn select_branch(&mut self, reader: &'a Type, writer: &'a Type) -> Result<Option<&'a Type>> {
        self.budget.spend(reader.branches().len())?;
        let mut selected = None;
        for branch in reader.branches() {
            if !self.is_same_kind(branch, writer) {
                continue;
            }
            let (Type::Union(_), Type::Named(read), Type::Named(written)) =
                (reader, branch, writer)
            else {
                return Ok(Some(branch));
            };
            let (read, written) = self.definitions((*read, *written));
            if !self.accepts_name(read, written)? {
                continue;
            }
            // The caller compares the selected branch, so only its alternatives need a trial.
            let alternative = if selected.is_none() || read.name == written.name {
                selected.replace(branch)
            } else {
                Some(branch)
            };
            if let Some(alternative) = alternative
                && self.passes_trial(alternative, writer)?
            {
                return Ok(Some(alternative));
            }
        }
        Ok(selected)
    }

    fn is_same_kind(&self, reader: &Type, writer: &Type) -> bool {
        match (reader, writer) {
            (Type::Primitive(reader, _), Type::Primitive(writer, _)) => reader.reads(*writer),
            (Type::Named(reader), Type::Named(writer)) => {
                let (reader, writer) = self.definitions((*reader, *writer));
                mem::discriminant(&reader.body) == mem::discriminant(&writer.body)
            }
            _ => mem::discriminant(reader) == mem::discriminant(writer),
        }
    }

    fn accepts_name(&self, reader: &Definition, writer: &Definition) -> Result<bool> {
        self.budget.spend(reader.aliases.len())?;
        Ok(reader.name.simple == writer.name.simple || reader.aliases.contains(&writer.name))
    }

    fn passes_trial(&mut self, reader: &'a Type, writer: &'a Type) -> Result<bool> {
        let outer_mode = mem::replace(&mut self.mode, Mode::Trial);
        let assumed_count = self.assumed_order.len();
        self.compare_contents(reader, writer)?;
        let has_passed = mem::replace(&mut self.mode, outer_mode) == Mode::Trial;
        if !has_passed {
            // These pairs may have passed only because the failed one was assumed.
            for pair in self.assumed_order.drain(assumed_count..) {
                self.assumed.remove(&pair);
            }
        }
        Ok(has_passed)
    }

    /// Compares two types of the same kind that are not unions.
    fn compare_contents(&mut self, reader: &'a Type, writer: &'a Type) -> Result {
        match (reader, writer) {
            (Type::Array(reader, _), Type::Array(writer, _)) => {
                self.within(Step::Items, |this| this.compare(reader, writer))
            }
            (Type::Map(reader, _), Type::Map(writer, _)) => {
                self.within(Step::Values, |this| this.compare(reader, writer))
            }
            (Type::Named(reader), Type::Named(writer)) => self.compare_once((*reader, *writer)),
            _ => Ok(()),
        }
    }

    fn compare_once(&mut self, pair: Pair) -> Result {
        self.budget.spend(4)?;
        if self.mode == Mode::Trial && self.refuted.contains(&pair) {
            self.mode = Mode::FailedTrial;
            return Ok(());
        }
        if !self.assumed.insert(pair) {
            return Ok(());
        }
        self.assumed_order.push(pair);
        if self.assumed.len() + self.refuted.len() > PAIRS_MAX {
            return Err(SchemaError::TooComplex(
                "checking it compares more than 100,000 pairs of types",
            ));
        }
        let (reader, writer) = self.definitions(pair);
        if self.path.is_empty() {
            let step = Step::Name(&self.roles.newer(reader, writer).name.simple);
            self.within(step, |this| this.compare_definitions(reader, writer))?;
        } else {
            self.compare_definitions(reader, writer)?;
        }
        if self.mode == Mode::FailedTrial {
            self.refuted.insert(pair);
        }
        Ok(())
    }

    fn compare_definitions(&mut self, reader: &'a Definition, writer: &'a Definition) -> Result {
        if !self.accepts_name(reader, writer)? {
            self.report(Problem::Name {
                reader: &reader.name,
                writer: &writer.name,
            })?;
        }
        match (&reader.body, &writer.body) {
            (
                Body::Record { fields, .. },
                Body::Record {
                    fields: written, ..
                },
            ) => {
                for field in fields.all() {
                    if self.is_finished() {
                        break;
                    }
                    self.compare_field(field, written)?;
                }
            }
            (
                Body::Enum { symbols, default },
                Body::Enum {
                    symbols: written, ..
                },
            ) if default.as_ref().and_then(|it| symbols.get(it)).is_none() => {
                self.budget.spend(2 * written.all().len())?;
                let missing: Vec<&str> = written
                    .all()
                    .iter()
                    .map(|it| &**it)
                    .filter(|it| symbols.get(it).is_none())
                    .collect();
                if !missing.is_empty() {
                    self.report(Problem::Symbols(&missing))?;
                }
            }
            (&Body::Fixed { size: reader }, &Body::Fixed { size: writer }) if reader != writer => {
                self.report(Problem::Size { reader, writer })?;
            }
            _ => {}
        }
        Ok(())
    }

    fn compare_field(&mut self, field: &'a Field, written: &'a Members<Field>) -> Result {
        self.budget.spend(2 * (1 + field.aliases.len()))?;
        let mut sources = std::iter::once(&field.name)
            .chain(&field.aliases)
            .filter_map(|name| written.get(name));
        let problem = match (sources.next(), sources.next()) {
            (None, _) if field.default.is_some() => return Ok(()),
            (None, _) => Problem::NoDefault(field),
            (Some(first), Some(second)) => Problem::AmbiguousAlias {
                first: &first.name,
                second: &second.name,
            },
            (Some(source), None) => {
                let step = Step::Name(&self.roles.newer(field, source).name);
                return self.within(step, |this| this.compare(&field.schema, &source.schema));
            }
        };
        self.within(Step::Name(&field.name), |this| this.report(problem))
    }

    /// Runs `action` one level deeper. Every recursion of the checker passes through this limit.
    fn within(&mut self, step: Step<'a>, action: impl FnOnce(&mut Self) -> Result) -> Result {
        if self.path.len() > DEPTH_MAX {
            return Err(SchemaError::TooComplex(
                "its types have more than 256 levels",
            ));
        }
        self.path.push(step);
        action(self)?;
        self.path.pop();
        Ok(())
    }

    fn report(&mut self, problem: Problem<'_>) -> Result {
        if self.mode != Mode::Report {
            self.mode = Mode::FailedTrial;
        } else if !self.is_finished() {
            self.budget.spend(100 + self.path.len())?;
            self.found
                .push(self.roles.explain(problem, self.path_text()));
        }
        Ok(())
    }

    fn path_text(&self) -> String {
        let mut text = String::new();
        if !matches!(self.path.first(), Some(Step::Name(_))) {
            text.push_str("(root)");
        }
        for step in &self.path {
            match step {
                Step::Name(name) if text.is_empty() => text.push_str(&abbreviate(name)),
                Step::Name(name) => text.extend([".", &abbreviate(name)]),
                Step::Items => text.push_str("[]"),
                Step::Values => text.push_str("{}"),
            }
        }
        text
    }

    fn is_finished(&self) -> bool {
        self.mode == Mode::FailedTrial || self.found.len() >= INCOMPATIBILITIES_MAX
    }

    fn definitions(&self, (reader, writer): Pair) -> (&'a Definition, &'a Definition) {
        (
            &self.roles.reader.definitions[reader],
            &self.roles.writer.definitions[writer],
        )
    }
}
