//! Checks and compares the `metadata` and `ruleSet` of schemas.
//!
//! Only clients interpret them, but a client fails on a wrong type, and later versions inherit it.

use serde_json::Value;

use crate::error::{Code, Result};
use crate::records::SchemaFields;
use crate::schema::Definition;

enum Shape {
    Text,
    Flag,
    OneOf(&'static [&'static str]),
    List(&'static Shape),
    Map(&'static Shape),
    /// Each member is optional, and unknown ones are accepted.
    Object(&'static [(&'static str, Shape)]),
}

const TEXTS: Shape = Shape::List(&Shape::Text);
const PROPERTIES: Shape = Shape::Map(&Shape::Text);
const METADATA: Shape = Shape::Object(&[
    ("tags", Shape::Map(&TEXTS)),
    ("properties", PROPERTIES),
    ("sensitive", TEXTS),
]);
const RULES: Shape = Shape::List(&Shape::Object(&[
    ("name", Shape::Text),
    ("doc", Shape::Text),
    ("kind", Shape::OneOf(&["TRANSFORM", "CONDITION"])),
    (
        "mode",
        Shape::OneOf(&[
            "UPGRADE",
            "DOWNGRADE",
            "UPDOWN",
            "WRITE",
            "READ",
            "WRITEREAD",
        ]),
    ),
    ("type", Shape::Text),
    ("tags", TEXTS),
    ("params", PROPERTIES),
    ("expr", Shape::Text),
    ("onSuccess", Shape::Text),
    ("onFailure", Shape::Text),
    ("disabled", Shape::Flag),
]));
const RULE_SET: Shape = Shape::Object(&[
    ("migrationRules", RULES),
    ("domainRules", RULES),
    ("encodingRules", RULES),
]);

pub(crate) fn validate(fields: &SchemaFields) -> Result<()> {
    for (name, value, shape) in [
        ("metadata", &fields.metadata, METADATA),
        ("ruleSet", &fields.rule_set, RULE_SET),
    ] {
        if let Some(fault) = value.as_ref().and_then(|it| shape.fault(it)) {
            return Err(Code::InvalidSchema.because(format!("Invalid schema: {name}{fault}.")));
        }
    }
    Ok(())
}

/// The metadata and the rules of a definition, without the differences between clients' spellings.
#[derive(PartialEq)]
pub(crate) struct Contract([Option<Value>; 2]);

impl Contract {
    pub(crate) fn of(definition: &Definition) -> Contract {
        let parts = [
            (&definition.metadata, METADATA),
            (&definition.rule_set, RULE_SET),
        ];
        Contract(parts.map(|(json, shape)| {
            let mut value = serde_json::from_str(json.as_ref()?).ok()?;
            shape.simplify(&mut value);
            Some(value)
        }))
    }

    /// Whether a request with this contract finds a stored one. An absent part would be inherited,
    /// so it matches any.
    pub(crate) fn finds(&self, stored: &Definition) -> bool {
        if self.0 == [None, None] {
            return true;
        }
        let mut pairs = self.0.iter().zip(Contract::of(stored).0);
        pairs.all(|(wanted, stored)| match (wanted, stored) {
            (None, _) => true,
            (Some(wanted), None) => is_unset(wanted),
            (Some(wanted), Some(stored)) => *wanted == stored,
        })
    }
}

impl Definition {
    /// Whether two registries mean the same by their definitions.
    pub(crate) fn is_same(&self, other: &Definition) -> bool {
        let contract = |it| {
            Contract::of(it)
                .0
                .map(|part| part.filter(|it| !is_unset(it)))
        };
        (self.kind, &self.text, &self.references) == (other.kind, &other.text, &other.references)
            && contract(self) == contract(other)
    }
}

/// Whether a member has a value that some clients send instead of omitting it.
pub(crate) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(all) => all.is_empty(),
        Value::Object(all) => all.is_empty(),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

impl Shape {
    /// Removes unset members, and sorts lists of texts, which are sets.
    fn simplify(&self, value: &mut Value) {
        match (self, value) {
            (Shape::List(Shape::Text), Value::Array(all)) => {
                all.sort_by(|left, right| left.as_str().cmp(&right.as_str()));
                all.dedup();
            }
            (Shape::List(shape), Value::Array(all)) => {
                all.iter_mut().for_each(|it| shape.simplify(it))
            }
            (Shape::Map(shape), Value::Object(all)) => {
                all.values_mut().for_each(|it| shape.simplify(it))
            }
            (Shape::Object(shapes), Value::Object(all)) => {
                for (name, shape) in *shapes {
                    all.get_mut(*name)
                        .into_iter()
                        .for_each(|it| shape.simplify(it));
                }
                all.retain(|_, it| !is_unset(it));
            }
            _ => {}
        }
    }

    /// Returns the path of a wrong value, followed by what it must be.
    fn fault(&self, value: &Value) -> Option<String> {
        let member =
            |name: &str, shape: &Shape, value| Some(format!(".{name}{}", shape.fault(value)?));
        let must_be = |expected: &str| Some(format!(" must be {expected}"));
        match (self, value) {
            (Shape::Text, Value::String(_)) | (Shape::Flag, Value::Bool(_)) => None,
            (Shape::OneOf(choices), Value::String(text)) if choices.contains(&&**text) => None,
            (Shape::List(shape), Value::Array(all)) => all
                .iter()
                .find_map(|it| Some(format!("[]{}", shape.fault(it)?))),
            (Shape::Map(shape), Value::Object(all)) => {
                all.iter().find_map(|(name, it)| member(name, shape, it))
            }
            (Shape::Object(shapes), Value::Object(all)) => {
                shapes.iter().find_map(|(name, shape)| {
                    member(name, shape, all.get(*name).filter(|it| !it.is_null())?)
                })
            }
            (Shape::Text, _) => must_be("a string"),
            (Shape::Flag, _) => must_be("true or false"),
            (Shape::OneOf(choices), _) => must_be(&choices.join(" or ")),
            (Shape::List(_), _) => must_be("an array"),
            (Shape::Map(_) | Shape::Object(_), _) => must_be("an object"),
        }
    }
}
