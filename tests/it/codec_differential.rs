//! Differential test of our codec against the independent `kafka-protocol` crate. Both must
//! re-encode every body that ours accepts to the same bytes. The bodies are mutations of the
//! default message that still decode.

use std::fmt::Debug;
use std::ops::RangeInclusive;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages as other;
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request};
use milena::protocol::messages as ours;
use milena::protocol::{
    decode_body, decode_response, encode_request, encode_response, parse_request,
};
use milena_random::SplitMix64;

/// The number of mutated bodies per message and version.
const ROUNDS: usize = 250;
/// The number of decodable bodies that are kept for further mutation.
const KEPT_MAX: usize = 32;

/// Returns a copy of the input with a few random mutations.
fn mutate(random: &mut SplitMix64, body: &[u8]) -> Bytes {
    let mut body = body.to_vec();
    for _ in 0..=random.index(3) {
        let at = random.index(body.len());
        match random.index(6) {
            0 => body.insert(at, random.index(6) as u8),
            1 => {
                let more: Vec<u8> = (0..random.index(24))
                    .map(|_| b'a' + random.index(3) as u8)
                    .collect();
                body.splice(at..at, more);
            }
            2 => {
                let zeros = vec![0; random.index(30)];
                body.splice(at..at, zeros);
            }
            3 if !body.is_empty() => {
                body.remove(at);
            }
            4 if !body.is_empty() => body[at] = random.index(6) as u8,
            _ if !body.is_empty() => body[at] ^= 1 << random.index(8),
            _ => {}
        }
    }
    body.into()
}

/// Compares the codecs on mutations of `start` and returns the number of comparisons. `ours`
/// re-encodes a body with our codec, or returns `None` if it cannot decode it.
fn compare<T: Decodable + Encodable + Debug>(
    name: &str,
    version: i16,
    start: Bytes,
    ours: impl Fn(Bytes) -> Option<Bytes>,
) -> usize {
    let mut random = SplitMix64::new(version as u64);
    let mut kept = vec![start];
    let mut compared = 0;
    for _ in 0..ROUNDS {
        let from = random.index(kept.len());
        let body = mutate(&mut random, &kept[from]);
        let Some(written) = ours(body.clone()) else {
            continue;
        };
        // Trailing bytes are ignored, so a shorter re-encoding cannot be compared.
        if written.len() < body.len() {
            continue;
        }
        let theirs = T::decode(&mut body.clone(), version)
            .unwrap_or_else(|error| panic!("{name} {version}: only we read {body:02x?}: {error}"));
        let mut back = BytesMut::new();
        theirs
            .encode(&mut back, version)
            .expect("a decoded message encodes");
        assert_eq!(
            written,
            back.freeze(),
            "{name} {version}: {body:02x?} {theirs:?}"
        );
        compared += 1;
        if kept.len() < KEPT_MAX {
            kept.push(body);
        }
    }
    compared
}

fn compare_request<O, T>(version: i16) -> usize
where
    O: ours::Request + Default,
    T: Decodable + Encodable + Debug,
{
    let write = |request: &O| {
        let frame = encode_request(0, version, None, request).expect("a decoded message encodes");
        parse_request(frame.slice(4..)).expect("a valid frame").body
    };
    let start = write(&O::default());
    compare::<T>(O::NAME, version, start, |body| {
        Some(write(&decode_body::<O>(body, version).ok()?))
    })
}

fn compare_response<O, T>(version: i16) -> usize
where
    O: ours::Answer + Default + Debug,
    T: HeaderVersion + Decodable + Encodable + Debug,
{
    let write = |response: &O| {
        let frame = encode_response(0, version, response).expect("a decoded message encodes");
        let frame = Bytes::from(frame.read_to_bytes().expect("no files"));
        let read = decode_response::<O>(frame.slice(4..), version);
        assert!(read.is_ok(), "{} {version}: {read:?}", O::NAME);
        // Take the response header version from the other codec, which tests ours as well.
        let tags = usize::from(T::header_version(version) > 0);
        frame.slice(8 + tags..)
    };
    let start = write(&O::default());
    compare::<T>(O::NAME, version, start, |body| {
        Some(write(&decode_body::<O>(body, version).ok()?))
    })
}

fn compare_all<O, T>(served: RangeInclusive<i16>)
where
    O: ours::RequestResponsePair<Response: Default + Debug> + Default,
    T: Request<Response: Debug> + Debug,
{
    let compared = served.map(|version| {
        compare_request::<O, T>(version) + compare_response::<O::Response, T::Response>(version)
    });
    let compared: usize = compared.sum();
    assert!(compared >= 10, "only {compared} bodies were compared");
}

macro_rules! differential {
    ($($request:ident $min:literal..=$max:literal $handler:path;)*) => {
        $(
            #[allow(non_snake_case)]
            mod $request {
                #[test]
                fn and_its_response_are_the_same_in_both_codecs() {
                    super::compare_all::<super::ours::$request, super::other::$request>($min..=$max);
                }
            }
        )*
    };
}
milena::served_requests!(differential);
