//! The Milena-specific request and response behind `milena why` ([`api_key::EXPLAIN`]).
//!
//! The request is a subject type and a name. The response is a format version, followed by an error
//! or an [`Explanation`]. Both are small and are parsed as untrusted input. Trailing bytes are
//! ignored, so that newer brokers can append fields.
//!
//! [`api_key::EXPLAIN`]: super::api_key::EXPLAIN

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::error::ProtocolError;
use super::reader::Reader;
use super::writer::{put_count, put_nullable_string, put_string};
use crate::model::{self, ErrorCode, Explained, Explanation, Timestamp};

/// The lowest and the highest version of the request.
pub const VERSIONS: (i16, i16) = (0, 0);
/// The format version of the response.
const FORMAT: i16 = 0;
/// The maximum number of decisions in a response; the newest are kept.
const DECISIONS_MAX: usize = 100;
/// Sentences are truncated to this many bytes.
const SENTENCE_BYTES_MAX: usize = 2_000;
/// The maximum size of an accepted response, well above that of 100 sentences.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

const GROUP: i8 = 0;
const PARTITION: i8 = 1;
const TRANSACTIONAL_ID: i8 = 2;

type Result<T> = std::result::Result<T, ProtocolError>;

/// An error response: the error code and a message.
pub type Refused = (ErrorCode, String);

/// Encodes the body of a request.
///
/// # Errors
/// [`ProtocolError::Unencodable`] if the name exceeds the protocol's length limit.
pub fn write_request(explained: &Explained) -> Result<Bytes> {
    let (kind, name, index) = match explained {
        Explained::Group(name) => (GROUP, name, -1),
        Explained::Partition(topic, index) => (PARTITION, topic, *index),
        Explained::TransactionalId(name) => (TRANSACTIONAL_ID, name, -1),
    };
    let mut body = BytesMut::new();
    body.put_i8(kind);
    put_string(&mut body, true, name)?;
    body.put_i32(index);
    Ok(body.freeze())
}

/// Decodes the body of a request.
///
/// # Errors
/// [`ProtocolError::Malformed`] if the body is invalid.
pub fn read_request(body: Bytes) -> Result<Explained> {
    let mut reader = Reader::for_frame(&body);
    let kind = reader.i8()?;
    let name = reader.string(true)?.to_string();
    let index = reader.i32()?;
    match kind {
        GROUP => Ok(Explained::Group(name)),
        PARTITION => Ok(Explained::Partition(name, index)),
        TRANSACTIONAL_ID => Ok(Explained::TransactionalId(name)),
        _ => Err(reader.malformed("an unknown subject type")),
    }
}

/// Encodes the body of a response, keeping only the newest decisions and truncating long sentences.
///
/// # Errors
/// None in practice, because the truncated fields are always encodable.
pub fn write_response(answer: &std::result::Result<Explanation, Refused>) -> Result<Bytes> {
    let mut body = BytesMut::new();
    body.put_i16(FORMAT);
    let explanation = match answer {
        Ok(explanation) => explanation,
        Err((code, sentence)) => {
            body.put_i16(code.code());
            put_string(&mut body, true, truncated(sentence))?;
            return Ok(body.freeze());
        }
    };
    body.put_i16(ErrorCode::None.code());
    put_string(&mut body, true, "")?;
    let (since, why) = explanation
        .known_since
        .as_ref()
        .map_or((Timestamp::NONE, None), |(since, why)| {
            (*since, Some(truncated(why)))
        });
    body.put_i64(since.0);
    put_nullable_string(&mut body, true, why)?;
    let decisions = &explanation.decisions;
    let newest = &decisions[decisions.len().saturating_sub(DECISIONS_MAX)..];
    put_count(&mut body, true, newest.len())?;
    for (at, sentence) in newest {
        body.put_i64(at.0);
        put_string(&mut body, true, truncated(sentence))?;
    }
    put_string(&mut body, true, truncated(&explanation.present))?;
    let advice = explanation.advice.as_deref().map(truncated);
    put_nullable_string(&mut body, true, advice)?;
    Ok(body.freeze())
}

/// Decodes the body of a response.
///
/// # Errors
/// [`ProtocolError::Malformed`] if the body is invalid or has an unknown format version.
pub fn read_response(body: Bytes) -> Result<std::result::Result<Explanation, Refused>> {
    if body.len() > RESPONSE_BYTES_MAX {
        let bytes = body.len();
        return Err(ProtocolError::Malformed(format!(
            "an explanation of {bytes} bytes"
        )));
    }
    let mut format = body.clone();
    if body.len() >= 2 && format.get_i16() != FORMAT {
        let sentence = "the broker uses a newer explanation format; upgrade this client";
        return Err(ProtocolError::Malformed(sentence.to_owned()));
    }
    let mut reader = Reader::for_frame(&body);
    reader.i16()?;
    let code = reader.i16()?;
    let sentence = reader.string(true)?;
    if code != ErrorCode::None.code() {
        let code = ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        return Ok(Err((code, sentence.to_string())));
    }
    let since = Timestamp(reader.i64()?);
    let why = reader.nullable_string(true)?;
    let count = reader.count(true, 9)?;
    let mut decisions = Vec::with_capacity(count);
    for _ in 0..count {
        let at = Timestamp(reader.i64()?);
        decisions.push((at, reader.string(true)?.to_string()));
    }
    Ok(Ok(Explanation {
        known_since: why.map(|why| (since, why.to_string())),
        decisions,
        present: reader.string(true)?.to_string(),
        advice: reader
            .nullable_string(true)?
            .map(|advice| advice.to_string()),
    }))
}

fn truncated(text: &str) -> &str {
    model::truncate_utf8(text, SENTENCE_BYTES_MAX)
}

// The names of earlier releases.
#[doc(hidden)]
pub use self::read_request as read_question;
#[doc(hidden)]
pub use self::read_response as read_answer;
#[doc(hidden)]
pub use self::write_request as write_question;
#[doc(hidden)]
pub use self::write_response as write_answer;

#[cfg(test)]
mod tests {
    use super::*;

    fn explanation(decisions: usize) -> Explanation {
        let decisions = (0..decisions).map(|at| (Timestamp(at as i64), format!("decision {at}")));
        Explanation {
            known_since: Some((Timestamp(7), "when it began".to_owned())),
            decisions: decisions.collect(),
            present: "stable".to_owned(),
            advice: None,
        }
    }

    #[test]
    fn requests_and_responses_round_trip() {
        for question in [
            Explained::Group("readers".to_owned()),
            Explained::Partition("letters".to_owned(), 3),
            Explained::TransactionalId(String::new()),
        ] {
            let body = write_request(&question).expect("encodes");
            assert_eq!(read_request(body), Ok(question));
        }
        let refused = (ErrorCode::GroupIdNotFound, "there is none".to_owned());
        for answer in [Ok(explanation(3)), Ok(Explanation::default()), Err(refused)] {
            let body = write_response(&answer).expect("encodes");
            assert_eq!(read_response(body), Ok(answer));
        }
    }

    #[test]
    fn oversized_response_keeps_the_newest_decisions() {
        let mut long = explanation(1_000);
        long.present = "ý".repeat(1 << 20);
        let body = write_response(&Ok(long)).expect("encodes");
        assert!(body.len() < 10_000, "{}", body.len());
        let newest = read_response(body).expect("reads").expect("no error");
        assert_eq!(newest.decisions.len(), DECISIONS_MAX);
        assert_eq!(newest.decisions[0].1, "decision 900");
    }

    #[test]
    fn truncated_and_malformed_bodies_are_rejected() {
        let body = write_response(&Ok(explanation(3))).expect("encodes");
        for end in 0..body.len() {
            assert!(read_response(body.slice(..end)).is_err(), "{end}");
        }
        let question = write_request(&Explained::Group("g".to_owned())).expect("encodes");
        for end in 0..question.len() {
            assert!(read_request(question.slice(..end)).is_err(), "{end}");
        }
        assert!(read_request(Bytes::from_static(b"\x09\x02g\0\0\0\0")).is_err());
        assert!(read_request(Bytes::from_static(b"\x00\xff\xff\xff\xff\x0fg")).is_err());
        let newer = read_response(Bytes::from_static(b"\0\x01\0\0\x01")).unwrap_err();
        assert!(newer.to_string().contains("newer"), "{newer}");
    }
}
