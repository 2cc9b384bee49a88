//! Feeds thousands of corrupted requests to every decoder and checks that none panics or allocates
//! more than a small frame justifies. This is a separate binary because it replaces the allocator.

// Implementing `GlobalAlloc` requires unsafe code.
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use milena::protocol::fetch::FetchRequest;
use milena::protocol::messages::{self, Request};
use milena::protocol::produce::ProduceRequest;
use milena::protocol::{decode_body, encode_request, parse_request, supported_versions};
use milena_random::SplitMix64;

/// The number of corrupted bodies per request type, over all its versions.
const ROUNDS: usize = 4000;
/// The largest single allocation allowed while decoding a frame. Frames here are below 64 KiB.
const ALLOCATION_BYTES_MAX: usize = 8 << 20;

thread_local! {
    static LARGEST: Cell<usize> = const { Cell::new(0) };
}

struct Counting;

// SAFETY: every call is passed on unchanged to the system's allocator.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        LARGEST.with(|largest| largest.set(largest.get().max(layout.size())));
        // SAFETY: the caller upholds the contract of `System::alloc`.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: `pointer` came from System with this layout.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        LARGEST.with(|largest| largest.set(largest.get().max(size)));
        // SAFETY: `pointer` came from System with this layout.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Returns a copy of the input with a few random mutations.
fn mutate(random: &mut SplitMix64, bytes: &[u8]) -> Bytes {
    let mut bytes = bytes.to_vec();
    for _ in 0..=random.index(4) {
        let at = random.index(bytes.len());
        match random.index(7) {
            0 => bytes.truncate(at),
            1 => {
                let length = random.index(40);
                let more: Vec<u8> = (0..length).map(|_| random.next_u64() as u8).collect();
                bytes.splice(at..at, more);
            }
            2 => {
                // Lengths and counts at their extremes.
                let extreme: &[u8] = match random.index(5) {
                    0 => &[0x7f, 0xff, 0xff, 0xff],
                    1 => &[0xff, 0xff, 0xff, 0xff, 0x0f],
                    2 => &[0x80, 0, 0, 0],
                    3 => &[0, 0x0f, 0x42, 0x40],
                    _ => &[0xc1, 0x84, 0x3d],
                };
                let end = (at + extreme.len()).min(bytes.len());
                bytes.splice(at..end, extreme.iter().copied());
            }
            3 => {
                let zeros = vec![0; random.index(2000)];
                bytes.splice(at..at, zeros);
            }
            4 => bytes.insert(at, 2),
            _ if !bytes.is_empty() => bytes[at] ^= 1 << random.index(8),
            _ => {}
        }
    }
    bytes.truncate(60_000);
    bytes.into()
}

/// Runs `decode` on mutations of `start` and on mutations of the inputs that it accepted.
fn fuzz_decoder(
    name: &str,
    seed: u64,
    rounds: usize,
    start: Bytes,
    decode: impl Fn(Bytes) -> bool,
) {
    let mut random = SplitMix64::new(seed);
    let mut kept = vec![start];
    for _ in 0..rounds {
        let from = random.index(kept.len());
        let frame = mutate(&mut random, &kept[from]);
        LARGEST.with(|largest| largest.set(0));
        let outcome = catch_unwind(AssertUnwindSafe(|| decode(frame.clone())));
        let largest = LARGEST.with(Cell::get);
        let accepted = outcome.unwrap_or_else(|_| panic!("{name} panics on {frame:02x?}"));
        assert!(
            largest <= ALLOCATION_BYTES_MAX,
            "{name} allocated {largest} bytes for a frame of {} bytes: {:02x?}",
            frame.len(),
            &frame[..frame.len().min(64)]
        );
        if accepted && kept.len() < 64 {
            kept.push(frame);
        }
    }
}

fn fuzz_request<R: Request + Default>() {
    let key = R::API_KEY.value();
    let (low, high) = supported_versions(key).expect("a supported request");
    let rounds = ROUNDS / usize::try_from(high - low + 1).expect("not empty");
    for version in low..=high {
        let Ok(frame) = encode_request(1, version, Some("me"), &R::default()) else {
            panic!("{} {version} has no default", R::NAME);
        };
        let body = parse_request(frame.slice(4..)).expect("a valid frame").body;
        let seed = (key as u64) << 16 | version as u64;
        fuzz_decoder(R::NAME, seed, rounds, body, |body| {
            decode_body::<R>(body, version).is_ok()
        });
    }
}

macro_rules! fuzz_all_requests {
    ($($request:ident $min:literal..=$max:literal $handler:path;)*) => {
        #[test]
        fn corrupt_bodies_cause_no_panic_or_large_allocation_in_generated_decoders() {
            $(fuzz_request::<messages::$request>();)*
        }
    };
}
milena::served_requests!(fuzz_all_requests);

#[test]
fn corrupt_bodies_cause_no_panic_or_large_allocation_in_custom_decoders() {
    for version in 3..=13 {
        let request = messages::ProduceRequest::default();
        let frame = encode_request(1, version, None, &request).expect("encodes");
        let body = parse_request(frame.slice(4..)).expect("a valid frame").body;
        fuzz_decoder("Produce", version as u64, ROUNDS / 4, body, |body| {
            ProduceRequest::decode(body, version).is_ok()
        });
    }
    for version in 4..=18 {
        let request = messages::FetchRequest::default();
        let frame = encode_request(1, version, None, &request).expect("encodes");
        let body = parse_request(frame.slice(4..)).expect("a valid frame").body;
        fuzz_decoder("Fetch", version as u64, ROUNDS / 4, body, |body| {
            FetchRequest::decode(body, version).is_ok()
        });
    }
}

#[test]
fn corrupt_headers_cause_no_panic_or_large_allocation() {
    for version in [0, 3, 9, 12] {
        let request = messages::MetadataRequest::default();
        let version = version.min(12);
        let frame = encode_request(1, version, Some("client-1"), &request).expect("encodes");
        fuzz_decoder(
            "the request header",
            version as u64,
            ROUNDS,
            frame.slice(4..),
            |frame| parse_request(frame).is_ok(),
        );
    }
}
