//! Compiles only the modules that the security parsers need, which takes a fraction of the time of the whole broker.

#![allow(
    dead_code,
    unused_imports,
    reason = "the rest of the broker is missing"
)]

#[path = "../../../src/model/mod.rs"]
mod model;
#[path = "../../../src/security/tests/parser_checks.rs"]
mod parser_checks;
#[path = "../../../src/security/mod.rs"]
mod security;

macro_rules! export {
    ($($name:ident),*) => {
        $(
            pub fn $name(input: &[u8]) {
                parser_checks::$name(input);
            }
        )*
    };
}

export!(
    der,
    certificate,
    crl,
    pkcs12,
    jks,
    pem,
    jwt,
    jwks,
    jaas,
    mapping_rules,
    sasl
);
