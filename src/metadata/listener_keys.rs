//! Broker keys that are set for one listener: `listener.name.NAME.KEY` and
//! `listener.name.NAME.MECHANISM.KEY`.

use super::config_layers::ConfigTables;
use milena_settings::config_key::ConfigKey;

pub const LISTENER_PREFIX: &str = "listener.name.";

impl ConfigTables {
    /// The broker key that a name with a listener prefix overrides.
    pub fn listener_key(&self, name: &str) -> Option<&'static ConfigKey> {
        let (_, rest) = name.strip_prefix(LISTENER_PREFIX)?.split_once('.')?;
        let of_mechanism = || {
            let key = &rest[rest.find(".sasl.")? + 1..];
            self.broker.get(key)
        };
        self.broker.get(rest).or_else(of_mechanism)
    }
}
