//! Builds the graph of the subschemas that are reachable from a schema's root.
//!
//! Invariant: each subschema is compiled once, from a work list, however many references it has.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hasher};
use std::ptr;

use super::keywords::{TYPES, as_list, is_schema, members};
use super::model::{
    ANY, Branch, Combinator, Content, Graph, NEVER, Node, NodeId, Property, Table, Typed,
    constraints_of,
};
use super::numbers::Comparable;
use super::references::{Location, Resolver};
use crate::format::{Budget, SchemaError};
use crate::json::Json;

const NODES_MAX: usize = 60_000;
const ARRAY_KEYWORDS: &[&str] = &[
    "items",
    "prefixItems",
    "additionalItems",
    "unevaluatedItems",
    "contains",
];
const OBJECT_KEYWORDS: &[&str] = &[
    "properties",
    "required",
    "patternProperties",
    "additionalProperties",
    "unevaluatedProperties",
    "propertyNames",
    "dependencies",
    "dependentRequired",
    "dependentSchemas",
];

struct Compiler<'a> {
    resolver: Resolver<'a>,
    budget: &'a Budget,
    nodes: Vec<Node>,
    ids: BTreeMap<*const Json, NodeId>,
    pending: Vec<(NodeId, Location<'a>)>,
}

pub(super) fn compile<'a>(
    resolver: Resolver<'a>,
    budget: &'a Budget,
) -> Result<Graph, SchemaError> {
    let document = resolver.root();
    let mut compiler = Compiler {
        resolver,
        budget,
        nodes: vec![Node::Any, Node::Never],
        ids: BTreeMap::new(),
        pending: Vec::new(),
    };
    let root = compiler.schedule(document)?;
    while let Some((id, at)) = compiler.pending.pop() {
        compiler.nodes[id as usize] = compiler.schema(at)?;
    }
    compiler.collapse_aliases()?;
    Ok(Graph {
        nodes: compiler.nodes,
        root,
    })
}

impl<'a> Compiler<'a> {
    fn add(&mut self, node: Node) -> Result<NodeId, SchemaError> {
        self.budget.spend(15)?;
        if self.nodes.len() >= NODES_MAX {
            return Err(SchemaError::TooComplex(
                "it has more than 60,000 subschemas",
            ));
        }
        self.nodes.push(node);
        Ok(self.nodes.len() as NodeId - 1)
    }

    /// Returns the id of a subschema, which may be compiled later.
    fn schedule(&mut self, at: Location<'a>) -> Result<NodeId, SchemaError> {
        if members(Some(at.json)).next().is_none() {
            return Ok(if *at.json == Json::Bool(false) {
                NEVER
            } else {
                ANY
            });
        }
        if let Some(id) = self.ids.get(&ptr::from_ref(at.json)) {
            return Ok(*id);
        }
        let id = self.add(Node::Alias(ANY))?;
        self.ids.insert(at.json, id);
        self.pending.push((id, at));
        Ok(id)
    }

    fn child(&mut self, parent: Location<'a>, json: &'a Json) -> Result<NodeId, SchemaError> {
        self.schedule(self.resolver.enter(parent, json))
    }

    fn schema(&mut self, at: Location<'a>) -> Result<Node, SchemaError> {
        // A pointer can lead below an unknown keyword, which indexing has not validated.
        self.resolver.validate(at)?;
        let mut parts = Vec::new();
        for reference in ["$ref", "$recursiveRef", "$dynamicRef"]
            .iter()
            .filter_map(|it| at.text(it))
        {
            parts.push(match self.resolver.resolve(at, reference)? {
                Some(target) => Node::Alias(self.schedule(target)?),
                None => Node::Unresolved(reference.into()),
            });
        }
        if !at.is_bare_reference() {
            parts.extend(self.types(at)?);
            let lists = [
                at.get("enum").map(as_list),
                at.get("const").map(std::slice::from_ref),
            ];
            for values in lists.into_iter().flatten() {
                parts.push(self.values(values)?);
            }
            parts.extend(self.applicators(at)?);
        }
        self.combine(Combinator::Siblings, parts)
    }

    fn values(&self, values: &[Json]) -> Result<Node, SchemaError> {
        let mut texts = BTreeSet::new();
        for value in values {
            let text = Comparable(value).to_string();
            self.budget.spend(4 + text.len())?;
            texts.insert(text);
        }
        Ok(Node::Values(texts.into_iter().collect()))
    }

    fn applicators(&mut self, at: Location<'a>) -> Result<Vec<Node>, SchemaError> {
        let mut parts = Vec::new();
        for (keyword, combinator) in [
            ("allOf", Combinator::AllOf),
            ("anyOf", Combinator::AnyOf),
            ("oneOf", Combinator::OneOf),
        ] {
            if let Some(list) = at.get(keyword) {
                parts.push(combined(combinator, self.branches(at, as_list(list))?));
            }
        }
        if let Some(negated) = at.get("not") {
            parts.push(Node::Not(self.child(at, negated)?));
        }
        if at.get("if").is_some() {
            parts.push(Node::Conditional);
        }
        // These subschemas are not compared, but their references must resolve.
        for json in ["if", "then", "else", "contains", "propertyNames"]
            .iter()
            .filter_map(|it| at.get(it))
        {
            self.child(at, json)?;
        }
        Ok(parts)
    }

    fn branches(&mut self, at: Location<'a>, list: &'a [Json]) -> Result<Vec<Branch>, SchemaError> {
        let mut seen = BTreeSet::new();
        let mut branches = Vec::new();
        for json in list {
            let text = Comparable(json).to_string();
            self.budget.spend(2 + text.len() / 2)?;
            let mut hasher = DefaultHasher::new();
            hasher.write(text.as_bytes());
            if seen.insert(text) {
                branches.push(Branch {
                    node: self.child(at, json)?,
                    fingerprint: hasher.finish() as u32,
                });
            }
        }
        Ok(branches)
    }

    fn combine(
        &mut self,
        combinator: Combinator,
        mut parts: Vec<Node>,
    ) -> Result<Node, SchemaError> {
        if parts.len() == 1 {
            return Ok(parts.remove(0));
        }
        let mut branches = Vec::new();
        for (fingerprint, part) in (0..).zip(parts) {
            branches.push(Branch {
                node: self.add(part)?,
                fingerprint,
            });
        }
        Ok(combined(combinator, branches))
    }

    /// Without `type`, the keywords imply the type, as in Confluent's registry.
    fn types(&mut self, at: Location<'a>) -> Result<Vec<Node>, SchemaError> {
        let declared = at.get("type").map(as_list);
        let nodes = TYPES
            .into_iter()
            .filter(|name| match declared {
                Some(names) => names.iter().any(|it| it.as_str() == Some(name)),
                None => implies_type(at, name),
            })
            .map(|name| self.typed(at, name))
            .collect::<Result<_, _>>()?;
        match declared {
            Some(_) => Ok(vec![self.combine(Combinator::AnyOf, nodes)?]),
            None => Ok(nodes),
        }
    }

    fn typed(&mut self, at: Location<'a>, name: &'static str) -> Result<Node, SchemaError> {
        let constraints = constraints_of(name)
            .iter()
            .filter_map(|constraint| match at.get(constraint.keyword)? {
                // Confluent's registry ignores draft 4's flags for exclusive bounds.
                Json::Bool(is_set) if !is_set || name != "array" => None,
                value => Some((constraint, value.to_string())),
            })
            .collect();
        let content = match name {
            "object" => Some(Box::new(self.object(at)?)),
            "array" => Some(Box::new(self.array(at)?)),
            _ => None,
        };
        let is_connect_bytes = at.json.get("connect.type").and_then(Json::as_str) == Some("bytes");
        Ok(Node::Typed(Box::new(Typed {
            name,
            is_connect_bytes,
            constraints,
            content,
        })))
    }

    fn object(&mut self, at: Location<'a>) -> Result<Content, SchemaError> {
        let dependencies =
            |keyword| members(at.get("dependencies")).chain(members(at.get(keyword)));
        Ok(Content {
            properties: members(at.get("properties"))
                .map(|(name, json)| {
                    let node = self.child(at, json)?;
                    let has_default = json.get("default").is_some();
                    Ok((name, Property { node, has_default }))
                })
                .collect::<Result<_, _>>()?,
            required: at.get("required").map(names).unwrap_or_default(),
            patterns: members(at.get("patternProperties"))
                .map(|(pattern, json)| Ok((pattern.into(), self.child(at, json)?)))
                .collect::<Result<_, _>>()?,
            dependent_names: dependencies("dependentRequired")
                .filter(|(_, json)| !is_schema(json))
                .map(|(name, json)| (name, names(json)))
                .collect(),
            dependent_schemas: dependencies("dependentSchemas")
                .filter(|(_, json)| is_schema(json))
                .map(|(name, json)| Ok((name, self.child(at, json)?)))
                .collect::<Result<_, _>>()?,
            tuple: Box::default(),
            rest: self.rest(at, &["additionalProperties", "unevaluatedProperties"])?,
        })
    }

    fn array(&mut self, at: Location<'a>) -> Result<Content, SchemaError> {
        let tuple = at
            .get("prefixItems")
            .or(at.get("items"))
            .and_then(Json::as_array)
            .unwrap_or_default();
        Ok(Content {
            tuple: tuple
                .iter()
                .map(|json| self.child(at, json))
                .collect::<Result<_, _>>()?,
            rest: self.rest(at, &["items", "additionalItems", "unevaluatedItems"])?,
            ..Content::default()
        })
    }

    /// Returns the first of the keywords whose value is a schema.
    fn rest(
        &mut self,
        at: Location<'a>,
        keywords: &[&'static str],
    ) -> Result<Option<(&'static str, NodeId)>, SchemaError> {
        for keyword in keywords {
            if let Some(json) = at.get(keyword).filter(|it| is_schema(it)) {
                return Ok(Some((keyword, self.child(at, json)?)));
            }
        }
        Ok(None)
    }

    /// Points every alias at the end of its chain. A cycle in a stored schema accepts any value.
    fn collapse_aliases(&mut self) -> Result<(), SchemaError> {
        for mut end in 0..self.nodes.len() as NodeId {
            let mut chain = BTreeSet::new();
            while let Node::Alias(next) = self.nodes[end as usize] {
                if chain.insert(end) {
                    end = next;
                } else if self.resolver.is_new(self.resolver.root()) {
                    let place = self
                        .ids
                        .iter()
                        .find(|it| *it.1 == end)
                        .map_or(ptr::null(), |it| *it.0);
                    let cause = "$ref leads to a cycle of references that contains no schema";
                    return Err(self.resolver.invalid(place, cause));
                } else {
                    end = ANY;
                }
            }
            for id in chain {
                self.nodes[id as usize] = Node::Alias(end);
            }
        }
        Ok(())
    }
}

fn combined(combinator: Combinator, branches: Vec<Branch>) -> Node {
    match (combinator, branches.as_slice()) {
        (Combinator::AnyOf | Combinator::OneOf, []) => Node::Alias(NEVER),
        (_, []) => Node::Alias(ANY),
        (_, [only]) => Node::Alias(only.node),
        _ => Node::Combined(combinator, branches.into()),
    }
}

fn implies_type(at: Location<'_>, name: &str) -> bool {
    let structural = match name {
        "integer" => return false,
        "array" => ARRAY_KEYWORDS,
        "object" => OBJECT_KEYWORDS,
        _ => &[],
    };
    constraints_of(name)
        .iter()
        .map(|it| &it.keyword)
        .chain(structural)
        .any(|keyword| at.get(keyword).is_some())
}

fn names(list: &Json) -> Table<()> {
    as_list(list)
        .iter()
        .filter_map(|name| Some((name.as_str()?, ())))
        .collect()
}
