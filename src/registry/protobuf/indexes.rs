//! The indexes that follow a record's schema id, and select its message in the file.
//!
//! Clients disagree on whether they count the entry message of a map field. Python's and Go's do,
//! JavaScript's never does, and Java's counts the messages in the schema's text.

use prost_reflect::prost_types::DescriptorProto;
use prost_reflect::{FileDescriptor, MessageDescriptor};

use super::options;
use super::printer::options_of;
use crate::json::DEPTH_MAX;
use crate::payload::{read_zigzag, write_zigzag};

/// Whether a source declares a map entry as a message, instead of by `map<K, V>`.
pub(super) fn declares_map_entries(messages: &[DescriptorProto]) -> bool {
    messages.iter().any(|message| {
        options_of!(message)
            .iter()
            .any(|it| options::name(it) == "map_entry")
            || declares_map_entries(&message.nested_type)
    })
}

pub(super) fn read(input: &mut &[u8]) -> Option<Vec<usize>> {
    let mut next = || usize::try_from(read_zigzag(input).ok()?).ok();
    match next()? {
        0 => Some(vec![0]),
        count @ ..DEPTH_MAX => (0..count).map(|_| next()).collect(),
        _ => None,
    }
}

pub(super) fn write(indexes: &[usize], out: &mut Vec<u8>) {
    let written = if indexes == [0] { &[] } else { indexes };
    for number in [written.len()].iter().chain(written) {
        write_zigzag(*number as i64, out);
    }
}

fn children(
    parent: &MessageDescriptor,
    counts_entries: bool,
) -> impl Iterator<Item = MessageDescriptor> {
    parent
        .child_messages()
        .filter(move |it| counts_entries || !it.is_map_entry())
}

/// A map entry is never the type of a record.
pub(super) fn resolve(
    file: &FileDescriptor,
    indexes: &[usize],
    counts_entries: bool,
) -> Option<MessageDescriptor> {
    let (first, nested) = indexes.split_first()?;
    let outermost = file.messages().nth(*first)?;
    nested.iter().try_fold(outermost, |parent, index| {
        children(&parent, counts_entries)
            .nth(*index)
            .filter(|it| !it.is_map_entry())
    })
}

pub(super) fn of(message: &MessageDescriptor, counts_entries: bool) -> Vec<usize> {
    let Some(parent) = message.parent_message() else {
        return Vec::from_iter(
            message
                .parent_file()
                .messages()
                .position(|it| it == *message),
        );
    };
    let mut indexes = of(&parent, counts_entries);
    indexes.extend(children(&parent, counts_entries).position(|it| it == *message));
    indexes
}
