//! The compatibility check of the public API. Each `api_` module is generated from one release and
//! uses every item that the release promised, so an incompatible change is a compile error.

#![allow(deprecated, clippy::unwrap_used)]

#[rustfmt::skip]
mod api_41ceba59;
#[rustfmt::skip]
mod api_71b5cd2;
#[rustfmt::skip]
mod api_b5f6a862;
#[rustfmt::skip]
mod api_421eaef8;
#[rustfmt::skip]
mod api_774b4c0c;
mod program_71b5cd2;
