//! Converts Avro's binary encoding to JSON.
//!
//! The result is Avro's JSON encoding, except that a union of one type and null has no wrapper, and
//! that `logical` values are readable. Invariant: `encoder` turns it into the same value again, or
//! rejects it.

pub(super) mod typed;

use super::logical::{self, Time};
use super::model::{Body, Definition, Model, Primitive, Properties, Type, needs_branch_name};
use crate::json::Quoted;
use crate::payload::{Output, Result, deeper, mismatch, read_zigzag, truncated, utf8};

pub(super) fn decode(model: &Model, input: &[u8], out: &mut Output) -> Result<()> {
    let mut decoder = Decoder { model, input, out };
    // Confluent's serializers omit the length if the whole schema is `bytes`.
    if let Type::Primitive(Primitive::Bytes, properties) = &model.root {
        return decoder.bytes(input, properties);
    }
    decoder.value(&model.root, 0)?;
    decoder.finish()
}

/// Converts the first of several values, and removes it from `input`.
pub(super) fn decode_next(model: &Model, input: &mut &[u8]) -> Result<String> {
    let mut out = Output::for_payload(input);
    let mut decoder = Decoder {
        model,
        input,
        out: &mut out,
    };
    decoder.value(&model.root, 0)?;
    *input = &input[input.len() - decoder.input.len()..];
    Ok(out.into_text())
}

struct Decoder<'a> {
    model: &'a Model,
    input: &'a [u8],
    out: &'a mut Output,
}

impl<'a> Decoder<'a> {
    fn finish(&self) -> Result<()> {
        match self.input.len() {
            0 => Ok(()),
            rest => Err(mismatch(format_args!("{rest} bytes follow the value"))),
        }
    }

    fn boolean(&mut self) -> Result<bool> {
        match self.array()? {
            [byte @ (0 | 1)] => Ok(byte == 1),
            [byte] => Err(mismatch(format_args!("{byte} is not a boolean"))),
        }
    }

    fn integer(&mut self, primitive: Primitive) -> Result<i64> {
        let number = read_zigzag(&mut self.input)?;
        if primitive == Primitive::Int && i32::try_from(number).is_err() {
            return Err(mismatch(format_args!("{number} is not an int")));
        }
        Ok(number)
    }

    fn take(&mut self, length: i64) -> Result<&'a [u8]> {
        usize::try_from(length)
            .ok()
            .and_then(|it| self.input.split_off(..it))
            .ok_or_else(truncated)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N as i64)?.try_into().map_err(|_| truncated())
    }

    fn delimited(&mut self) -> Result<&'a [u8]> {
        read_zigzag(&mut self.input).and_then(|length| self.take(length))
    }

    fn choice<'c, T>(&mut self, choices: &'c [T], kind: &str) -> Result<&'c T> {
        let index = read_zigzag(&mut self.input)?;
        usize::try_from(index)
            .ok()
            .and_then(|it| choices.get(it))
            .ok_or_else(|| mismatch(format_args!("there is no {kind} with the index {index}")))
    }

    fn value(&mut self, schema: &Type, depth: usize) -> Result<()> {
        match schema {
            Type::Primitive(primitive, properties) => self.primitive(*primitive, properties),
            Type::Named(id) => self.named(&self.model.definitions[*id], depth),
            Type::Array(items, _) => self.blocks(['[', ']'], |this, index| {
                this.out.element()?;
                this.value(items, deeper(depth)?)
                    .map_err(|it| it.at_index(index))
            }),
            Type::Map(values, _) => self.blocks(['{', '}'], |this, _| {
                let key = utf8(this.delimited()?)?;
                this.member(key, values, depth)
            }),
            Type::Union(branches) => {
                let branch = self.choice(branches, "branch of the union")?;
                if branch.is_null() || !needs_branch_name(branches) {
                    return self.value(branch, depth);
                }
                self.out.write('{')?;
                self.member(&self.model.branch_name(branch), branch, depth)?;
                self.out.write('}')
            }
        }
    }

    fn member(&mut self, name: &str, schema: &Type, depth: usize) -> Result<()> {
        self.out.member(name)?;
        self.value(schema, deeper(depth)?)
            .map_err(|it| it.in_field(name))
    }

    fn blocks(
        &mut self,
        [open, close]: [char; 2],
        item: impl Fn(&mut Self, usize) -> Result<()>,
    ) -> Result<()> {
        self.out.write(open)?;
        self.each_item(item)?;
        self.out.write(close)
    }

    fn each_item(&mut self, mut item: impl FnMut(&mut Self, usize) -> Result<()>) -> Result<()> {
        let mut index = 0;
        loop {
            let count = read_zigzag(&mut self.input)?;
            if count == 0 {
                return Ok(());
            }
            // A negative count is followed by the size of the block.
            if count < 0 {
                read_zigzag(&mut self.input)?;
            }
            for _ in 0..count.unsigned_abs() {
                item(self, index)?;
                index += 1;
            }
        }
    }

    fn named(&mut self, definition: &Definition, depth: usize) -> Result<()> {
        match &definition.body {
            Body::Record { fields, .. } => {
                self.out.write('{')?;
                for field in fields.all() {
                    self.member(&field.name, &field.schema, depth)?;
                }
                self.out.write('}')
            }
            Body::Enum { symbols, .. } => self
                .choice(symbols.all(), "symbol")
                .and_then(|it| self.out.write(Quoted(it))),
            Body::Fixed { size } => {
                let bytes = self.take((*size).into())?;
                match logical::is_uuid(&definition.properties).then(|| logical::print_uuid(bytes)) {
                    Some(Some(uuid)) => self.out.write(Quoted(&uuid)),
                    _ => self.bytes(bytes, &definition.properties),
                }
            }
        }
    }

    fn primitive(&mut self, primitive: Primitive, properties: &Properties) -> Result<()> {
        match primitive {
            Primitive::Null => self.out.write("null"),
            Primitive::Boolean => self.boolean().and_then(|value| self.out.write(value)),
            Primitive::Int | Primitive::Long => {
                let number = self.integer(primitive)?;
                match Time::of(primitive, properties).and_then(|it| it.print(number)) {
                    Some(time) => self.out.write(Quoted(&time)),
                    None => self.out.write(number),
                }
            }
            Primitive::Float => self
                .array()
                .and_then(|it| self.out.float(f32::from_le_bytes(it))),
            Primitive::Double => self
                .array()
                .and_then(|it| self.out.float(f64::from_le_bytes(it))),
            Primitive::Bytes => self.delimited().and_then(|it| self.bytes(it, properties)),
            Primitive::String => self
                .delimited()
                .and_then(|it| self.out.write(Quoted(utf8(it)?))),
        }
    }

    fn bytes(&mut self, bytes: &[u8], properties: &Properties) -> Result<()> {
        if let Some(decimal) = logical::decimal(properties) {
            let invalid = || mismatch(format_args!("{} bytes are not a decimal", bytes.len()));
            return self.out.write(decimal.print(bytes).ok_or_else(invalid)?);
        }
        self.out.write('"')?;
        for &byte in bytes {
            match byte {
                b'"' | b'\\' | ..b' ' | 0x7f.. => self.out.write(format_args!(r"\u{byte:04X}"))?,
                _ => self.out.write(char::from(byte))?,
            }
        }
        self.out.write('"')
    }
}
