//! Fuzzes request decoding: the header, then the body for the header's API key and version.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use milena::protocol::fetch::FetchRequest;
use milena::protocol::messages::{self, Request};
use milena::protocol::produce::ProduceRequest;
use milena::protocol::{RequestHead, api_key, decode_body, parse_request};

macro_rules! decode_by_key {
    ($($request:ident $min:literal..=$max:literal $handler:path;)*) => {
        /// Decodes the body of any supported request.
        fn decode(head: RequestHead) {
            match head.api_key {
                $(key if key == messages::$request::API_KEY.value() => {
                    decode_body::<messages::$request>(head.body, head.api_version).ok();
                })*
                _ => {}
            }
        }
    };
}
milena::served_requests!(decode_by_key);

fuzz_target!(|frame: &[u8]| {
    let Ok(head) = parse_request(Bytes::copy_from_slice(frame)) else {
        return;
    };
    let version = head.api_version;
    let (ours, theirs) = match head.api_key {
        api_key::PRODUCE => (
            ProduceRequest::decode(head.body.clone(), version).is_ok(),
            decode_body::<messages::ProduceRequest>(head.body.clone(), version).is_ok(),
        ),
        api_key::FETCH => (
            FetchRequest::decode(head.body.clone(), version).is_ok(),
            decode_body::<messages::FetchRequest>(head.body.clone(), version).is_ok(),
        ),
        _ => (true, true),
    };
    assert_eq!(ours, theirs, "the codecs disagree on {frame:02x?}");
    decode(head);
});
