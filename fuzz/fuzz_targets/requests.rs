//! Fuzzes request decoding: the header, then the body for the header's API key and version.

#![no_main]

#[path = "../../src/api/served_requests.rs"]
mod served_requests;

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use milena_wire::protocol::fetch::FetchRequest;
use milena_wire::protocol::messages::{self, Request};
use milena_wire::protocol::produce::ProduceRequest;
use milena_wire::protocol::{RequestHead, api_key, count_elements, decode_body, parse_request};

macro_rules! decode_by_key {
    ($($request:ident $min:literal..=$max:literal $handler:path;)*) => {
        /// Returns whether the generated codec accepts the body of a served request.
        fn is_decodable(head: &RequestHead) -> bool {
            match head.api_key {
                $(key if key == messages::$request::API_KEY.value() => {
                    decode_body::<messages::$request>(head.body.clone(), head.api_version).is_ok()
                })*
                _ => false,
            }
        }
    };
}
served_requests!(decode_by_key);

fuzz_target!(|frame: &[u8]| {
    let Ok(head) = parse_request(Bytes::copy_from_slice(frame)) else {
        return;
    };
    let version = head.api_version;
    let theirs = is_decodable(&head);
    let ours = match head.api_key {
        api_key::PRODUCE => ProduceRequest::decode(head.body.clone(), version).is_ok(),
        api_key::FETCH => FetchRequest::decode(head.body.clone(), version).is_ok(),
        _ => theirs,
    };
    assert_eq!(ours, theirs, "the codecs disagree on {frame:02x?}");
    // A request that cannot be measured would be decoded without a charge for its memory.
    let elements = count_elements(head.api_key, version, &head.body);
    assert!(!theirs || elements.is_ok(), "{elements:?} for {frame:02x?}");
});
