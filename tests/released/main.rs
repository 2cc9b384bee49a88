//! Programs as people wrote them against the released library, kept as they are: they compile and run
//! with every later one.
//!
//! What the modules `broker`, `config`, `model`, `record`, `protocol` and `storage` offer is a promise.
//! Whoever renames something there keeps its old name as a deprecated alias; nothing in this folder is
//! changed to make it compile. `embedded.rs`, the released example, is a test target of its own.

// Old names go on working, and say that they are old.
#![allow(deprecated, clippy::disallowed_methods, clippy::unwrap_used)]

mod configuring;
mod disk;
mod hosting;
mod inspecting;

mod names;
mod recording;
mod speaking;
mod storing;
