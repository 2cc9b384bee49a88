//! The types of a parsed Avro schema. The parser builds them, and the other modules read them.
//!
//! Named types are stored in a table, so a [`Type`] is no deeper than its JSON. A traversal that
//! follows [`Type::Named`] can meet cycles and long chains, and must limit its own depth.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// An index into [`Model::definitions`].
pub(super) type DefinitionId = usize;
/// Compact JSON, which takes a fraction of the memory of a parsed value.
pub(super) type JsonText = Box<str>;
/// The attributes that Avro does not reserve, including `logicalType`, in their original order.
pub(super) type Properties = Box<[(Box<str>, JsonText)]>;

#[derive(Debug)]
pub(super) struct Model {
    pub root: Type,
    pub definitions: Vec<Definition>,
    pub ids: BTreeMap<Name, DefinitionId>,
    /// The number of leading definitions that come from references.
    pub referenced_count: usize,
}

#[derive(Debug, PartialEq)]
pub(super) enum Type {
    Primitive(Primitive, Properties),
    Array(Box<Type>, Properties),
    Map(Box<Type>, Properties),
    /// No branch is a union.
    Union(Box<[Type]>),
    Named(DefinitionId),
}

/// Whether a union has several branches besides null.
pub(super) fn needs_branch_name(branches: &[Type]) -> bool {
    branches.iter().filter(|it| !it.is_null()).nth(1).is_some()
}

impl Type {
    pub(super) fn is_null(&self) -> bool {
        matches!(self, Type::Primitive(Primitive::Null, _))
    }

    /// Returns the branches of a union, or any other type as its only branch.
    pub(super) fn branches(&self) -> &[Type] {
        match self {
            Type::Union(branches) => branches,
            other => std::slice::from_ref(other),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Primitive {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
}

impl Primitive {
    pub(super) fn from_keyword(keyword: &str) -> Option<Primitive> {
        use Primitive::*;
        [Null, Boolean, Int, Long, Float, Double, Bytes, String]
            .into_iter()
            .find(|it| it.keyword() == keyword)
    }

    pub(super) fn keyword(self) -> &'static str {
        match self {
            Primitive::Null => "null",
            Primitive::Boolean => "boolean",
            Primitive::Int => "int",
            Primitive::Long => "long",
            Primitive::Float => "float",
            Primitive::Double => "double",
            Primitive::Bytes => "bytes",
            Primitive::String => "string",
        }
    }

    /// Returns whether `writer` is this type or can be promoted to it.
    pub(super) fn reads(self, writer: Primitive) -> bool {
        use Primitive::*;
        match (self, writer) {
            (Long, Int) | (Float, Int | Long) | (Double, Int | Long | Float) => true,
            (Bytes, String) | (String, Bytes) => true,
            _ => self == writer,
        }
    }
}

/// A full name. An inherited namespace is shared, because a long one can apply to many names.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub simple: Box<str>,
    /// Empty for the null namespace.
    pub namespace: Arc<str>,
}

impl Name {
    /// Splits a name that contains a dot, and places any other name in `enclosing`.
    pub(super) fn new(text: &str, enclosing: &Arc<str>) -> Name {
        let (namespace, simple) = match text.rsplit_once('.') {
            Some((namespace, simple)) => (namespace.into(), simple.into()),
            None => (enclosing.clone(), text.into()),
        };
        Name { simple, namespace }
    }

    /// Returns the spelling of this name inside the namespace `enclosing`.
    pub(super) fn relative_to(&self, enclosing: &str) -> Cow<'_, str> {
        let is_keyword = Primitive::from_keyword(&self.simple).is_some()
            || ["record", "enum", "fixed", "array", "map", "union"].contains(&&*self.simple);
        if *self.namespace == *enclosing && (enclosing.is_empty() || !is_keyword) {
            Cow::Borrowed(&self.simple)
        } else {
            Cow::Owned(format!("{}.{}", self.namespace, self.simple))
        }
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.relative_to(""))
    }
}

/// A named type.
#[derive(Debug)]
pub(super) struct Definition {
    pub name: Name,
    pub aliases: Box<[Name]>,
    pub doc: Option<Box<str>>,
    pub properties: Properties,
    pub body: Body,
}

impl Definition {
    /// Whether two definitions of a name differ at most in their documentation and aliases.
    pub(super) fn is_alike(&self, other: &Definition) -> bool {
        let is_same_field = |(own, other): (&Field, &Field)| {
            (&own.name, &own.schema, &own.default, own.order)
                == (&other.name, &other.schema, &other.default, other.order)
                && BTreeSet::from_iter(&own.properties) == BTreeSet::from_iter(&other.properties)
        };
        BTreeSet::from_iter(&self.properties) == BTreeSet::from_iter(&other.properties)
            && match (&self.body, &other.body) {
                (Body::Record { fields: own, .. }, Body::Record { fields: other, .. }) => {
                    own.all().len() == other.all().len()
                        && own.all().iter().zip(other.all()).all(is_same_field)
                }
                (Body::Enum { symbols: own, .. }, Body::Enum { symbols: other, .. }) => {
                    own.all() == other.all()
                }
                (Body::Fixed { size: own }, Body::Fixed { size: other }) => own == other,
                _ => false,
            }
    }
}

#[derive(Debug)]
pub(super) enum Body {
    Record {
        fields: Members<Field>,
        is_error: bool,
    },
    Enum {
        symbols: Members<Box<str>>,
        default: Option<Box<str>>,
    },
    Fixed {
        size: u32,
    },
}

impl Body {
    pub(super) fn keyword(&self) -> &'static str {
        match self {
            Body::Record { is_error: true, .. } => "error",
            Body::Record { .. } => "record",
            Body::Enum { .. } => "enum",
            Body::Fixed { .. } => "fixed",
        }
    }
}

#[derive(Debug)]
pub(super) struct Field {
    pub name: Box<str>,
    pub schema: Type,
    pub doc: Option<Box<str>>,
    /// This may not match the type. A default that omits fields of a record
    /// stands for their defaults, and that expansion may be infinite.
    pub default: Option<JsonText>,
    /// `None` is ascending.
    pub order: Option<&'static str>,
    pub aliases: Box<[Box<str>]>,
    pub properties: Properties,
}

impl AsRef<str> for Field {
    fn as_ref(&self) -> &str {
        &self.name
    }
}

/// Fields or symbols in their declared order, with an index of their unique names.
#[derive(Debug)]
pub(super) struct Members<T> {
    items: Box<[T]>,
    by_name: Box<[usize]>,
}

impl<T: AsRef<str>> Members<T> {
    /// Indexes the items, or returns a name that occurs twice.
    pub(super) fn new(items: Box<[T]>) -> Result<Self, Box<str>> {
        let name = |index: usize| items[index].as_ref();
        let mut by_name: Box<[usize]> = (0..items.len()).collect();
        by_name.sort_unstable_by_key(|&index| name(index));
        match by_name.windows(2).find(|it| name(it[0]) == name(it[1])) {
            Some(pair) => Err(name(pair[0]).into()),
            None => Ok(Members { items, by_name }),
        }
    }

    pub(super) fn all(&self) -> &[T] {
        &self.items
    }

    pub(super) fn get(&self, name: &str) -> Option<&T> {
        self.position(name).map(|index| &self.items[index])
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let rank = self
            .by_name
            .binary_search_by_key(&name, |&index| self.items[index].as_ref())
            .ok()?;
        Some(self.by_name[rank])
    }
}

impl Model {
    /// Returns the name of a union's branch in Avro's JSON encoding.
    pub(super) fn branch_name(&self, branch: &Type) -> Cow<'_, str> {
        match branch {
            Type::Primitive(primitive, _) => primitive.keyword().into(),
            Type::Array(..) => "array".into(),
            Type::Map(..) => "map".into(),
            Type::Union(_) => "union".into(),
            Type::Named(id) => self.definitions[*id].name.relative_to(""),
        }
    }

    /// Describes a type for a message, such as `array<record shop.Item>`.
    pub(super) fn describe(&self, schema: &Type) -> String {
        let text = match schema {
            Type::Primitive(primitive, _) => primitive.keyword().to_owned(),
            Type::Array(items, _) => format!("array<{}>", self.describe(items)),
            Type::Map(values, _) => format!("map<{}>", self.describe(values)),
            Type::Union(branches) => {
                format!("[{}]", list(branches.iter().map(|it| self.describe(it))))
            }
            Type::Named(id) => {
                let definition = &self.definitions[*id];
                format!("{} {}", definition.body.keyword(), definition.name)
            }
        };
        abbreviate(&text).into_owned()
    }
}

const EXCERPT_CHARS_MAX: usize = 200;

/// Shortens a part of a schema for a message.
pub(super) fn abbreviate(text: &str) -> Cow<'_, str> {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => Cow::Owned(format!("{}...", &text[..end])),
        None => Cow::Borrowed(text),
    }
}

/// Joins as many items as fit in a message.
pub(super) fn list(items: impl Iterator<Item = impl AsRef<str>>) -> String {
    let mut text = String::new();
    for item in items {
        if !text.is_empty() {
            text.push_str(", ");
        }
        if text.len() > EXCERPT_CHARS_MAX {
            return text + "...";
        }
        text.push_str(item.as_ref());
    }
    text
}
