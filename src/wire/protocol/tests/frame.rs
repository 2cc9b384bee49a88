//! Tests of request and response framing: header versions, unknown requests and limits.

use bytes::{BufMut, Bytes, BytesMut};

use crate::message;
use crate::protocol::messages::{self, StrBytes};
use crate::protocol::produce::ProduceRequest;
use crate::protocol::writer::put_varint;
use crate::protocol::{
    ProtocolError, api_key, decode_body, decode_response, encode_request, encode_response,
    parse_request, supported_versions,
};

fn head(api_key: i16, api_version: i16, rest: &[u8]) -> Bytes {
    let mut frame = BytesMut::new();
    frame.put_i16(api_key);
    frame.put_i16(api_version);
    frame.put_i32(42);
    frame.put_slice(rest);
    frame.freeze()
}

#[test]
fn classic_and_flexible_headers_are_parsed() {
    let plain = parse_request(head(api_key::METADATA, 1, b"\0\x02mebody")).expect("reads");
    assert_eq!(plain.client_id, Some(StrBytes::from("me")));
    assert_eq!((plain.known, &plain.body[..]), (true, &b"body"[..]));
    // The client id is not compact even in flexible headers. One tagged field is skipped.
    let flexible = head(api_key::METADATA, 9, b"\0\x02me\x01\x05\x03xyzbody");
    let flexible = parse_request(flexible).expect("reads");
    assert_eq!(flexible.client_id, Some(StrBytes::from("me")));
    assert_eq!(&flexible.body[..], b"body");
    let nameless = parse_request(head(api_key::PRODUCE, 8, b"\xff\xffbody")).expect("reads");
    assert_eq!((nameless.client_id, nameless.correlation_id), (None, 42));
}

#[test]
fn unknown_requests_still_yield_their_correlation_id() {
    for (key, version) in [
        (api_key::API_VERSIONS, 99),
        (api_key::API_VERSIONS, -1),
        (api_key::PRODUCE, 2),
        (api_key::FETCH, 19),
        (12_345, 0),
        (-1, 0),
    ] {
        let parsed = parse_request(head(key, version, b"whatever")).expect("reads");
        assert_eq!(
            (parsed.api_key, parsed.api_version, parsed.correlation_id),
            (key, version, 42)
        );
        assert_eq!((parsed.known, parsed.client_id), (false, None));
    }
}

#[test]
fn truncated_and_malformed_headers_are_rejected() {
    for frame in [
        Bytes::new(),
        Bytes::from_static(b"\0\x12\0\x03\0\0\0"),
        head(api_key::METADATA, 1, b""),
        head(api_key::METADATA, 1, b"\0\x05me"),
        head(api_key::METADATA, 1, b"\xff\xfe"),
        head(api_key::METADATA, 1, b"\0\x01\xff"),
        head(api_key::METADATA, 9, b"\0\0\xff\xff\xff\xff\x0f"),
        head(api_key::METADATA, 9, b"\0\0\x01\x05\x7fxyz"),
    ] {
        let parsed = parse_request(frame.clone());
        assert!(
            matches!(parsed, Err(ProtocolError::Malformed(_))),
            "{frame:?}"
        );
    }
}

#[test]
fn response_header_is_flexible_except_for_api_versions() {
    let versions = messages::ApiVersionsResponse::default();
    let flexible = encode_response(42, 3, &versions).expect("encodes");
    let flexible = flexible.read_to_bytes().expect("no files");
    // Error code 0 directly follows the correlation id, so the header has no tagged fields.
    assert_eq!(flexible[4..11], [0, 0, 0, 42, 0, 0, 1]);
    let metadata = message!(messages::MetadataResponse {
        throttle_time_ms: 0x0102_0304
    });
    for (version, start) in [(8, &[0, 0, 0, 42, 1, 2][..]), (9, &[0, 0, 0, 42, 0, 1, 2])] {
        let frame = encode_response(42, version, &metadata).expect("encodes");
        let frame = frame.read_to_bytes().expect("no files");
        assert_eq!(frame[4..4 + start.len()], *start);
        assert_eq!(frame[..4], (frame.len() as u32 - 4).to_be_bytes());
        let body = Bytes::from(frame).slice(4..);
        let (id, back) =
            decode_response::<messages::MetadataResponse>(body, version).expect("reads");
        assert_eq!((id, back.throttle_time_ms), (42, 0x0102_0304));
    }
}

#[test]
fn request_round_trips_and_trailing_bytes_are_ignored() {
    let topic = message!(messages::metadata_request::MetadataRequestTopic {
        name: Some(StrBytes::from("t"))
    });
    let request = message!(messages::MetadataRequest {
        topics: Some(vec![topic])
    });
    for version in 0..=13 {
        let mut request = request.clone();
        request.allow_auto_topic_creation = true;
        let frame = encode_request(7, version, Some("test"), &request).expect("encodes");
        let parsed = parse_request(frame.slice(4..)).expect("reads");
        assert_eq!((parsed.correlation_id, parsed.known), (7, true));
        assert_eq!(parsed.client_id, Some(StrBytes::from("test")));
        let back: messages::MetadataRequest =
            decode_body(parsed.body.clone(), version).expect("reads");
        assert_eq!(back.topics, request.topics);
        let longer = Bytes::from([&parsed.body[..], b"x"].concat());
        let back: messages::MetadataRequest = decode_body(longer, version).expect("reads");
        assert_eq!(back.topics, request.topics);
    }
}

#[test]
fn array_counts_beyond_the_body_are_rejected() {
    // Trusting this count would reserve 150 GB.
    let body = Bytes::from_static(b"\x7f\xff\xff\xff");
    assert!(decode_body::<messages::MetadataRequest>(body, 8).is_err());
    let body = Bytes::from_static(b"\0\x0f\x42\x40");
    assert!(decode_body::<messages::MetadataRequest>(body, 8).is_err());
}

#[test]
fn array_and_tagged_field_limits_are_exact() {
    let one_topic = |count: usize| {
        let mut body = BytesMut::from(&b"\0\0\0\x01\0\x01t"[..]);
        body.put_u32(count as u32);
        body.put_bytes(0, 4 * count);
        body.freeze()
    };
    let read = |count| decode_body::<messages::DescribeLogDirsRequest>(one_topic(count), 1);
    assert!(read(1_000_000).is_ok() && read(1_000_001).is_err());
    // The hand-written Produce decoder: null transactional id, acks, timeout, then topics.
    let produce = |count: usize| {
        let mut body = BytesMut::from(&b"\xff\xff\0\x01\0\0\0\0"[..]);
        body.put_u32(count as u32);
        body.put_bytes(0, 6 * count);
        ProduceRequest::decode(body.freeze(), 3)
    };
    assert!(produce(1_000_000).is_ok() && produce(1_000_001).is_err());
    let tags = |count: u32| {
        let mut tags = BytesMut::new();
        put_varint(&mut tags, count);
        for tag in 0..count {
            put_varint(&mut tags, 100 + tag);
            tags.put_u8(0);
        }
        tags
    };
    let in_head = |count| {
        let rest = [b"\0\x02me", &tags(count)[..]].concat();
        parse_request(head(api_key::METADATA, 12, &rest))
    };
    assert!(in_head(10_000).is_ok() && in_head(10_001).is_err());
    // No topics, two flags, tagged fields.
    let in_body = |count| {
        let body = Bytes::from([b"\x01\0\0", &tags(count)[..]].concat());
        decode_body::<messages::MetadataRequest>(body, 12)
    };
    assert!(in_body(10_000).is_ok() && in_body(10_001).is_err());
}

#[test]
fn field_missing_from_the_version_is_unencodable() {
    let response = message!(messages::ProduceResponse {
        node_endpoints: vec![Default::default()]
    });
    assert!(matches!(
        encode_response(1, 9, &response),
        Err(ProtocolError::Unencodable(_))
    ));
    assert_eq!(supported_versions(api_key::METADATA), Some((0, 13)));
    assert_eq!(supported_versions(4), None);
}
