//! Splits rows into Parquet's columns, with their definition and repetition levels.
//!
//! Invariant: every row adds at least one level to every column of its layout.

use std::ops::Range;

use crate::error::{Result, TableError};
use crate::evolution::match_members;
use crate::schema::{Field, Nested, Primitive, Type};
use milena_registry::typed::{Member, Shape, Tape, Token};

/// A primitive field of a table.
#[derive(Debug, Clone)]
pub(crate) struct Leaf {
    pub id: i32,
    pub primitive: Primitive,
    /// The definition level of a value that is not null.
    pub defined: i16,
    pub is_repeated: bool,
}

/// A field of a table, with the range of its leaves.
#[derive(Debug)]
pub(crate) struct Node {
    pub id: i32,
    pub name: String,
    pub is_required: bool,
    pub kind: NodeKind,
    pub leaves: Range<usize>,
}

#[derive(Debug)]
pub(crate) enum NodeKind {
    Leaf(Primitive),
    Struct(Vec<Node>),
    /// The element of a list, or the key and the value of a map.
    Repeated(Vec<Node>),
}

/// The columns of the data files for one schema. It omits the types that only other writers use.
#[derive(Debug, Default)]
pub(crate) struct Layout {
    pub fields: Vec<Field>,
    pub nodes: Vec<Node>,
    pub leaves: Vec<Leaf>,
}

impl Layout {
    pub(crate) fn new(fields: &[Field]) -> Result<Layout> {
        let mut layout = Layout {
            fields: fields.to_vec(),
            ..Layout::default()
        };
        layout.nodes = layout.members(fields, 0, false)?;
        Ok(layout)
    }

    fn members(&mut self, fields: &[Field], level: i16, is_repeated: bool) -> Result<Vec<Node>> {
        let nodes = fields.iter().map(|field| {
            require_optional(field.required, &field.name)?;
            self.node((field.id, &field.name), &field.kind, level + 1, is_repeated)
        });
        nodes.filter_map(Result::transpose).collect()
    }

    /// `defined` is the level at which the field is not null.
    fn node(
        &mut self,
        (id, name): (i32, &str),
        kind: &Type,
        defined: i16,
        is_repeated: bool,
    ) -> Result<Option<Node>> {
        let start = self.leaves.len();
        let kind = match kind {
            Type::Primitive(name) => Primitive::parse(name).map(|primitive| {
                self.leaves.push(Leaf {
                    id,
                    primitive,
                    defined,
                    is_repeated,
                });
                NodeKind::Leaf(primitive)
            }),
            Type::Nested(nested) => match &**nested {
                Nested::Struct { fields } => Some(NodeKind::Struct(self.members(
                    fields,
                    defined,
                    is_repeated,
                )?)),
                Nested::List {
                    element_id,
                    element_required,
                    element,
                } => {
                    require_optional(*element_required, name)?;
                    let element =
                        self.node((*element_id, "element"), element, defined + 2, true)?;
                    element.map(|element| NodeKind::Repeated(vec![element]))
                }
                Nested::Map {
                    key_id,
                    key,
                    value_id,
                    value_required,
                    value,
                } => {
                    require_optional(*value_required, name)?;
                    let key = self.node((*key_id, "key"), key, defined + 1, true)?;
                    let value = self.node((*value_id, "value"), value, defined + 2, true)?;
                    key.zip(value).map(|(key, value)| {
                        NodeKind::Repeated(vec![
                            Node {
                                is_required: true,
                                ..key
                            },
                            value,
                        ])
                    })
                }
            },
        };
        if kind.is_none() {
            self.leaves.truncate(start);
        }
        let leaves = start..self.leaves.len();
        let kind = kind.filter(|_| !leaves.is_empty());
        Ok(kind.map(|kind| Node {
            id,
            name: name.to_owned(),
            is_required: false,
            kind,
            leaves,
        }))
    }

    /// Returns how rows with these members are split, or `None` if the schema must be extended first.
    pub(crate) fn bind(&self, members: &[Member]) -> Option<Binding> {
        Some(Binding {
            target: bind_members(&self.fields, &self.nodes, members, 0)?,
            leaves: 0..self.leaves.len(),
        })
    }
}

fn require_optional(is_required: bool, name: &str) -> Result<()> {
    if is_required {
        return Err(TableError::Invalid(format!(
            "the column {name} is required, but a record can lack it; make it optional"
        )));
    }
    Ok(())
}

/// The columns of one shape.
#[derive(Debug)]
pub(crate) struct Binding {
    target: Target,
    leaves: Range<usize>,
}

#[derive(Debug)]
enum Target {
    Leaf,
    Struct {
        members: Vec<Binding>,
        absent: Vec<Range<usize>>,
    },
    Repeated {
        children: Vec<Binding>,
        level: i16,
    },
}

fn bind_members(
    fields: &[Field],
    nodes: &[Node],
    members: &[Member],
    level: i16,
) -> Option<Target> {
    let positions = match_members(fields, members);
    let bound = members.iter().zip(positions).map(|(member, position)| {
        let field = &fields[position?];
        bind(
            &field.kind,
            nodes.iter().find(|node| node.id == field.id)?,
            &member.shape,
            level,
        )
    });
    let members: Vec<Binding> = bound.collect::<Option<_>>()?;
    let leaves = nodes.iter().map(|node| node.leaves.clone());
    let absent = leaves
        .filter(|leaves| members.iter().all(|member| member.leaves != *leaves))
        .collect();
    Some(Target::Struct { members, absent })
}

fn bind(kind: &Type, node: &Node, shape: &Shape, level: i16) -> Option<Binding> {
    let repeated = |nodes: &[Node], pairs: &[(&Type, &Shape)]| {
        let children = nodes
            .iter()
            .zip(pairs)
            .map(|(node, (kind, shape))| bind(kind, node, shape, level + 1));
        Some(Target::Repeated {
            children: children.collect::<Option<_>>()?,
            level: level + 1,
        })
    };
    let target = match (kind, &node.kind) {
        (_, NodeKind::Leaf(primitive)) => primitive
            .covers(Primitive::of(shape)?)
            .then_some(Target::Leaf)?,
        (Type::Nested(nested), NodeKind::Struct(nodes) | NodeKind::Repeated(nodes)) => {
            match (&**nested, shape) {
                (Nested::Struct { fields }, Shape::Struct(members)) => {
                    bind_members(fields, nodes, members, level)?
                }
                (Nested::List { element, .. }, Shape::List(shape)) => {
                    repeated(nodes, &[(element, shape)])?
                }
                (Nested::Map { key, value, .. }, Shape::Map(shapes)) => {
                    repeated(nodes, &[(key, &shapes[0]), (value, &shapes[1])])?
                }
                _ => return None,
            }
        }
        (Type::Primitive(_), _) => return None,
    };
    Some(Binding {
        target,
        leaves: node.leaves.clone(),
    })
}

/// The levels and values of one leaf.
#[derive(Debug, Default)]
pub(crate) struct Column {
    pub definitions: Vec<i16>,
    /// Empty unless the leaf is repeated.
    pub repetitions: Vec<i16>,
    /// For each value that is not null: an integer, the bits of an `f64`, or its end in `bytes`.
    pub numbers: Vec<i64>,
    pub bytes: Vec<u8>,
}

impl Column {
    pub(crate) fn push_bytes(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        self.numbers.push(self.bytes.len() as i64);
    }

    /// Returns where a value is in `bytes`.
    pub(crate) fn range(&self, index: usize) -> Range<usize> {
        let start = index
            .checked_sub(1)
            .map_or(0, |previous| self.numbers[previous]);
        start as usize..self.numbers[index] as usize
    }
}

/// The rows of one data file.
#[derive(Debug)]
pub(crate) struct Batch {
    pub columns: Vec<Column>,
    pub rows: u64,
    /// An estimate of its memory, in which vectors are two thirds full.
    pub bytes: usize,
}

impl Batch {
    pub(crate) fn new(layout: &Layout) -> Batch {
        let columns = Vec::from_iter(layout.leaves.iter().map(|_| Column::default()));
        Batch {
            bytes: size_of_val(&*columns),
            columns,
            rows: 0,
        }
    }

    /// Appends a row, whose members' tokens are on the tape from `start` on.
    pub(crate) fn append(&mut self, layout: &Layout, binding: &Binding, tape: &Tape, start: usize) {
        let mut splitter = Splitter {
            leaves: &layout.leaves,
            columns: &mut self.columns,
            tokens: tape.tokens[start..].iter(),
            bytes: &tape.bytes,
            levels: 0,
        };
        splitter.contents(binding, Token::Struct, 0, 0);
        debug_assert_eq!(
            splitter.tokens.len(),
            0,
            "the tape has the shape of its binding"
        );
        self.bytes += (splitter.levels * 4 + tape.tokens.len() * 8 + tape.bytes.len()) * 3 / 2;
        self.rows += 1;
    }
}

struct Splitter<'a> {
    leaves: &'a [Leaf],
    columns: &'a mut [Column],
    tokens: std::slice::Iter<'a, Token>,
    bytes: &'a [u8],
    levels: usize,
}

impl Splitter<'_> {
    fn level(&mut self, leaf: usize, definition: i16, repetition: i16) -> &mut Column {
        let column = &mut self.columns[leaf];
        column.definitions.push(definition);
        if self.leaves[leaf].is_repeated {
            column.repetitions.push(repetition);
        }
        self.levels += 1;
        column
    }

    fn nulls(&mut self, leaves: &Range<usize>, definition: i16, repetition: i16) {
        for leaf in leaves.clone() {
            self.level(leaf, definition, repetition);
        }
    }

    /// Splits the next value. `parent` is the definition level that it has if it is null.
    fn value(&mut self, binding: &Binding, parent: i16, repetition: i16) {
        match self.tokens.next() {
            None | Some(Token::Null) => self.nulls(&binding.leaves, parent, repetition),
            Some(token) => self.contents(binding, *token, parent + 1, repetition),
        }
    }

    fn contents(&mut self, binding: &Binding, token: Token, definition: i16, repetition: i16) {
        match (&binding.target, token) {
            (Target::Struct { members, absent }, _) => {
                for member in members {
                    self.value(member, definition, repetition);
                }
                for leaves in absent {
                    self.nulls(leaves, definition, repetition);
                }
            }
            (Target::Repeated { children, level }, Token::Entries(count @ 1..)) => {
                for index in 0..count {
                    for child in children {
                        self.value(
                            child,
                            definition + 1,
                            if index == 0 { repetition } else { *level },
                        );
                    }
                }
            }
            (Target::Repeated { .. }, _) => self.nulls(&binding.leaves, definition, repetition),
            (Target::Leaf, token) => {
                let leaf = binding.leaves.start;
                let bytes = self.bytes;
                let column = self.level(leaf, self.leaves[leaf].defined, repetition);
                match token {
                    Token::Integer(number) => column.numbers.push(number),
                    Token::Float(number) => column.numbers.push(number.to_bits().cast_signed()),
                    Token::Bytes { start, end } => {
                        column.push_bytes(&bytes[start as usize..end as usize])
                    }
                    _ => unreachable!("a leaf has a primitive shape"),
                }
            }
        }
    }
}
