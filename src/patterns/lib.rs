//! Translates the regular expressions of Java, ECMA-262 and RE2/J, which Kafka's users write, to
//! those of the `regex` crate.

#![warn(missing_docs)]

#[doc(hidden)]
pub mod ecma_regex;
#[doc(hidden)]
pub mod java_regex;
#[doc(hidden)]
pub mod name_list;
pub mod topic_pattern;
