//! The problems that `rules` finds, and the messages that `report` returns for them.
//!
//! Invariant: a remedy describes a change to the new schema. It relaxes that schema in a backward
//! check, and restricts it in a forward check. Messages have a bounded length.

use super::model::{
    ANY, Combinator, Constraint, Graph, NEVER, Node, NodeId, Relation, abbreviate, quote,
};
use super::numbers::is_multiple;
use super::solver::Pair;

const LISTED_MAX: usize = 5;
const LENIENT: &str =
    "set the subject's compatibilityPolicy to LENIENT (milena schemas config --policy)";

/// An error type of Confluent's registry. It describes the change from the writer to the reader.
type Kind = &'static str;
/// The error type, reason and remedy.
type Message = (Kind, String, String);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Member {
    Property,
    Item,
}

impl Member {
    fn noun(self) -> &'static str {
        match self {
            Member::Property => "property",
            Member::Item => "item",
        }
    }
}

/// A reason why the reader may reject the writer's data. Most are never shown, so it holds no text.
#[derive(Clone, Copy)]
pub(super) enum Problem<'a> {
    Type(Kind, Pair),
    Constraint {
        constraint: &'static Constraint,
        writer: Option<&'a str>,
        reader: &'a str,
    },
    Values {
        writer: &'a [String],
        reader: &'a [String],
    },
    Required(Kind),
    /// Only the reader declares a member. The node is the writer's schema for undeclared ones.
    ReaderOnly(Kind, Member, NodeId),
    /// Only the writer declares a member. The node is the reader's schema for undeclared ones.
    WriterOnly(Kind, Member, NodeId),
    /// The reader restricts undeclared members with this keyword.
    Rest(Kind, &'static str, Pair),
    /// In the reader, a property depends on the named property, or otherwise on a schema.
    Dependency(Kind, Option<&'a str>),
    /// An alternative of the writer has no counterpart.
    Alternative(Kind, NodeId),
    /// A part of the reader has no counterpart.
    Restriction(NodeId),
    /// The reader has `oneOf` where the writer has this keyword.
    Exclusive(&'static str),
    Negation,
    /// A pattern of `patternProperties` cannot be evaluated.
    Pattern(&'a str),
}

/// The roles of the two schemas in a check.
pub(super) struct Roles<'a> {
    pub writer: &'a Graph,
    pub reader: &'a Graph,
    pub is_reader_new: bool,
}

impl Roles<'_> {
    pub(super) fn explain(&self, problem: Problem<'_>) -> Message {
        match problem {
            Problem::Type(kind, pair) => self.mismatch(kind, pair),
            Problem::Constraint {
                constraint,
                writer,
                reader,
            } => self.constraint(constraint, writer, reader),
            Problem::Values { writer, reader } => self.values(writer, reader),
            Problem::Required(kind) => self.required(kind),
            Problem::ReaderOnly(kind, member, rest) => self.reader_only(kind, member, rest),
            Problem::WriterOnly(kind, member, rest) => self.writer_only(kind, member, rest),
            Problem::Rest(kind, keyword, pair) => self.rest(kind, keyword, pair),
            Problem::Dependency(kind, name) => self.dependency(kind, name),
            Problem::Alternative(kind, node) => self.alternative(kind, node),
            Problem::Restriction(node) => self.restriction("PRODUCT_TYPE_EXTENDED", node),
            Problem::Exclusive(keyword) => self.exclusive(keyword),
            Problem::Negation => {
                let (writer, reader) = self.names();
                let reason = format!("\"not\" in {reader} excludes values that {writer} allows");
                (
                    "NOT_TYPE_EXTENDED",
                    reason,
                    "restore the old value of \"not\"".to_owned(),
                )
            }
            Problem::Pattern(pattern) => (
                "PATTERN_NOT_SUPPORTED",
                format!(
                    "only one schema declares this property, and the registry cannot evaluate the \
                     other's pattern {}, which is too large or uses an unsupported feature",
                    quote(pattern)
                ),
                format!("declare the same properties as the old schema, or {LENIENT}"),
            ),
        }
    }

    /// Returns the names of the writer and the reader.
    fn names(&self) -> (&'static str, &'static str) {
        self.select(
            ("the old schema", "the new schema"),
            ("the new schema", "the old schema"),
        )
    }

    fn select<T>(&self, backward: T, forward: T) -> T {
        if self.is_reader_new {
            backward
        } else {
            forward
        }
    }

    fn mismatch(&self, kind: Kind, pair: Pair) -> Message {
        if let Node::Values(_) | Node::Not(_) | Node::Conditional = self.reader.node(pair.reader) {
            return self.restriction(kind, pair.reader);
        }
        let (writer, reader) = self.names();
        let written = describe(self.writer, pair.writer);
        let read = describe(self.reader, pair.reader);
        let reason = format!("{writer} allows {written}, but {reader} accepts {read}");
        (
            kind,
            reason,
            format!(
                "restore the old definition, which allows {}",
                self.select(written, read)
            ),
        )
    }

    fn restriction(&self, kind: Kind, node: NodeId) -> Message {
        let (writer, reader) = self.names();
        let read = describe(self.reader, node);
        let reason = format!("{reader} accepts only {read}, but {writer} has no such restriction");
        (
            kind,
            reason,
            format!("{} that restriction", self.select("remove", "restore")),
        )
    }

    fn constraint(&self, constraint: &Constraint, written: Option<&str>, read: &str) -> Message {
        let (writer, reader) = self.names();
        let keyword = quote(constraint.keyword);
        let kind = match written {
            None => constraint.added,
            Some(written)
                if constraint.relation == Relation::Divides && is_multiple(read, written) =>
            {
                "MULTIPLE_OF_EXPANDED"
            }
            Some(_) => constraint.tightened,
        };
        let reason = format!(
            "{keyword} is {} in {reader}, but {} in {writer}, whose data may violate it",
            abbreviate(read),
            abbreviate(written.unwrap_or("not set"))
        );
        let latitude = match constraint.relation {
            Relation::AtLeast => self.select(" or more", " or less"),
            Relation::AtMost => self.select(" or less", " or more"),
            Relation::Divides => self.select(" or a divisor of it", " or a multiple of it"),
            Relation::Equals => "",
        };
        let remedy = match self.select(written, Some(read)) {
            Some(old) => format!("set {keyword} to {}{latitude}", abbreviate(old)),
            None => format!("remove {keyword}"),
        };
        (kind, reason, remedy)
    }

    fn values(&self, written: &[String], read: &[String]) -> Message {
        let (writer, reader) = self.names();
        let is_subset = read.iter().all(|it| written.binary_search(it).is_ok());
        let kind = if is_subset {
            "ENUM_ARRAY_NARROWED"
        } else {
            "ENUM_ARRAY_CHANGED"
        };
        let missing = list(
            written
                .iter()
                .filter(|it| read.binary_search(it).is_err())
                .map(|it| abbreviate(it)),
            ", ",
        );
        let reason = format!("{writer} allows {missing}, but {reader} does not");
        let remedy = self.select(
            format!("list {missing} in \"enum\""),
            format!("remove {missing} from the allowed values"),
        );
        (kind, reason, remedy)
    }

    fn required(&self, kind: Kind) -> Message {
        let (writer, reader) = self.names();
        let reason = format!("{reader} requires this property, but data of {writer} may lack it");
        let remedy = self.select(
            "remove the property from \"required\", or give it a \"default\"",
            "keep the property, and list it in \"required\"",
        );
        (kind, reason, remedy.to_owned())
    }

    fn reader_only(&self, kind: Kind, member: Member, rest: NodeId) -> Message {
        let (writer, reader) = self.names();
        if member == Member::Property && rest == ANY {
            let reason = format!(
                "only {reader} declares this property, and the object in {writer} is open: it \
                 allows undeclared properties, so its data may use this name for any value, \
                 including one that {reader} rejects"
            );
            let remedy = self.select(
                format!(
                    "remove the property, declare it as {{}}, or {LENIENT}; otherwise a property \
                     can be added only after a version with \"additionalProperties\": false"
                ),
                format!("keep the property, set \"additionalProperties\": false, or {LENIENT}"),
            );
            return (kind, reason, remedy);
        }
        let noun = member.noun();
        let allowed = describe(self.writer, rest);
        let reason = format!(
            "only {reader} declares this {noun}, and it rejects values that {writer} allows for \
             an undeclared {noun} ({allowed})"
        );
        let remedy = self.select(
            format!("remove the {noun}, or define it like an undeclared {noun} of the old schema"),
            format!("keep the {noun} with its old definition"),
        );
        (kind, reason, remedy)
    }

    fn writer_only(&self, kind: Kind, member: Member, rest: NodeId) -> Message {
        let (writer, reader) = self.names();
        let noun = member.noun();
        let mut reason = format!("only {writer} declares this {noun}, and {reader} ");
        let mut remedy = self.select(
            format!("keep the {noun} with its old definition"),
            format!("remove the {noun}"),
        );
        if rest == NEVER {
            reason += "is closed to undeclared ones";
            if member == Member::Property {
                remedy += &format!(", or {LENIENT}");
            }
        } else {
            let allowed = describe(self.reader, rest);
            reason += &format!("has a stricter rule for undeclared ones ({allowed})");
            remedy += self.select("", ", or make it satisfy that rule");
        }
        (kind, reason, remedy)
    }

    fn rest(&self, kind: Kind, keyword: &str, pair: Pair) -> Message {
        let (writer, reader) = self.names();
        let written = describe(self.writer, pair.writer);
        let read = describe(self.reader, pair.reader);
        let reason = format!("\"{keyword}\" allows {written} in {writer}, but {read} in {reader}");
        let remedy = match self.select(pair.writer, pair.reader) {
            ANY => format!("remove \"{keyword}\""),
            NEVER => format!("set \"{keyword}\" to false"),
            _ => format!("restore the old value of \"{keyword}\""),
        };
        (kind, reason, remedy)
    }

    fn dependency(&self, kind: Kind, name: Option<&str>) -> Message {
        let (writer, reader) = self.names();
        let target = name.map_or("a further schema".to_owned(), quote);
        let reason = format!("this property depends on {target} in {reader}, but not in {writer}");
        (
            kind,
            reason,
            format!("{} that dependency", self.select("remove", "restore")),
        )
    }

    fn alternative(&self, kind: Kind, node: NodeId) -> Message {
        let (writer, reader) = self.names();
        let written = describe(self.writer, node);
        let reason = format!("{writer} allows {written}, but {reader} has no alternative for that");
        let remedy = self.select(
            format!("add an alternative for {written}"),
            format!("allow only the old schema's alternatives, without {written}"),
        );
        (kind, reason, remedy)
    }

    fn exclusive(&self, keyword: &str) -> Message {
        let (writer, reader) = self.names();
        let reason = format!(
            "{reader} uses \"oneOf\", which rejects a value that matches several subschemas, but \
             {writer} does not"
        );
        let remedy = format!(
            "combine the subschemas with \"{}\"",
            self.select(keyword, "oneOf")
        );
        ("COMBINED_TYPE_CHANGED", reason, remedy)
    }
}

fn list(mut entries: impl Iterator<Item = String>, separator: &str) -> String {
    let mut shown = Vec::from_iter(entries.by_ref().take(LISTED_MAX));
    shown.extend(entries.next().map(|_| "…".to_owned()));
    shown.join(separator)
}

/// Returns a noun phrase for the values of a subschema.
fn describe(graph: &Graph, id: NodeId) -> String {
    let Node::Combined(combinator, branches) = graph.node(id) else {
        return describe_node(graph.node(id));
    };
    let separator = match combinator {
        Combinator::AnyOf | Combinator::OneOf => " or ",
        Combinator::AllOf | Combinator::Siblings => " that is ",
    };
    list(
        branches.iter().map(|it| describe_node(graph.node(it.node))),
        separator,
    )
}

fn describe_node(node: &Node) -> String {
    match node {
        Node::Any | Node::Alias(_) => "any value".to_owned(),
        Node::Never => "no value".to_owned(),
        Node::Unresolved(reference) => format!("a value of {}", quote(reference)),
        Node::Values(values) => format!(
            "one of [{}]",
            list(values.iter().map(|it| abbreviate(it)), ", ")
        ),
        Node::Not(_) => "a value that satisfies \"not\"".to_owned(),
        Node::Conditional => "a value that satisfies \"if\", \"then\" and \"else\"".to_owned(),
        Node::Combined(..) => "a combination of schemas".to_owned(),
        Node::Typed(typed) => {
            let names = list(
                typed
                    .content
                    .iter()
                    .flat_map(|it| it.properties.iter())
                    .map(|it| quote(it.0)),
                ", ",
            );
            match typed.name {
                "null" => "null".to_owned(),
                "object" if !names.is_empty() => format!("an object with {names}"),
                name @ ("object" | "array" | "integer") => format!("an {name}"),
                name => format!("a {name}"),
            }
        }
    }
}
