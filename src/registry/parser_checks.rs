//! The properties that the fuzz target and `cargo test` check on arbitrary input.

use serde::de::IgnoredAny;

use crate::codec::Codec;
use crate::format::{Budget, Check, Direction, Validation};
use crate::payload::PayloadError;
use crate::records::SchemaFields;
use crate::schema::{Definition, Parsed, SchemaType};
use crate::typed::{Shape, Tape, Token};
use crate::{Registry, Request};

pub(crate) fn definition(kind: SchemaType, text: &str) -> Definition {
    SchemaFields {
        schema_type: Some(kind),
        schema: Some(text.to_owned()),
        ..SchemaFields::default()
    }
    .into_definition()
}

/// The first line of `input` is a schema. The second is another schema, or a record as JSON. The rest
/// is a binary record, and also corrupts the encoding of the second line.
pub fn schemas(input: &[u8]) {
    let mut lines = input.splitn(3, |it| *it == b'\n');
    let [first, second, rest] = [(); 3].map(|()| lines.next().unwrap_or_default());
    let [text, other] = [first, second].map(String::from_utf8_lossy);
    let _ = Registry::default().replay(0, first, Some(second));
    let _ = Request::parse("GET", &text, second);
    for kind in [SchemaType::Avro, SchemaType::Json, SchemaType::Protobuf] {
        let Ok(codec) = Codec::new(&definition(kind, &text), &[]) else {
            continue;
        };
        print_and_compare(kind, &text, &other);
        let mut encoded = Vec::new();
        if codec.encode(second, None, &mut encoded).is_ok() {
            // A default is not validated as a decimal.
            let result = decode(&codec, &encoded);
            assert!(
                text.contains("default") || !matches!(result, Err(PayloadError::Mismatch { .. })),
                "{result:?}"
            );
        }
        encoded
            .iter_mut()
            .zip(rest)
            .for_each(|(byte, noise)| *byte ^= noise);
        for payload in [&encoded, rest] {
            let _ = decode(&codec, payload);
        }
    }
}

fn decode(codec: &Codec, payload: &[u8]) -> Result<(), PayloadError> {
    let mut tape = Tape::default();
    if let Ok(shape) = codec.decode_typed(None, payload, &mut tape) {
        let mut tokens = tape.tokens.iter();
        assert!(
            follows(&shape, &mut tokens) && tokens.len() == 0,
            "{tape:?} has the shape {shape:?}"
        );
    }
    let json = codec.decode(None, payload)?;
    assert!(
        serde_json::from_str::<IgnoredAny>(&json).is_ok() && !json.contains('\n'),
        "{json}"
    );
    Ok(())
}

/// Whether the next tokens are one value of a shape.
fn follows(shape: &Shape, tokens: &mut std::slice::Iter<'_, Token>) -> bool {
    match (shape, tokens.next()) {
        (_, Some(Token::Null)) => true,
        (Shape::Struct(members), Some(Token::Struct)) => {
            members.iter().all(|member| follows(&member.shape, tokens))
        }
        (Shape::List(element), Some(Token::Entries(count))) => {
            (0..*count).all(|_| follows(element, tokens))
        }
        (Shape::Map(shapes), Some(Token::Entries(count))) => (0..*count).all(|_| {
            tokens.as_slice().first() != Some(&Token::Null)
                && shapes.iter().all(|shape| follows(shape, tokens))
        }),
        (Shape::Decimal { .. }, Some(Token::Bytes { start, end })) => end - start == 16,
        (Shape::String | Shape::Json | Shape::Binary, Some(Token::Bytes { .. })) => true,
        (Shape::Float | Shape::Double, Some(Token::Float(_))) => true,
        (Shape::Boolean | Shape::Int | Shape::Date, Some(Token::Integer(number))) => {
            i32::try_from(*number).is_ok()
        }
        (Shape::Long | Shape::Instant | Shape::LocalTime, Some(Token::Integer(_))) => true,
        _ => false,
    }
}

fn print_and_compare(kind: SchemaType, text: &str, other: &str) {
    let parse = |text: &str, validation| {
        Parsed::new(&definition(kind, text), &[], validation, &Budget::default())
    };
    if let Ok(stored) = parse(text, Validation::Stored) {
        let _ = (stored.forms(), stored.formatted("serialized"));
    }
    let Ok(new) = parse(text, Validation::New) else {
        return;
    };
    for printed in [new.print(false), new.print(true)].into_iter().flatten() {
        assert_eq!(parse(&printed, Validation::Stored).err(), None, "{printed}");
    }
    if let Ok(old) = parse(other, Validation::Stored) {
        for direction in [Direction::Backward, Direction::Forward] {
            let _ = new.check(
                &old,
                Check {
                    direction,
                    is_lenient: false,
                },
                &Budget::default(),
            );
        }
    }
}
