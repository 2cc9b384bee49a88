//! The graph that `compiler` builds and `rules` compares. It has the same form for every draft, and
//! contains only the keywords that affect compatibility.
//!
//! Invariant: in a finished graph, no alias points to another alias.

use crate::json::Quoted;

pub(super) type NodeId = u32;
/// The node of the schema `true`.
pub(super) const ANY: NodeId = 0;
/// The node of the schema `false`.
pub(super) const NEVER: NodeId = 1;

#[derive(Debug)]
pub(super) struct Graph {
    pub nodes: Vec<Node>,
    pub root: NodeId,
}

impl Graph {
    /// Returns the target of an alias, or `id` for another node.
    pub(super) fn resolve(&self, id: NodeId) -> NodeId {
        match self.nodes[id as usize] {
            Node::Alias(target) => target,
            _ => id,
        }
    }

    pub(super) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[self.resolve(id) as usize]
    }
}

#[derive(Debug)]
pub(super) enum Node {
    Any,
    Never,
    Alias(NodeId),
    /// A `$ref` whose target is unavailable. It is compatible with an equal reference.
    Unresolved(Box<str>),
    Typed(Box<Typed>),
    /// The sorted, normalized values of `enum` or `const`.
    Values(Box<[String]>),
    Not(NodeId),
    /// `if`, `then` and `else`. Confluent's registry does not compare their contents.
    Conditional,
    /// Two or more subschemas.
    Combined(Combinator, Box<[Branch]>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Combinator {
    /// Keywords of one schema that all apply, such as `type` and `enum`.
    Siblings,
    AllOf,
    /// `anyOf`, or a list of types.
    AnyOf,
    OneOf,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Branch {
    pub node: NodeId,
    /// A hash of the text, which selects the branch of another version to try first.
    pub fingerprint: u32,
}

/// One type with its constraints.
#[derive(Debug)]
pub(super) struct Typed {
    pub name: &'static str,
    /// Kafka Connect writes bytes as a string or, for a decimal, as a number.
    pub is_connect_bytes: bool,
    /// The constraints, with the JSON text of their values.
    pub constraints: Box<[(&'static Constraint, String)]>,
    pub content: Option<Box<Content>>,
}

/// The members of an object or the items of an array.
#[derive(Debug, Default)]
pub(super) struct Content {
    pub properties: Table<Property>,
    pub required: Table<()>,
    pub patterns: Box<[(Box<str>, NodeId)]>,
    pub dependent_names: Table<Table<()>>,
    pub dependent_schemas: Table<NodeId>,
    pub tuple: Box<[NodeId]>,
    /// The keyword and schema for the properties or items that nothing above describes.
    pub rest: Option<(&'static str, NodeId)>,
}

#[derive(Debug)]
pub(super) struct Property {
    pub node: NodeId,
    pub has_default: bool,
}

/// An immutable map. A small one takes much less memory than a `BTreeMap`.
#[derive(Debug)]
pub(super) struct Table<T>(Box<[(Box<str>, T)]>);

impl<T> Table<T> {
    pub(super) fn get(&self, name: &str) -> Option<&T> {
        let index = self.0.binary_search_by(|(key, _)| (**key).cmp(name)).ok()?;
        Some(&self.0[index].1)
    }

    pub(super) fn contains(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        self.0.iter().map(|(name, value)| (&**name, value))
    }

    /// Returns the budget steps for looking up every name in another table.
    pub(super) fn cost(&self) -> usize {
        self.iter().map(|(name, _)| 2 + name.len() / 64).sum()
    }
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Table(Box::default())
    }
}

impl<'a, T> FromIterator<(&'a str, T)> for Table<T> {
    fn from_iter<I: IntoIterator<Item = (&'a str, T)>>(entries: I) -> Self {
        let mut entries = Vec::from_iter(entries);
        entries.sort_unstable_by_key(|entry| entry.0);
        entries.dedup_by_key(|entry| entry.0);
        Table(
            entries
                .into_iter()
                .map(|(name, value)| (name.into(), value))
                .collect(),
        )
    }
}

/// A keyword that restricts a type with one value.
#[derive(Debug)]
pub(super) struct Constraint {
    pub keyword: &'static str,
    pub relation: Relation,
    /// The error type if only the reader has the keyword.
    pub added: &'static str,
    /// The error type if the reader's value is stricter.
    pub tightened: &'static str,
}

/// How the reader's value must relate to the writer's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    AtLeast,
    AtMost,
    Divides,
    Equals,
}

macro_rules! constraints {
    ($($keyword:literal $relation:ident $prefix:literal $suffix:literal,)*) => {
        &[$(Constraint {
            keyword: $keyword,
            relation: Relation::$relation,
            added: concat!($prefix, "_ADDED"),
            tightened: concat!($prefix, "_", $suffix),
        }),*]
    };
}

/// Returns the constraints that apply to a type.
pub(super) fn constraints_of(type_name: &str) -> &'static [Constraint] {
    match type_name {
        "string" => constraints![
            "maxLength" AtLeast "MAX_LENGTH" "DECREASED",
            "minLength" AtMost "MIN_LENGTH" "INCREASED",
            "pattern" Equals "PATTERN" "CHANGED",
        ],
        "number" | "integer" => constraints![
            "maximum" AtLeast "MAXIMUM" "DECREASED",
            "minimum" AtMost "MINIMUM" "INCREASED",
            "exclusiveMaximum" AtLeast "EXCLUSIVE_MAXIMUM" "DECREASED",
            "exclusiveMinimum" AtMost "EXCLUSIVE_MINIMUM" "INCREASED",
            "multipleOf" Divides "MULTIPLE_OF" "CHANGED",
        ],
        "array" => constraints![
            "maxItems" AtLeast "MAX_ITEMS" "DECREASED",
            "minItems" AtMost "MIN_ITEMS" "INCREASED",
            "maxContains" AtLeast "MAX_CONTAINS" "DECREASED",
            "minContains" AtMost "MIN_CONTAINS" "INCREASED",
            "uniqueItems" Equals "UNIQUE_ITEMS" "ADDED",
        ],
        "object" => constraints![
            "maxProperties" AtLeast "MAX_PROPERTIES" "DECREASED",
            "minProperties" AtMost "MIN_PROPERTIES" "INCREASED",
        ],
        _ => &[],
    }
}

/// Shortens a part of a schema for a message.
pub(super) fn abbreviate(text: &str) -> String {
    match text.char_indices().nth(120) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Shortens and quotes a name for a message.
pub(super) fn quote(text: &str) -> String {
    Quoted(&abbreviate(text)).to_string()
}
