//! Finds the records in JSON input: objects one after another, in any layout, or in arrays.
//!
//! It only counts braces. What is not an object ends with its line, and the parser rejects it.

use super::input::Item;

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Place {
    #[default]
    Outside,
    InString,
    AfterBackslash,
}

impl Place {
    fn after(self, byte: u8) -> Place {
        match (self, byte) {
            (Place::Outside, b'"') | (Place::AfterBackslash, _) => Place::InString,
            (Place::InString, b'\\') => Place::AfterBackslash,
            (Place::InString, b'"') => Place::Outside,
            _ => self,
        }
    }
}

/// Splits a stream of bytes into the texts of records.
#[derive(Debug, Default)]
pub(super) struct JsonSplitter {
    ended_lines: u64,
    is_after_cr: bool,
    is_in_array: bool,
    record: Item,
    depth: usize,
    place: Place,
}

impl JsonSplitter {
    /// The record that has begun, or an empty one in the current line.
    pub(super) fn current(&self) -> &Item {
        &self.record
    }

    pub(super) fn is_in_array(&self) -> bool {
        self.is_in_array
    }

    /// Consumes a byte, and returns the record that it completes.
    pub(super) fn push(&mut self, byte: u8) -> Option<Item> {
        let is_line_end = matches!(byte, b'\n' | b'\r');
        let is_after_cr = std::mem::replace(&mut self.is_after_cr, byte == b'\r');
        self.ended_lines += u64::from(is_line_end && !(is_after_cr && byte == b'\n'));
        if self.record.bytes.is_empty() {
            self.record.line = self.ended_lines + 1;
            if self.skip(byte) {
                return None;
            }
        }
        if is_line_end && (self.depth == 0 || self.place != Place::Outside) {
            return self.finish();
        }
        self.record.bytes.push(byte);
        self.place = self.place.after(byte);
        match (self.place, byte) {
            (Place::Outside, b'{') => self.depth += 1,
            (Place::Outside, b'}') if self.depth <= 1 => return self.finish(),
            (Place::Outside, b'}') => self.depth -= 1,
            _ => {}
        }
        None
    }

    /// Returns whether a byte belongs between records.
    fn skip(&mut self, byte: u8) -> bool {
        match byte {
            b'[' if !self.is_in_array => self.is_in_array = true,
            b']' if self.is_in_array => self.is_in_array = false,
            b',' => return self.is_in_array,
            _ => return byte.is_ascii_whitespace() || "\u{feff}".as_bytes().contains(&byte),
        }
        true
    }

    /// Returns the record that has begun, if any.
    pub(super) fn finish(&mut self) -> Option<Item> {
        self.depth = 0;
        self.place = Place::Outside;
        let line = self.record.line;
        let bytes = std::mem::take(&mut self.record.bytes);
        (!bytes.is_empty()).then_some(Item { line, bytes })
    }
}

/// Returns the number of objects and arrays that are open after a line. An open string ends them all.
pub(super) fn depth_after(mut depth: usize, line: &[u8]) -> usize {
    let mut place = Place::Outside;
    for byte in line {
        place = place.after(*byte);
        match (place, byte) {
            (Place::Outside, b'{' | b'[') => depth += 1,
            (Place::Outside, b'}' | b']') => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    if place == Place::Outside { depth } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(text: &str) -> Vec<String> {
        let mut splitter = JsonSplitter::default();
        let mut items: Vec<Item> = text.bytes().filter_map(|it| splitter.push(it)).collect();
        items.extend(splitter.finish());
        let show = |it: &Item| format!("{}:{}", it.line, String::from_utf8_lossy(&it.bytes));
        items.iter().map(show).collect()
    }

    #[test]
    fn objects_are_found_in_lines_arrays_and_indented_text() {
        let tricky = r#"{"a":"}\"\\","b":{}}"#;
        let text = format!("\u{feff}{tricky}\r\n\r\n[{{}},\n {{\n}}]\n[]{{}}");
        assert_eq!(
            split(&text),
            [&format!("1:{tricky}"), "3:{}", "4:{\n}", "6:{}"]
        );
    }

    #[test]
    fn other_text_and_an_open_string_end_with_their_line() {
        let expected = ["1:a,b", "2:{\"a", "3:{}", "4:{"];
        assert_eq!(split("a,b\n{\"a\n{}\n{"), expected);
    }
}
