//! Describes linked fields as their `.proto` text declares them, for compatibility checks.

use prost_reflect::{
    Cardinality, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax,
};

use super::printer;

pub(super) fn declaration(field: &FieldDescriptor) -> String {
    let label = label(field)
        .map(|label| format!("{label} "))
        .unwrap_or_default();
    format!(
        "{label}{} {} = {};",
        type_name(field),
        field.name(),
        field.number()
    )
}

/// Returns the label that the text has. Confluent compares labels only if both fields have one.
pub(super) fn label(field: &FieldDescriptor) -> Option<&'static str> {
    match field.cardinality() {
        Cardinality::Required => Some("required"),
        Cardinality::Repeated => (!field.is_map()).then_some("repeated"),
        Cardinality::Optional if field.field_descriptor_proto().proto3_optional() => {
            Some("optional")
        }
        Cardinality::Optional => (field.parent_file().syntax() == Syntax::Proto2
            && oneof(field).is_none())
        .then_some("optional"),
    }
}

pub(super) fn map_types(field: &FieldDescriptor) -> Option<[Kind; 2]> {
    let kind = field.kind();
    let entry = kind.as_message().filter(|entry| entry.is_map_entry())?;
    Some([entry.get_field(1)?.kind(), entry.get_field(2)?.kind()])
}

pub(super) fn oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field
        .containing_oneof()
        .filter(|_| printer::is_in_oneof(field.field_descriptor_proto()))
}

pub(super) fn oneofs(message: &MessageDescriptor) -> impl Iterator<Item = OneofDescriptor> {
    message
        .oneofs()
        .filter(|candidate| candidate.fields().any(|field| oneof(&field).is_some()))
}

pub(super) fn type_name(field: &FieldDescriptor) -> String {
    // The debug form of a kind is its name in `.proto` text.
    match map_types(field) {
        Some([key, value]) => format!("map<{key:?}, {value:?}>"),
        None if field.is_group() => "group".into(),
        None => format!("{:?}", field.kind()),
    }
}
