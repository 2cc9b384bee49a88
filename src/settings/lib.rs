//! The definitions of Milena's configuration keys, and the syntax of configuration files.
//!
//! Brokers, clients and commands share this crate. `milena-config` builds a broker's configuration
//! on it. Only the config providers in `properties` read files.

#![warn(missing_docs)]

pub mod config_key;
pub mod keys;
#[doc(hidden)]
pub mod properties;
mod provider_reference;
#[doc(hidden)]
pub mod table_columns;

#[doc(hidden)]
pub use provider_reference::ProviderReference;
