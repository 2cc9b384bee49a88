//! Prepares a parsed file for `prost-reflect`.
//!
//! This module rejects the declarations on which the library would panic, takes over the checks for
//! which it would collect a quadratic number of errors, and relaxes its rules for stored schemas.

use std::collections::HashSet;
use std::ops::RangeInclusive;

use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
};

use super::limits::{self, Memory};
use super::options::{self, Value};
use super::wire::{self, Options, Payload};
use super::{editions, names};
use crate::format::{Budget, SchemaError, Validation};

/// The options that affect records: their message, name and number.
const LINKED_OPTIONS: [(&str, &str, u32); 3] = [
    ("MessageOptions", "map_entry", 7),
    ("FieldOptions", "packed", 2),
    ("EnumOptions", "allow_alias", 2),
];
const EXTENSION_RANGES_MAX: usize = 1_000;

/// Returns a copy of a file for the pool, with the same declarations in the same order.
pub(super) fn linkable(
    source: &FileDescriptorProto,
    validation: Validation,
    memory: &mut Memory,
    budget: &Budget,
) -> Result<FileDescriptorProto, SchemaError> {
    let bytes = wire::rewrite(&source.encode_to_vec(), memory, &mut linked_options)?;
    budget.spend(2 * bytes.len())?;
    let mut file: FileDescriptorProto = wire::decode(&bytes)?;
    let mut validator = Validator {
        is_new: validation == Validation::New,
        needs_proto2: false,
    };
    validator.scope(
        source.package(),
        &mut file.message_type,
        &mut file.enum_type,
    )?;
    if editions::of(source).is_some() {
        editions::lower(&mut file, source)?;
    } else if validator.needs_proto2 {
        file.syntax = None;
    }
    Ok(file)
}

fn linked_options(site: &Options<'_>) -> Result<Vec<u8>, SchemaError> {
    let (mut binary, source) = site.split()?;
    for option in &source {
        let name = options::name(option);
        let value = Value::of(option)?;
        // The parser has already moved the first of each into the field.
        if site.message == "FieldOptions" && matches!(&*name, "default" | "json_name") {
            return Err(invalid(
                site.scope,
                &format!("the option {name} is set twice"),
            ));
        }
        for (message, linked, number) in LINKED_OPTIONS {
            if message == site.message && linked == name {
                let flag: bool = value.to_string().trim_matches('"').parse().map_err(|_| {
                    invalid(
                        site.scope,
                        &format!("the option {name} must be true or false"),
                    )
                })?;
                Payload::Varint(flag.into()).write(number, &mut binary);
            }
        }
    }
    Ok(binary)
}

struct Validator {
    is_new: bool,
    /// Whether the file breaks a rule that the library applies only to proto3. Records of both
    /// syntaxes have the same wire format.
    needs_proto2: bool,
}

impl Validator {
    fn scope(
        &mut self,
        scope: &str,
        messages: &mut [DescriptorProto],
        enums: &mut [EnumDescriptorProto],
    ) -> Result<(), SchemaError> {
        for message in messages {
            let name = names::join(scope, message.name());
            check_structure(&name, message)?;
            self.message(&name, message)?;
            self.scope(&name, &mut message.nested_type, &mut message.enum_type)?;
        }
        for values in enums {
            if self.is_new {
                check_reserved(
                    &names::join(scope, values.name()),
                    values
                        .reserved_range
                        .iter()
                        .map(|range| range.start()..=range.end())
                        .collect(),
                    &values.reserved_name,
                    values
                        .value
                        .iter()
                        .map(|value| (value.name(), value.number())),
                )?;
            } else {
                values.options.get_or_insert_default().allow_alias = Some(true);
                self.needs_proto2 |= values
                    .value
                    .first()
                    .is_some_and(|first| first.number() != 0);
            }
            values.reserved_range.clear();
        }
        Ok(())
    }

    fn message(&mut self, name: &str, message: &mut DescriptorProto) -> Result<(), SchemaError> {
        let json_name = |field: &FieldDescriptorProto| {
            field
                .json_name
                .clone()
                .unwrap_or_else(|| names::json_name(field.name()))
        };
        if self.is_new {
            check_reserved(
                name,
                message
                    .reserved_range
                    .iter()
                    .map(|range| range.start()..=range.end() - 1)
                    .collect(),
                &message.reserved_name,
                message
                    .field
                    .iter()
                    .map(|field| (field.name(), field.number())),
            )?;
        }
        message.reserved_range.clear();
        // The library rejects similar field names, such as `user_id` and `userid`, that protoc accepts.
        if has_duplicates(message.field.iter().map(json_name)) {
            for field in &mut message.field {
                field.json_name = field.name.clone();
            }
        }
        self.needs_proto2 |= has_duplicates(
            message
                .field
                .iter()
                .map(|field| field.name().replace('_', "").to_lowercase()),
        );
        Ok(())
    }
}

fn has_duplicates(mut names: impl Iterator<Item = String>) -> bool {
    let mut seen = HashSet::new();
    names.any(|name| !seen.insert(name))
}

fn check_structure(name: &str, message: &DescriptorProto) -> Result<(), SchemaError> {
    limits::require(
        message.extension_range.len() <= EXTENSION_RANGES_MAX,
        "a message has more than 1,000 extension ranges",
    )?;
    if message
        .extension_range
        .iter()
        .any(|range| range.start() >= range.end())
    {
        return Err(invalid(name, "an extension range ends before it starts"));
    }
    let singular = |number: u32| {
        message
            .field
            .iter()
            .find(|field| field.number() as u32 == number && field.label() == Label::Optional)
    };
    if message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry())
    {
        let has_key = singular(1).is_some_and(|key| {
            key.type_name.is_none()
                && !matches!(key.r#type(), Type::Double | Type::Float | Type::Bytes)
        });
        if !has_key || singular(2).is_none() || message.field.len() != 2 {
            let cause =
                "a map entry needs an integer, bool or string as field 1, and a value as field 2";
            return Err(invalid(name, cause));
        }
    }
    // The library decodes options with the schema's own copy of `descriptor.proto`, if it has one.
    for (options, option, number) in LINKED_OPTIONS {
        if name.strip_prefix("google.protobuf.") == Some(options)
            && singular(number).is_none_or(|field| field.r#type() != Type::Bool)
        {
            return Err(invalid(
                name,
                &format!("field {number} must be 'optional bool {option}'"),
            ));
        }
    }
    Ok(())
}

fn check_reserved<'a>(
    scope: &str,
    mut ranges: Vec<RangeInclusive<i32>>,
    reserved_names: &[String],
    members: impl Iterator<Item = (&'a str, i32)>,
) -> Result<(), SchemaError> {
    ranges.sort_by_key(|range| *range.start());
    if ranges.iter().any(RangeInclusive::is_empty)
        || ranges
            .windows(2)
            .any(|pair| pair[0].end() >= pair[1].start())
    {
        return Err(invalid(
            scope,
            "a reserved range is empty or overlaps another",
        ));
    }
    let reserved_names: HashSet<_> = reserved_names.iter().map(String::as_str).collect();
    for (name, number) in members {
        let next = ranges.get(ranges.partition_point(|range| *range.end() < number));
        if next.is_some_and(|range| range.contains(&number)) {
            return Err(invalid(
                &names::join(scope, name),
                &format!("the number {number} is reserved"),
            ));
        }
        if reserved_names.contains(name) {
            return Err(invalid(&names::join(scope, name), "the name is reserved"));
        }
    }
    Ok(())
}

fn invalid(place: &str, cause: &str) -> SchemaError {
    SchemaError::Invalid(format!("{place}: {cause}"))
}
