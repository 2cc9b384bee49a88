//! Prints a file's source in Confluent's layout.
//!
//! That layout puts fields before nested messages. A map or group field also declares a message, so
//! a nested message that preceded such a field is printed before it, and keeps its index.
//! The exception is a message whose place falls between two groups of one oneof.

use std::collections::{HashMap, HashSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto,
    ServiceDescriptorProto, UninterpretedOption,
};

use super::editions;
use super::names::is_identifier;
use super::options::{self, Value, default_literal, indent, quote};
use crate::format::SchemaError;

const FIELD_NUMBER_MAX: i32 = (1 << 29) - 1;

type Printed = Result<String, SchemaError>;

/// Returns the options of any declaration. The descriptor types share no trait for this.
macro_rules! options_of {
    ($declaration:expr) => {
        $declaration
            .options
            .as_ref()
            .map_or(&[][..], |options| &options.uninterpreted_option)
    };
}

pub(super) use options_of;

#[derive(Clone, Copy, PartialEq)]
enum Syntax {
    Proto2,
    Proto3,
    Edition,
}

pub(super) fn print(file: &FileDescriptorProto) -> Printed {
    let (syntax, mut header) = match editions::of(file) {
        Some((edition, _)) => (Syntax::Edition, format!("edition = \"{edition}\";\n")),
        None if file.syntax() == "proto3" => (Syntax::Proto3, "syntax = \"proto3\";\n".to_owned()),
        None => (Syntax::Proto2, "syntax = \"proto2\";\n".to_owned()),
    };
    if !file.package().is_empty() {
        header += &format!("package {};\n", file.package());
    }
    let mut scope = Scope::new(&file.message_type, file.extension.iter(), syntax);
    let types = scope.next_messages()? + &enums(&file.enum_type, syntax)?;
    let sections = [
        imports(file),
        statements(options_of!(file))?,
        types,
        scope.extends(&file.extension)?,
        scope.next_messages()?,
        file.service.iter().map(service).collect::<Printed>()?,
    ];
    header.extend(
        sections
            .iter()
            .filter(|section| !section.is_empty())
            .flat_map(|section| ["\n", section]),
    );
    Ok(header)
}

fn imports(file: &FileDescriptorProto) -> String {
    let mut imports: Vec<_> = file.dependency.iter().map(|path| ("", path)).collect();
    for (modifier, indexes) in [
        ("weak ", &file.weak_dependency),
        ("public ", &file.public_dependency),
    ] {
        for &index in indexes {
            if let Some(import) = imports.get_mut(index as usize) {
                import.0 = modifier;
            }
        }
    }
    imports.sort_by_key(|(modifier, _)| *modifier);
    imports
        .iter()
        .map(|(modifier, path)| format!("import {modifier}{};\n", quote(path.as_bytes())))
        .collect()
}

fn block(header: &str, sections: &[String]) -> String {
    let mut text = format!("{header} {{");
    for section in sections.iter().filter(|section| !section.is_empty()) {
        text.extend(["\n", &indent(section)]);
    }
    text + "}\n"
}

/// The messages of one file or message that have not been printed yet.
struct Scope<'a> {
    /// The messages in reverse order. `None` is the place of one that a field declares.
    remaining: Vec<Option<&'a DescriptorProto>>,
    /// The map entries and groups.
    implicit: HashMap<&'a str, &'a DescriptorProto>,
    /// The text of the messages that must precede the current statement.
    preceding: String,
    syntax: Syntax,
}

impl<'a> Scope<'a> {
    fn new(
        messages: &'a [DescriptorProto],
        fields: impl Iterator<Item = &'a FieldDescriptorProto>,
        syntax: Syntax,
    ) -> Scope<'a> {
        let mut groups: HashSet<_> = fields.filter_map(group_name).collect();
        let mut implicit = HashMap::new();
        let mut remaining = Vec::new();
        for message in messages.iter().rev() {
            let is_implicit = groups.remove(message.name()) || is_map_entry(message);
            implicit.extend(is_implicit.then_some((message.name(), message)));
            remaining.push((!is_implicit).then_some(message));
        }
        Scope {
            remaining,
            implicit,
            preceding: String::new(),
            syntax,
        }
    }

    /// Prints the messages up to the next one that a field declares.
    fn next_messages(&mut self) -> Printed {
        let mut text = String::new();
        while let Some(Some(next)) = self.remaining.pop_if(|next| next.is_some()) {
            text += &message(&format!("message {}", next.name()), next, self.syntax)?;
        }
        Ok(text)
    }

    fn take_implicit(&mut self, name: &str) -> Result<&'a DescriptorProto, SchemaError> {
        let messages = self.next_messages()?;
        self.preceding += &messages;
        self.remaining.pop();
        self.implicit.remove(name).ok_or_else(|| {
            SchemaError::Invalid(format!("the group {name} has no message of its own"))
        })
    }

    fn statement(&mut self, text: &str) -> String {
        std::mem::take(&mut self.preceding) + text
    }

    fn field(&mut self, field: &FieldDescriptorProto) -> Printed {
        let label = match field.label() {
            Label::Repeated => "repeated ",
            Label::Required => "required ",
            Label::Optional if field.proto3_optional() => "optional ",
            Label::Optional if self.syntax != Syntax::Proto2 || field.oneof_index.is_some() => "",
            Label::Optional => "optional ",
        };
        let suffix = format!("= {}{}", field.number(), field_options(field)?);
        if let Some(name) = group_name(field) {
            let body = self.take_implicit(name)?;
            return message(&format!("{label}group {name} {suffix}"), body, self.syntax);
        }
        if field.r#type() == Type::Message
            && self
                .implicit
                .get(field.type_name())
                .is_some_and(|entry| is_map_entry(entry))
            && let [key, value] = &self.take_implicit(field.type_name())?.field[..]
        {
            return Ok(format!(
                "map<{}, {}> {} {suffix};\n",
                type_name(key)?,
                type_name(value)?,
                field.name()
            ));
        }
        Ok(format!(
            "{label}{} {} {suffix};\n",
            type_name(field)?,
            field.name()
        ))
    }

    /// Prints the oneofs in the order of their first fields.
    fn oneofs(&mut self, message: &DescriptorProto) -> Printed {
        let mut members = vec![Vec::new(); message.oneof_decl.len()];
        let mut order = Vec::new();
        for field in message.field.iter().filter(|field| is_in_oneof(field)) {
            let index = field.oneof_index() as usize;
            let fields = members.get_mut(index).ok_or_else(|| {
                SchemaError::Invalid(format!(
                    "the oneof of field {} does not exist",
                    field.name()
                ))
            })?;
            order.extend(fields.is_empty().then_some(index));
            fields.push(field);
        }
        let mut text = String::new();
        for index in order {
            let oneof = &message.oneof_decl[index];
            let fields = members[index]
                .iter()
                .map(|field| self.field(field))
                .collect::<Printed>()?;
            let sections = [statements(options_of!(oneof))?, fields];
            text += &self.statement(&block(&format!("oneof {}", oneof.name()), &sections));
        }
        Ok(text)
    }

    fn extends(&mut self, extensions: &[FieldDescriptorProto]) -> Printed {
        let mut text = String::new();
        // A group ends its block, because a message may have to precede the next group.
        for run in extensions
            .chunk_by(|left, right| left.extendee == right.extendee && group_name(left).is_none())
        {
            let fields = run
                .iter()
                .map(|field| self.field(field))
                .collect::<Printed>()?;
            text += &self.statement(&block(&format!("extend {}", run[0].extendee()), &[fields]));
        }
        Ok(text)
    }
}

fn message(header: &str, message: &DescriptorProto, syntax: Syntax) -> Printed {
    let mut scope = Scope::new(
        &message.nested_type,
        message.field.iter().chain(&message.extension),
        syntax,
    );
    let mut fields = String::new();
    for field in message.field.iter().filter(|field| !is_in_oneof(field)) {
        let line = scope.field(field)?;
        fields += &scope.statement(&line);
    }
    let numbers = |start: i32, end: i32| range(start, end.saturating_sub(1), FIELD_NUMBER_MAX);
    let mut extensions = String::new();
    for range in &message.extension_range {
        let options = bracketed(assignments(options_of!(range))?);
        extensions += &format!(
            "extensions {}{options};\n",
            numbers(range.start(), range.end())
        );
    }
    let ranges = message
        .reserved_range
        .iter()
        .map(|range| numbers(range.start(), range.end()));
    let sections = [
        reserved(ranges, &message.reserved_name, syntax),
        statements(options_of!(message))?,
        fields,
        scope.oneofs(message)?,
        extensions,
        scope.extends(&message.extension)?,
        scope.next_messages()? + &enums(&message.enum_type, syntax)?,
    ];
    debug_assert!(scope.remaining.is_empty());
    Ok(block(header, &sections))
}

/// Returns whether a field is in a declared oneof, rather than that of a proto3 `optional`.
pub(super) fn is_in_oneof(field: &FieldDescriptorProto) -> bool {
    field.oneof_index.is_some() && !field.proto3_optional()
}

fn is_map_entry(message: &DescriptorProto) -> bool {
    message
        .options
        .as_ref()
        .is_some_and(|options| options.map_entry())
}

fn group_name(field: &FieldDescriptorProto) -> Option<&str> {
    field
        .type_name()
        .rsplit('.')
        .next()
        .filter(|_| field.r#type() == Type::Group)
}

fn type_name(field: &FieldDescriptorProto) -> Printed {
    if !field.type_name().is_empty() {
        return Ok(field.type_name().to_owned());
    }
    match field.r#type.and_then(|number| Type::try_from(number).ok()) {
        None | Some(Type::Message | Type::Enum | Type::Group) => Err(SchemaError::Invalid(
            format!("the field {} has no type", field.name()),
        )),
        Some(scalar) => Ok(scalar
            .as_str_name()
            .trim_start_matches("TYPE_")
            .to_lowercase()),
    }
}

fn field_options(field: &FieldDescriptorProto) -> Printed {
    let mut items = assignments(options_of!(field))?;
    let default = field
        .default_value
        .as_ref()
        .map(|value| format!("default = {}", default_literal(field, value)));
    let json_name = field
        .json_name
        .as_ref()
        .map(|name| format!("json_name = {}", quote(name.as_bytes())));
    // The parser does not record the position of these two. Sorted options stay sorted.
    for item in default.into_iter().chain(json_name) {
        let next = items
            .iter()
            .position(|other| other.trim_start_matches('(') > item.as_str());
        items.insert(next.unwrap_or(items.len()), item);
    }
    Ok(bracketed(items))
}

fn enums(enums: &[EnumDescriptorProto], syntax: Syntax) -> Printed {
    let mut text = String::new();
    for values in enums {
        let ranges = values
            .reserved_range
            .iter()
            .map(|numbers| range(numbers.start(), numbers.end(), i32::MAX));
        let mut body =
            reserved(ranges, &values.reserved_name, syntax) + &statements(options_of!(values))?;
        for value in &values.value {
            let options = bracketed(assignments(options_of!(value))?);
            body += &format!("{} = {}{options};\n", value.name(), value.number());
        }
        text += &block(&format!("enum {}", values.name()), &[body]);
    }
    Ok(text)
}

fn service(service: &ServiceDescriptorProto) -> Printed {
    let stream = |is_streaming| if is_streaming { "stream " } else { "" };
    let mut methods = String::new();
    for method in &service.method {
        methods += &format!(
            "rpc {} ({}{}) returns ({}{})",
            method.name(),
            stream(method.client_streaming()),
            method.input_type(),
            stream(method.server_streaming()),
            method.output_type()
        );
        let options = statements(options_of!(method))?;
        if !options.is_empty() {
            methods += block("", &[options]).trim_end();
        }
        methods += ";\n";
    }
    Ok(block(
        &format!("service {}", service.name()),
        &[statements(options_of!(service))?, methods],
    ))
}

fn range(first: i32, last: i32, max: i32) -> String {
    if first == last {
        first.to_string()
    } else if last >= max {
        format!("{first} to max")
    } else {
        format!("{first} to {last}")
    }
}

fn reserved(ranges: impl Iterator<Item = String>, names: &[String], syntax: Syntax) -> String {
    let spell = |name: &String| match syntax {
        Syntax::Edition if is_identifier(name) => name.clone(),
        _ => quote(name.as_bytes()),
    };
    ranges
        .chain(names.iter().map(spell))
        .map(|item| format!("reserved {item};\n"))
        .collect()
}

fn assignments(options: &[UninterpretedOption]) -> Result<Vec<String>, SchemaError> {
    options
        .iter()
        .map(|option| {
            Ok(format!(
                "{} = {}",
                options::name(option),
                Value::of(option)?
            ))
        })
        .collect()
}

fn statements(options: &[UninterpretedOption]) -> Printed {
    Ok(assignments(options)?
        .iter()
        .flat_map(|item| ["option ", item, ";\n"])
        .collect())
}

fn bracketed(items: Vec<String>) -> String {
    match &items[..] {
        [] => String::new(),
        [only] => format!(" [{only}]"),
        _ => format!(" [\n{}]", options::list(items.into_iter())),
    }
}
