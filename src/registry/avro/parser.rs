//! Builds the model of an Avro schema from its text and the texts of its references.
//!
//! As in Java's Avro 1.12, a name can be used before its definition in the same text, and can be
//! defined again in the same way. The parser never follows a name, so the depth limit of JSON bounds
//! its recursion.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use super::java_json;
use super::model::{
    Body, Definition, DefinitionId, Field, JsonText, Members, Model, Name, Primitive, Properties,
    Type, abbreviate,
};
use crate::format::{Budget, Dependency, SCHEMA_BYTES_MAX, SchemaError, Validation};
use crate::json::Json;

/// This limit bounds the cost of comparing two names.
const NAME_BYTES_MAX: usize = 1_024;
const ALIASES_MAX: usize = 1_000;
const UNDEFINED_MAX: usize = 5_000;
const REFERENCED_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;

/// Java drops these attributes from the types to which they do not apply.
const TYPE_ATTRIBUTES: &[&str] = &[
    "type",
    "name",
    "namespace",
    "aliases",
    "doc",
    "fields",
    "symbols",
    "size",
    "items",
    "values",
];
const FIELD_ATTRIBUTES: &[&str] = &["name", "type", "aliases", "doc", "default", "order"];

type Result<T> = std::result::Result<T, SchemaError>;

pub(super) fn parse(
    text: &str,
    dependencies: &[Dependency<'_>],
    validation: Validation,
    budget: &Budget,
) -> Result<Model> {
    if dependencies.iter().map(|it| it.text.len()).sum::<usize>() > REFERENCED_BYTES_MAX {
        return Err(SchemaError::TooComplex(
            "its references have more than 4 MB",
        ));
    }
    let mut parser = Parser {
        definitions: Vec::new(),
        ids: BTreeMap::new(),
        undefined: BTreeMap::new(),
        open: Vec::new(),
        path: Vec::new(),
        validation: Validation::Stored,
        budget,
    };
    // A schema that defines several types can be referenced under each of their names.
    let mut texts = BTreeSet::new();
    for dependency in dependencies.iter().filter(|it| texts.insert(it.text)) {
        parser
            .document(dependency.text)
            .map_err(|error| match error {
                SchemaError::Invalid(cause) => SchemaError::Invalid(format!(
                    "reference {}: {cause}",
                    abbreviate(dependency.name)
                )),
                other => other,
            })?;
    }
    let referenced_count = parser.definitions.len();
    parser.validation = validation;
    let root = parser.document(text)?;
    parser.definitions.shrink_to_fit();
    Ok(Model {
        root,
        definitions: parser.definitions,
        ids: parser.ids,
        referenced_count,
    })
}

struct Parser<'a> {
    definitions: Vec<Definition>,
    ids: BTreeMap<Name, DefinitionId>,
    /// The names that have only been used so far, with the place of their first use.
    undefined: BTreeMap<DefinitionId, Box<str>>,
    /// The enclosing definitions.
    open: Vec<DefinitionId>,
    /// The names of the outermost type and of the enclosing fields, for error messages.
    path: Vec<Box<str>>,
    validation: Validation,
    budget: &'a Budget,
}

impl Parser<'_> {
    fn document(&mut self, text: &str) -> Result<Type> {
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(SchemaError::TooComplex("it has more than 1 MB"));
        }
        self.budget.spend(1 + text.len() / 2)?;
        let root = self.schema(&java_json::parse(text)?, &Arc::default())?;
        let Some((id, place)) = self.undefined.pop_first() else {
            return Ok(root);
        };
        self.path.extend(Some(place).filter(|it| !it.is_empty()));
        Err(self.invalid(format_args!(
            "unknown type '{}'; define it, or add a reference to it",
            abbreviate(&self.definitions[id].name.to_string())
        )))
    }

    fn schema(&mut self, json: &Json, namespace: &Arc<str>) -> Result<Type> {
        let keyword = match json {
            Json::String(name) => return self.resolve(name, json, namespace),
            Json::Array(branches) => return self.union(branches, namespace),
            Json::Object(_) => self.string(json, "type")?,
            _ => return Err(self.invalid("a type must be a string, an object or an array")),
        };
        Ok(match keyword {
            "array" => {
                let items = self.schema(self.required(json, "items")?, namespace)?;
                Type::Array(Box::new(items), type_properties(json))
            }
            "map" => {
                let values = self.schema(self.required(json, "values")?, namespace)?;
                Type::Map(Box::new(values), type_properties(json))
            }
            "record" | "error" | "enum" | "fixed" => {
                Type::Named(self.define(keyword, json, namespace)?)
            }
            name => self.resolve(name, json, namespace)?,
        })
    }

    /// Finds a primitive or a named type. As in Java, a bare string falls back to the null
    /// namespace, and the `type` of an object does not.
    fn resolve(&mut self, text: &str, json: &Json, namespace: &Arc<str>) -> Result<Type> {
        if let Some(primitive) = Primitive::from_keyword(text) {
            return Ok(Type::Primitive(primitive, type_properties(json)));
        }
        let name = Name::new(text, namespace);
        let unqualified = || self.ids.get(&Name::new(json.as_str()?, &Arc::default()));
        if let Some(id) = self.ids.get(&name).or_else(unqualified) {
            return Ok(Type::Named(*id));
        }
        if self.undefined.len() == UNDEFINED_MAX {
            return Err(SchemaError::TooComplex(
                "more than 5,000 names are used before their definitions",
            ));
        }
        self.budget
            .spend(self.path.iter().map(|it| it.len()).sum::<usize>() / 16)?;
        let id = self.declare(name);
        let place = abbreviate(&self.path.join(".")).into();
        self.undefined.insert(id, place);
        Ok(Type::Named(id))
    }

    /// Reserves the place of a definition.
    fn declare(&mut self, name: Name) -> DefinitionId {
        self.ids.insert(name.clone(), self.definitions.len());
        self.definitions.push(Definition {
            name,
            aliases: Box::default(),
            doc: None,
            properties: Box::default(),
            body: Body::Fixed { size: 0 },
        });
        self.definitions.len() - 1
    }

    fn union(&mut self, elements: &[Json], namespace: &Arc<str>) -> Result<Type> {
        let mut branches = Vec::new();
        let mut seen = BTreeSet::new();
        for element in elements {
            let branch = self.schema(element, namespace)?;
            let name = match &branch {
                Type::Union(_) => return Err(self.invalid("a union cannot contain a union")),
                Type::Primitive(primitive, _) => Name::new(primitive.keyword(), &Arc::default()),
                Type::Array(..) => Name::new("array", &Arc::default()),
                Type::Map(..) => Name::new("map", &Arc::default()),
                Type::Named(id) => self.definitions[*id].name.clone(),
            };
            if let Some(name) = seen.replace(name) {
                return Err(self.invalid(format_args!("the union contains '{name}' twice")));
            }
            branches.push(branch);
        }
        Ok(Type::Union(branches.into()))
    }

    fn define(&mut self, keyword: &str, json: &Json, enclosing: &Arc<str>) -> Result<DefinitionId> {
        let namespace =
            optional_string(json, "namespace").map_or_else(|| enclosing.clone(), Arc::from);
        let name = self.name(self.string(json, "name")?, &namespace)?;
        if name.namespace.is_empty() && Primitive::from_keyword(&name.simple).is_some() {
            return Err(self.invalid(format_args!("'{name}' is the name of a primitive type")));
        }
        let known = self.ids.get(&name).copied();
        let id = known.unwrap_or_else(|| self.declare(name.clone()));
        let is_first = known.is_none() || self.undefined.remove(&id).is_some();
        let is_nested_in_itself = self.open.contains(&id);
        let depth = self.path.len();
        if depth == 0 {
            self.path.push(name.simple.clone());
        }
        self.open.push(id);
        let namespace = name.namespace.clone();
        let definition = Definition {
            name,
            aliases: self.aliases(json, |alias| self.name(alias, &namespace))?,
            doc: optional_string(json, "doc"),
            properties: type_properties(json),
            body: match keyword {
                "enum" => self.enumeration(json)?,
                "fixed" => self.fixed(json)?,
                _ => Body::Record {
                    fields: self.fields(json, &namespace)?,
                    is_error: keyword == "error",
                },
            },
        };
        self.open.pop();
        self.path.truncate(depth);
        if is_first {
            self.definitions[id] = definition;
        } else if is_nested_in_itself || !definition.is_alike(&self.definitions[id]) {
            return Err(self.invalid(format_args!(
                "type '{}' is already defined differently; refer to it by its name",
                definition.name
            )));
        }
        Ok(id)
    }

    fn enumeration(&self, json: &Json) -> Result<Body> {
        let symbols = self.strings(json, "symbols", |symbol| self.identifier(symbol))?;
        let symbols = Members::new(symbols.into())
            .map_err(|symbol| self.invalid(format_args!("symbol '{symbol}' occurs twice")))?;
        let default = optional_string(json, "default");
        if let Some(default) = &default
            && self.validation == Validation::New
            && symbols.get(default).is_none()
        {
            let default = abbreviate(default);
            return Err(self.invalid(format_args!("the default '{default}' is not a symbol")));
        }
        Ok(Body::Enum { symbols, default })
    }

    fn fixed(&self, json: &Json) -> Result<Body> {
        if let Json::Number(digits) = self.required(json, "size")?
            && let Ok(size @ 0..) = digits.parse::<i32>()
        {
            return Ok(Body::Fixed {
                size: size.unsigned_abs(),
            });
        }
        Err(self.invalid("'size' must be an integer from 0 to 2147483647"))
    }

    fn fields(&mut self, json: &Json, namespace: &Arc<str>) -> Result<Members<Field>> {
        let mut fields = Vec::new();
        for field in self.array(json, "fields")? {
            fields.push(self.field(field, namespace)?);
        }
        Members::new(fields.into())
            .map_err(|name| self.invalid(format_args!("field '{name}' occurs twice")))
    }

    fn field(&mut self, json: &Json, namespace: &Arc<str>) -> Result<Field> {
        let name = self.identifier(self.string(json, "name")?)?;
        self.path.push(name.clone());
        let schema = self.schema(self.required(json, "type")?, namespace)?;
        let field = Field {
            name,
            doc: optional_string(json, "doc"),
            default: json.get("default").map(|it| default_text(it, &schema)),
            schema,
            order: self.order(json)?,
            aliases: self.aliases(json, |alias| check_length(alias).map(|()| alias.into()))?,
            properties: properties(json, |key| FIELD_ATTRIBUTES.contains(&key)),
        };
        self.path.pop();
        Ok(field)
    }

    fn order(&self, json: &Json) -> Result<Option<&'static str>> {
        if json.get("order").is_none() {
            return Ok(None);
        }
        match self.string(json, "order")?.to_ascii_lowercase().as_str() {
            "ascending" => Ok(None),
            "descending" => Ok(Some("descending")),
            "ignore" => Ok(Some("ignore")),
            _ => Err(self.invalid("'order' must be ascending, descending or ignore")),
        }
    }

    /// Returns the first occurrence of each alias.
    fn aliases<T: Ord>(
        &self,
        json: &Json,
        convert: impl Fn(&str) -> Result<T>,
    ) -> Result<Box<[T]>> {
        if json.get("aliases").is_none() {
            return Ok(Box::default());
        }
        if self.array(json, "aliases")?.len() > ALIASES_MAX {
            return Err(SchemaError::TooComplex(
                "a name has more than 1,000 aliases",
            ));
        }
        let aliases = self.strings(json, "aliases", convert)?;
        let mut seen = BTreeSet::new();
        let is_first: Vec<bool> = aliases.iter().map(|alias| seen.insert(alias)).collect();
        Ok(aliases
            .into_iter()
            .zip(is_first)
            .filter_map(|(alias, is_first)| is_first.then_some(alias))
            .collect())
    }

    fn name(&self, text: &str, namespace: &Arc<str>) -> Result<Name> {
        let name = Name::new(text, namespace);
        check_length(&name.namespace)?;
        self.identifier(&name.simple)?;
        Ok(name)
    }

    /// Validates a name without a namespace. Like Java, it accepts the letters of all scripts.
    fn identifier(&self, text: &str) -> Result<Box<str>> {
        check_length(text)?;
        let is_valid = text.starts_with(|it: char| it.is_alphabetic() || it == '_')
            && text.chars().all(|it| it.is_alphanumeric() || it == '_');
        if is_valid || self.validation == Validation::Stored {
            return Ok(text.into());
        }
        Err(self.invalid(format_args!(
            "invalid name '{text}'; use letters, digits and '_', and do not start with a digit"
        )))
    }

    fn required<'j>(&self, json: &'j Json, key: &str) -> Result<&'j Json> {
        json.get(key).ok_or_else(|| {
            self.invalid(format_args!(
                "'{key}' is missing in {}",
                abbreviate(&json.to_string())
            ))
        })
    }

    fn string<'j>(&self, json: &'j Json, key: &str) -> Result<&'j str> {
        self.required(json, key)?
            .as_str()
            .ok_or_else(|| self.invalid(format_args!("'{key}' must be a string")))
    }

    fn array<'j>(&self, json: &'j Json, key: &str) -> Result<&'j [Json]> {
        self.required(json, key)?
            .as_array()
            .ok_or_else(|| self.invalid(format_args!("'{key}' must be an array")))
    }

    fn strings<T>(
        &self,
        json: &Json,
        key: &str,
        convert: impl Fn(&str) -> Result<T>,
    ) -> Result<Vec<T>> {
        self.array(json, key)?
            .iter()
            .map(|element| match element {
                Json::String(text) => convert(text),
                _ => Err(self.invalid(format_args!("'{key}' must contain only strings"))),
            })
            .collect()
    }

    fn invalid(&self, cause: impl Display) -> SchemaError {
        let separator = if self.path.is_empty() { "" } else { ": " };
        SchemaError::Invalid(format!("{}{separator}{cause}", self.path.join(".")))
    }
}

fn check_length(name: &str) -> Result<()> {
    if name.len() > NAME_BYTES_MAX {
        return Err(SchemaError::TooComplex(
            "a name or namespace has more than 1,024 bytes",
        ));
    }
    Ok(())
}

/// Returns an attribute that Java ignores unless it is a string.
fn optional_string(json: &Json, key: &str) -> Option<Box<str>> {
    json.get(key)?.as_str().map(Box::from)
}

/// Prints a default. That of a floating-point field can be a number in a string.
fn default_text(value: &Json, schema: &Type) -> JsonText {
    if let Type::Primitive(Primitive::Float | Primitive::Double, _) = schema
        && let Some(number) = value.as_str().and_then(java_json::parse_double)
    {
        return java_json::floating(number).to_string().into();
    }
    value.to_string().into()
}

fn type_properties(json: &Json) -> Properties {
    let is_enum = json.get("type").and_then(Json::as_str) == Some("enum");
    properties(json, |key| {
        TYPE_ATTRIBUTES.contains(&key) || (is_enum && key == "default")
    })
}

fn properties(json: &Json, is_reserved: impl Fn(&str) -> bool) -> Properties {
    json.as_object()
        .unwrap_or_default()
        .iter()
        .filter(|(key, _)| !is_reserved(key))
        .map(|(key, value)| (key.as_str().into(), value.to_string().into()))
        .collect()
}
