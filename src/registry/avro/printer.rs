//! Prints an Avro schema like Java's `Schema.toString`.
//!
//! Invariant: the text parses to the same types. Where Java's text would not, this one differs:
//! a name in the null namespace stays there, with a leading dot if it needs one, and a type that
//! is nested in a reference is not defined again.

use std::borrow::Cow;
use std::fmt::{Display, Write};
use std::sync::Arc;

use super::defaults;
use super::model::{Body, Definition, DefinitionId, Field, Model, Name, Properties, Type};
use crate::format::{SCHEMA_BYTES_MAX, SchemaError};
use crate::json::{DEPTH_MAX, Json, Quoted};

type Result<T = ()> = std::result::Result<T, SchemaError>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    Canonical,
    /// Aliases and properties are sorted, defaults are converted to their types, a type's empty
    /// `doc` is dropped, and an `error` becomes a `record`.
    Normalized,
    /// Referenced types are defined at their first use.
    Resolved,
}

pub(super) fn print(model: &Model, form: Form) -> Result<String> {
    let mut printer = Printer {
        model,
        form,
        is_defined: vec![false; model.definitions.len()],
        depth: 0,
        text: String::new(),
    };
    if form != Form::Resolved {
        printer.is_defined[..model.referenced_count].fill(true);
    }
    printer.schema(&model.root, &Arc::default())?;
    Ok(printer.text)
}

struct Printer<'a> {
    model: &'a Model,
    form: Form,
    is_defined: Vec<bool>,
    depth: usize,
    text: String,
}

impl Printer<'_> {
    fn schema(&mut self, schema: &Type, namespace: &Arc<str>) -> Result {
        if self.depth > DEPTH_MAX {
            return Err(SchemaError::TooComplex(
                "with its references, it has more than 128 levels",
            ));
        }
        self.depth += 1;
        match schema {
            Type::Primitive(primitive, properties) if properties.is_empty() => {
                self.write(Quoted(primitive.keyword()))?;
            }
            Type::Primitive(primitive, properties) => {
                self.open("type", primitive.keyword())?;
                self.properties(properties)?;
                self.write('}')?;
            }
            Type::Array(element, properties) | Type::Map(element, properties) => {
                let is_array = matches!(schema, Type::Array(..));
                self.open("type", if is_array { "array" } else { "map" })?;
                self.key(if is_array { "items" } else { "values" })?;
                self.schema(element, namespace)?;
                self.properties(properties)?;
                self.write('}')?;
            }
            Type::Union(branches) => self.array(branches, |this, it| this.schema(it, namespace))?,
            Type::Named(id) if self.is_defined[*id] => self.reference(*id, namespace)?,
            Type::Named(id) => {
                self.is_defined[*id] = true;
                self.definition(&self.model.definitions[*id], namespace)?;
            }
        }
        self.depth -= 1;
        Ok(())
    }

    fn reference(&mut self, id: DefinitionId, namespace: &Arc<str>) -> Result {
        let name = &self.model.definitions[id].name;
        if name.namespace.is_empty() {
            let shadowing = self.model.ids.get(&Name::new(&name.simple, namespace));
            if !shadowing.is_some_and(|id| self.is_defined[*id]) {
                return self.write(Quoted(&name.simple));
            }
        }
        self.write(Quoted(&name.relative_to(namespace)))
    }

    fn definition(&mut self, definition: &Definition, enclosing: &str) -> Result {
        let namespace = &definition.name.namespace;
        let keyword = match definition.body {
            Body::Record { .. } if self.form == Form::Normalized => "record",
            _ => definition.body.keyword(),
        };
        self.open("type", keyword)?;
        self.member("name", Quoted(&definition.name.simple))?;
        if **namespace != *enclosing {
            self.member("namespace", Quoted(namespace))?;
        }
        if self.form != Form::Normalized || definition.doc.as_deref() != Some("") {
            self.optional("doc", definition.doc.as_deref())?;
        }
        match &definition.body {
            Body::Record { fields, .. } => {
                self.key("fields")?;
                self.array(fields.all(), |this, it| this.field(it, namespace))?;
            }
            Body::Enum { symbols, default } => {
                self.key("symbols")?;
                self.array(symbols.all(), |this, it| this.write(Quoted(it)))?;
                self.optional("default", default.as_deref())?;
            }
            Body::Fixed { size } => self.member("size", size)?,
        }
        self.properties(&definition.properties)?;
        self.aliases(&definition.aliases, |it| it.relative_to(namespace))?;
        self.write('}')
    }

    fn field(&mut self, field: &Field, namespace: &Arc<str>) -> Result {
        self.open("name", &field.name)?;
        self.key("type")?;
        self.schema(&field.schema, namespace)?;
        self.optional("doc", field.doc.as_deref())?;
        if let Some(default) = &field.default {
            self.value("default", default, Some(&field.schema))?;
        }
        self.optional("order", field.order)?;
        self.aliases(&field.aliases, |it| Cow::Borrowed(it))?;
        self.properties(&field.properties)?;
        self.write('}')
    }

    fn aliases<T: ToString>(
        &mut self,
        aliases: &[T],
        spell: impl Fn(&T) -> Cow<'_, str>,
    ) -> Result {
        if aliases.is_empty() {
            return Ok(());
        }
        let mut aliases: Vec<&T> = aliases.iter().collect();
        if self.form == Form::Normalized {
            aliases.sort_by_cached_key(|it| it.to_string());
        }
        self.key("aliases")?;
        self.array(&aliases, |this, it| this.write(Quoted(&spell(it))))
    }

    fn properties(&mut self, properties: &Properties) -> Result {
        let mut properties: Vec<_> = properties.iter().collect();
        if self.form == Form::Normalized {
            properties.sort_by(|(a, _), (b, _)| a.encode_utf16().cmp(b.encode_utf16()));
        }
        properties
            .into_iter()
            .try_for_each(|(key, value)| self.value(key, value, None))
    }

    /// Writes a property, or a default of the type `schema`.
    fn value(&mut self, key: &str, text: &str, schema: Option<&Type>) -> Result {
        if self.form != Form::Normalized {
            return self.member(key, text);
        }
        let mut value = Json::parse(text)?;
        if let Some(schema) = schema {
            defaults::normalize(self.model, &mut value, schema);
        }
        value.sort_members();
        self.member(key, value)
    }

    fn array<T>(&mut self, items: &[T], write: impl Fn(&mut Self, &T) -> Result) -> Result {
        self.write('[')?;
        for (index, item) in items.iter().enumerate() {
            if index > 0 {
                self.write(',')?;
            }
            write(self, item)?;
        }
        self.write(']')
    }

    /// Starts an object with its first member.
    fn open(&mut self, key: &str, value: &str) -> Result {
        self.write(format_args!("{{{}:{}", Quoted(key), Quoted(value)))
    }

    fn key(&mut self, key: &str) -> Result {
        self.write(format_args!(",{}:", Quoted(key)))
    }

    fn member(&mut self, key: &str, value: impl Display) -> Result {
        self.key(key)?;
        self.write(value)
    }

    fn optional(&mut self, key: &str, value: Option<&str>) -> Result {
        value.map_or(Ok(()), |value| self.member(key, Quoted(value)))
    }

    fn write(&mut self, text: impl Display) -> Result {
        write!(self.text, "{text}").expect("writing to a string cannot fail");
        if self.text.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooComplex(
                "its printed text has more than 1 MB",
            ));
        }
        Ok(())
    }
}
