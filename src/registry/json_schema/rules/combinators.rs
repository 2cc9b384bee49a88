//! The rules for `allOf`, `anyOf`, `oneOf` and lists of types.
//!
//! Each part of the reader's `allOf` must follow from a part of the writer's. Each alternative of
//! the writer needs its own alternative in the reader, in any order. After a failure, the most
//! similar counterpart is reported, so that the message names the property that changed.

use std::collections::{BTreeMap, VecDeque};

use super::{Checker, Step};
use crate::format::{INCOMPATIBILITIES_MAX, SchemaError};
use crate::json_schema::model::Combinator::{AllOf, AnyOf, OneOf, Siblings};
use crate::json_schema::model::{Branch, Graph, Node, NodeId};
use crate::json_schema::problem::Problem;
use crate::json_schema::solver::Pair;
use milena_wire::CollectTree as _;

/// An assignment of the writer's alternatives to distinct alternatives of the reader, by index.
struct Matching {
    writers: Vec<Branch>,
    readers: Vec<Branch>,
    reader_of: Vec<Option<usize>>,
    writer_of: Vec<Option<usize>>,
}

impl Matching {
    /// Assigns `reader` to `writer`, and returns the writer's previous reader.
    fn assign(&mut self, writer: usize, reader: usize) -> Option<usize> {
        self.writer_of[reader] = Some(writer);
        self.reader_of[writer].replace(reader)
    }
}

impl Checker<'_> {
    pub(super) fn every_part(
        &mut self,
        writer: NodeId,
        parts: &[Branch],
    ) -> Result<(), SchemaError> {
        let written: &[Branch] = match self.writer.node(writer) {
            Node::Combined(AllOf | Siblings, written) => written,
            _ => &[],
        };
        self.budget.spend(2 * written.len())?;
        let unchanged = by_fingerprint(written);
        for part in parts {
            match unchanged.get(&part.fingerprint) {
                Some(index) if self.holds(written[*index].node, part.node)? => {}
                _ => self.require(Step::Here, writer, part.node)?,
            }
        }
        Ok(())
    }

    pub(super) fn some_part(&mut self, pair: Pair, parts: &[Branch]) -> Result<(), SchemaError> {
        let mut candidates = Vec::from_iter(parts.iter().map(|it| (it.node, pair.reader)));
        let mut problem = Problem::Restriction(pair.reader);
        match (self.writer.node(pair.writer), self.reader.node(pair.reader)) {
            // A value that matches all parts could match several alternatives.
            (Node::Combined(AllOf, _), Node::Combined(OneOf, _)) => {
                candidates.retain(|it| matches!(self.writer.node(it.0), Node::Combined(..)));
                problem = Problem::Exclusive("allOf");
            }
            (_, Node::Combined(_, readers)) => {
                candidates.extend(readers.iter().map(|it| (pair.writer, it.node)))
            }
            (Node::Combined(Siblings, _), Node::Typed(_) | Node::Never) => {
                problem = Problem::Type("TYPE_CHANGED", pair)
            }
            _ => {}
        }
        self.budget.spend(parts.len() + candidates.len())?;
        for (writer, reader) in &candidates {
            if self.holds(*writer, *reader)? {
                return Ok(());
            }
        }
        self.report_closest(&candidates, problem)
    }

    pub(super) fn unions(&mut self, pair: Pair) -> Result<(), SchemaError> {
        if let (Node::Combined(AnyOf, _), Node::Combined(OneOf, _)) =
            (self.writer.node(pair.writer), self.reader.node(pair.reader))
        {
            self.report(Step::Here, Problem::Exclusive("anyOf"));
            return Ok(());
        }
        let matching = self.match_alternatives(pair)?;
        let kind = match (matching.writers.len(), matching.readers.len()) {
            (1, _) | (_, 1) => "TYPE_CHANGED",
            (writers, readers) if writers > readers => "SUM_TYPE_NARROWED",
            _ => "COMBINED_TYPE_SUBSCHEMAS_CHANGED",
        };
        // A union may become one alternative of another, as when a generator makes it nullable.
        if matching.reader_of.contains(&None) {
            for reader in &matching.readers {
                if matches!(self.reader.node(reader.node), Node::Combined(..))
                    && self.holds(pair.writer, reader.node)?
                {
                    return Ok(());
                }
            }
        }
        let readers = unassigned(&matching.readers, &matching.writer_of);
        for writer in unassigned(&matching.writers, &matching.reader_of)
            .into_iter()
            .take(INCOMPATIBILITIES_MAX)
        {
            let candidates = Vec::from_iter(readers.iter().map(|reader| (writer, *reader)));
            self.report_closest(&candidates, Problem::Alternative(kind, writer))?;
        }
        Ok(())
    }

    fn match_alternatives(&mut self, pair: Pair) -> Result<Matching, SchemaError> {
        let writers = alternatives(self.writer, pair.writer);
        let readers = alternatives(self.reader, pair.reader);
        self.budget.spend(2 * (writers.len() + readers.len()))?;
        let mut unchanged = by_fingerprint(&readers);
        let mut matching = Matching {
            reader_of: vec![None; writers.len()],
            writer_of: vec![None; readers.len()],
            writers,
            readers,
        };
        for writer in 0..matching.writers.len() {
            let Branch { node, fingerprint } = matching.writers[writer];
            if let Some(reader) = unchanged.remove(&fingerprint)
                && self.holds(node, matching.readers[reader].node)?
            {
                matching.assign(writer, reader);
            }
        }
        for writer in 0..matching.writers.len() {
            if matching.reader_of[writer].is_none() {
                self.augment(&mut matching, writer)?;
            }
        }
        Ok(matching)
    }

    /// Finds a reader for `start` by a breadth-first search, which may reassign other writers.
    fn augment(&mut self, matching: &mut Matching, start: usize) -> Result<(), SchemaError> {
        self.budget.spend(matching.readers.len() / 8)?;
        let (free, taken): (Vec<_>, Vec<_>) =
            (0..matching.readers.len()).partition(|it| matching.writer_of[*it].is_none());
        let mut reached_from = vec![None; matching.readers.len()];
        let mut queue = VecDeque::from([start]);
        while !free.is_empty()
            && let Some(writer) = queue.pop_front()
        {
            self.budget.spend(matching.readers.len() / 32)?;
            for &reader in free.iter().chain(&taken) {
                if reached_from[reader].is_some()
                    || !self.holds(matching.writers[writer].node, matching.readers[reader].node)?
                {
                    continue;
                }
                reached_from[reader] = Some(writer);
                if let Some(owner) = matching.writer_of[reader] {
                    queue.push_back(owner);
                    continue;
                }
                let mut released = Some(reader);
                while let Some(reader) = released {
                    released = reached_from[reader].and_then(|it| matching.assign(it, reader));
                }
                return Ok(());
            }
        }
        Ok(())
    }

    /// Reports the most similar of some refuted pairs, or `fallback` if none is similar.
    fn report_closest(
        &mut self,
        candidates: &[(NodeId, NodeId)],
        fallback: Problem<'static>,
    ) -> Result<(), SchemaError> {
        let mut closest = None;
        let mut best = 0;
        for &(writer, reader) in candidates {
            let score = self.similarity(writer, reader)?;
            if score > best && !self.holds(writer, reader)? {
                best = score;
                closest = Some((writer, reader));
            }
        }
        match closest {
            Some((writer, reader)) => self.require(Step::Here, writer, reader)?,
            None => self.report(Step::Here, fallback),
        }
        Ok(())
    }

    /// Returns 0 for unrelated subschemas, and more for objects with more common properties.
    fn similarity(&self, writer: NodeId, reader: NodeId) -> Result<usize, SchemaError> {
        self.budget.spend(1)?;
        Ok(
            match (
                main_part(self.writer, writer),
                main_part(self.reader, reader),
            ) {
                (Node::Typed(writer), Node::Typed(reader)) if writer.name != reader.name => {
                    usize::from(matches!(
                        (writer.name, reader.name),
                        ("integer", "number") | ("number", "integer")
                    ))
                }
                (Node::Typed(writer), Node::Typed(reader)) => {
                    match (&writer.content, &reader.content) {
                        (Some(writer), Some(reader)) => {
                            self.budget.spend(writer.properties.cost())?;
                            2 + writer
                                .properties
                                .iter()
                                .filter(|it| reader.properties.contains(it.0))
                                .count()
                        }
                        _ => 2,
                    }
                }
                (Node::Combined(AllOf, _), _)
                | (_, Node::Combined(AllOf, _))
                | (Node::Combined(..), Node::Typed(_)) => 1,
                (writer, reader)
                    if std::mem::discriminant(writer) == std::mem::discriminant(reader) =>
                {
                    2
                }
                _ => 0,
            },
        )
    }
}

/// Returns the `$ref` or type of a schema that also has keywords such as `enum`.
fn main_part(graph: &Graph, id: NodeId) -> &Node {
    match graph.node(id) {
        Node::Combined(Siblings, parts) => graph.node(parts[0].node),
        node => node,
    }
}

fn alternatives(graph: &Graph, node: NodeId) -> Vec<Branch> {
    match graph.node(node) {
        Node::Combined(AnyOf | OneOf, branches) => branches.to_vec(),
        _ => vec![Branch {
            node,
            fingerprint: 0,
        }],
    }
}

fn by_fingerprint(branches: &[Branch]) -> BTreeMap<u32, usize> {
    branches
        .iter()
        .map(|it| it.fingerprint)
        .zip(0..)
        .collect_tree()
}

fn unassigned(branches: &[Branch], counterparts: &[Option<usize>]) -> Vec<NodeId> {
    branches
        .iter()
        .zip(counterparts)
        .filter(|it| it.1.is_none())
        .map(|it| it.0.node)
        .collect()
}
