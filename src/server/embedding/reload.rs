//! Applies a changed configuration file to a running broker.

use std::collections::BTreeSet;

use super::BrokerHandle;
use super::commands::Command;
use milena_config::ServerConfig;
use milena_wire::CollectTree as _;

/// The keys whose values a reload changed, added or removed.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reloaded {
    /// The keys that took effect immediately.
    pub changed: Vec<String>,
    /// The keys that take effect only after a restart.
    pub at_next_start: Vec<String>,
}

impl BrokerHandle {
    /// Applies the values of `config` that can change at run time, which are those that
    /// `kafka-configs` can alter. Dynamic values set with that tool still take precedence.
    ///
    /// ```
    /// # use milena_server as milena;
    /// # use milena::broker::{Broker, Environment};
    /// # use milena::config::ServerConfig;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let broker = Broker::spawn(ServerConfig::embedded(&[])?, Environment::in_memory()).await?;
    /// let config = ServerConfig::embedded(&[("log.retention.ms", "60000"), ("num.partitions", "3")])?;
    /// let reloaded = broker.reload(&config);
    /// assert_eq!(reloaded.changed, ["log.retention.ms"]);
    /// assert_eq!(reloaded.at_next_start, ["num.partitions"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn reload(&self, config: &ServerConfig) -> Reloaded {
        let before = self.tables.static_broker.load();
        let after = config.values.explicit();
        let names: BTreeSet<&String> = before.keys().chain(after.keys()).collect_tree();
        let mut reloaded = Reloaded::default();
        let mut values = (*before).clone();
        for name in names {
            let value = after.get(name);
            if value == before.get(name) {
                continue;
            }
            let key = self.tables.broker.get(name);
            if key.is_none_or(|key| key.update_mode.is_fixed()) {
                reloaded.at_next_start.push(name.clone());
                continue;
            }
            reloaded.changed.push(name.clone());
            match value {
                Some(value) => values.insert(name.clone(), value.clone()),
                None => values.remove(name),
            };
        }
        if !reloaded.changed.is_empty() {
            self.tables.static_broker.replace(values);
            // A closed channel means that the broker has stopped.
            let _ = self.commands.send(Command::NotifyReloaded);
        }
        reloaded
    }
}
