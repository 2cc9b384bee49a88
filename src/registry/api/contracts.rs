//! Checks the shapes of a new schema's `metadata` and `ruleSet`.
//!
//! Only clients interpret them, but a client fails on a wrong type, and later versions inherit it.

use serde_json::Value;

use crate::error::{Code, Result};
use crate::records::SchemaFields;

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

pub(super) fn validate(fields: &SchemaFields) -> Result<()> {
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

impl Shape {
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
