//! Removes the differences between equivalent spellings of a file, including its descriptor.
//!
//! Messages keep their order, which determines their indexes. An enum keeps its first number, which
//! is its default.

use std::collections::{BTreeMap, HashMap};

use prost_reflect::prost::Message;
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, MessageOptions,
};
use prost_reflect::{DescriptorPool, FileDescriptor};

use super::limits::Memory;
use super::option_codec::{OptionCodec, Order};
use super::options::Value;
use super::wire::{self, Options};
use super::{descriptor, editions, names, options};
use crate::format::SchemaError;

/// Returns a source with the resolved types of its linked copy, and without repeated imports.
pub(super) fn qualify(
    source: &FileDescriptorProto,
    linked: &FileDescriptor,
) -> FileDescriptorProto {
    let (pool, linked) = (linked.parent_pool(), linked.file_descriptor_proto());
    let mut file = source.clone();
    qualify_messages(&mut file.message_type, &linked.message_type, pool);
    qualify_fields(&mut file.extension, &linked.extension, pool);
    for (service, linked) in file.service.iter_mut().zip(&linked.service) {
        for (method, linked) in service.method.iter_mut().zip(&linked.method) {
            method.input_type.clone_from(&linked.input_type);
            method.output_type.clone_from(&linked.output_type);
        }
    }
    sort_imports(&mut file);
    file
}

fn qualify_messages(
    messages: &mut [DescriptorProto],
    linked: &[DescriptorProto],
    pool: &DescriptorPool,
) {
    for (message, linked) in messages.iter_mut().zip(linked) {
        qualify_messages(&mut message.nested_type, &linked.nested_type, pool);
        qualify_fields(&mut message.field, &linked.field, pool);
        qualify_fields(&mut message.extension, &linked.extension, pool);
    }
}

fn qualify_fields(
    fields: &mut [FieldDescriptorProto],
    linked: &[FieldDescriptorProto],
    pool: &DescriptorPool,
) {
    for (field, linked) in fields.iter_mut().zip(linked) {
        debug_assert_eq!(field.name, linked.name);
        // An edition's source has no groups, unlike its linked copy.
        field.r#type = match linked.r#type() {
            Type::Group if pool.get_enum_by_name(linked.type_name()).is_some() => {
                Some(Type::Enum.into())
            }
            Type::Group if field.r#type() != Type::Group => Some(Type::Message.into()),
            _ => linked.r#type,
        };
        field.type_name.clone_from(&linked.type_name);
        field.extendee.clone_from(&linked.extendee);
    }
}

fn sort_imports(file: &mut FileDescriptorProto) {
    let public = std::mem::take(&mut file.public_dependency);
    let weak = std::mem::take(&mut file.weak_dependency);
    let mut imports = BTreeMap::new();
    for (index, path) in (0..).zip(file.dependency.drain(..)) {
        let (is_public, is_weak) = imports.entry(path).or_insert((false, true));
        *is_public |= public.binary_search(&index).is_ok();
        *is_weak &= weak.binary_search(&index).is_ok();
    }
    for (index, (path, (is_public, is_weak))) in (0..).zip(imports) {
        file.dependency.push(path);
        file.public_dependency.extend(is_public.then_some(index));
        file.weak_dependency.extend(is_weak.then_some(index));
    }
}

/// Normalizes the result of [`qualify`].
pub(super) fn normalize(
    qualified: FileDescriptorProto,
    pool: &DescriptorPool,
) -> Result<FileDescriptorProto, SchemaError> {
    let bytes = qualified.encode_to_vec();
    drop(qualified);
    let mut codec = OptionCodec::new(pool);
    let bytes = wire::rewrite(&bytes, &mut Memory::unlimited(), &mut |site| {
        normalize_options(&mut codec, site)
    })?;
    let mut file: FileDescriptorProto = wire::decode(&bytes)?;
    descriptor::for_each_field(&mut file, descriptor::remove_default_json_name);
    for message in &mut file.message_type {
        normalize_message(file.package.as_deref().unwrap_or_default(), message);
    }
    file.enum_type.iter_mut().for_each(normalize_enum);
    sort_extensions(&mut file.extension);
    Ok(file)
}

/// Encodes and decodes the declared options, which merges their parts and unifies their literals.
fn normalize_options(codec: &mut OptionCodec, site: &Options<'_>) -> Result<Vec<u8>, SchemaError> {
    let (mut binary, source) = site.split()?;
    let mut declared = Vec::new();
    let mut undeclared = Vec::new();
    for option in source
        .into_iter()
        .filter(|it| !editions::is_only_for_protoc(it))
    {
        let length = declared.len();
        if !codec.encode(site, &option, &mut declared)? {
            declared.truncate(length);
            undeclared.push(option);
        }
    }
    let mut all = codec.decode(
        &Options {
            bytes: &declared,
            ..*site
        },
        Order::Name,
    )?;
    all.extend(undeclared);
    all.sort_by_cached_key(|option| options::name(option).replace(['(', ')'], ""));
    binary.extend(wire::encode_source(all));
    Ok(binary)
}

fn normalize_message(scope: &str, message: &mut DescriptorProto) {
    let name = names::join(scope, message.name());
    for nested in &mut message.nested_type {
        normalize_message(&name, nested);
    }
    message.enum_type.iter_mut().for_each(normalize_enum);
    message.field.sort_by_key(|field| field.number);
    message
        .reserved_range
        .sort_by_key(|range| (range.start, range.end));
    message.reserved_name.sort();
    message
        .extension_range
        .sort_by_key(|range| (range.start, range.end));
    sort_extensions(&mut message.extension);
    restore_maps(&name, message);
}

/// Gives map fields the form in which the parser returns `map<K, V>`.
fn restore_maps(name: &str, message: &mut DescriptorProto) {
    let mut entries: HashMap<_, _> = message
        .nested_type
        .iter_mut()
        .filter(|nested| is_plain_map_entry(nested))
        .map(|entry| (entry.name().to_owned(), entry))
        .collect();
    for field in &mut message.field {
        let entry_name = names::map_entry_name(field.name());
        if field.label() == Label::Repeated
            && field.type_name() == format!(".{name}.{entry_name}")
            && let Some(entry) = entries.remove(&entry_name)
        {
            entry.options = Some(MessageOptions {
                map_entry: Some(true),
                ..MessageOptions::default()
            });
            field.type_name = Some(entry_name);
        }
    }
}

/// Returns whether `map<K, V>` expresses everything that a message declares.
fn is_plain_map_entry(message: &DescriptorProto) -> bool {
    let is_entry =
        message
            .options
            .as_ref()
            .is_some_and(|set| match &set.uninterpreted_option[..] {
                [only] => {
                    options::name(only) == "map_entry"
                        && Value::of(only) == Ok(Value::Word("true".into()))
                }
                _ => set.map_entry(),
            });
    let is_plain = |field: &FieldDescriptorProto| {
        field.options.is_none()
            && field.default_value.is_none()
            && field.json_name.is_none()
            && field.r#type() != Type::Group
    };
    is_entry
        && message
            .field
            .iter()
            .map(|field| (field.name(), field.number()))
            .eq([("key", 1), ("value", 2)])
        && message.field.iter().all(is_plain)
        && *message
            == DescriptorProto {
                name: message.name.clone(),
                field: message.field.clone(),
                options: message.options.clone(),
                ..DescriptorProto::default()
            }
}

fn normalize_enum(values: &mut EnumDescriptorProto) {
    let default = values.value.first().and_then(|first| first.number);
    values
        .value
        .sort_by_cached_key(|value| (value.number != default, value.number, value.name.clone()));
    values
        .reserved_range
        .sort_by_key(|range| (range.start, range.end));
    values.reserved_name.sort();
}

/// Groups extensions by the extended message, in the order of first use, and sorts each group.
fn sort_extensions(extensions: &mut [FieldDescriptorProto]) {
    let mut first_use = HashMap::new();
    for (index, extension) in extensions.iter().enumerate() {
        first_use.entry(extension.extendee.clone()).or_insert(index);
    }
    extensions.sort_by_cached_key(|extension| (first_use[&extension.extendee], extension.number));
}
