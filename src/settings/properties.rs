//! The configuration syntax that brokers and clients share: `.properties` files, their encodings, config providers,
//! and suggestions for misspelt keys.
//!
//! Used by `config`, `client` and `cli`. Invariant: no error of this module contains a value or an unknown key,
//! because either may be a secret.

pub mod encoding;
pub mod parser;
pub mod providers;
pub mod suggest;

/// Replaces an unknown key in a message if [`is_safe_to_show`] rejects it.
pub const HIDDEN_KEY: &str = "an unknown key (not shown, because it may be a secret)";

/// Returns whether the name of an unknown key may appear in a message.
///
/// A stray line of a password, a JAAS entry or a private key also parses as a key. A real key has a value, and its
/// name consists of lower-case words with dots between them.
pub fn is_safe_to_show(name: &str, value: &str) -> bool {
    let is_key_byte = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'.' | b'-' | b'_');
    !value.is_empty() && name.contains('.') && name.bytes().all(is_key_byte)
}

/// Returns the entries of a comma-separated list, trimmed and without empty ones.
pub fn list_entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',')
        .map(str::trim)
        .filter(|entry| !entry.is_empty())
}
