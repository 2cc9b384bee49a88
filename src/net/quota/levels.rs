//! Reports the use of the connection limits to the table of problems.

use std::net::IpAddr;
use std::sync::Arc;

use super::{ConnectionQuota, State};
use milena_telemetry::limits::{Largest, Limit};
use milena_telemetry::problems::Problems;
use milena_wire::model::ledger::Level;

const UNIT: &str = "connections";

fn level(open: usize, max: usize) -> Level {
    Level {
        is_blocking: open >= max,
        ..Level::new(open, max)
    }
}

impl State {
    /// Returns the selected address that has the most connections, and their number.
    fn busiest(&self, is_selected: impl Fn(&IpAddr) -> bool) -> Largest {
        self.by_address
            .iter()
            .filter(|(address, _)| is_selected(address))
            .max_by_key(|(address, open)| (**open, **address))
            .map(|(address, open)| (format!("address {address}"), *open))
    }

    fn busiest_without_override(&self) -> Largest {
        self.busiest(|address| !self.limits.overrides.contains_key(address))
    }

    fn address_level(&self) -> Option<Level> {
        let max = self.limits.per_address;
        // The search is needed only if an address can be near the limit.
        if max == 0 || self.total < max / 2 {
            return None;
        }
        Some(level(self.busiest_without_override()?.1, max))
    }
}

impl ConnectionQuota {
    /// Watches the limits of the broker, of addresses, and of these listeners (in lower case).
    pub fn watch(&self, problems: &Problems, listeners: &[String]) {
        let remedy = "restrain that client with max.connections.per.ip, raise ulimit -n if the log says that it caps the connections";
        let limit = Limit::new("max.connections", UNIT, remedy);
        let total = |state: &State| Some(level(state.total, state.limits.total));
        self.watch_limit(problems, limit, total, |state| state.busiest(|_| true));

        let remedy = "close unused connections";
        let limit = Limit::new("max.connections.per.ip", UNIT, remedy).quota();
        self.watch_limit(
            problems,
            limit,
            State::address_level,
            State::busiest_without_override,
        );

        for name in listeners.iter().cloned() {
            let limit = Limit::new(
                &format!("listener.name.{name}.max.connections"),
                UNIT,
                remedy,
            );
            let of_listener = move |state: &State| {
                let max = state.listener_limits.connections.get(&name)?;
                Some(level(*state.by_listener.get(&*name)?, *max))
            };
            self.watch_limit(problems, limit, of_listener, |_| None);
        }
    }

    fn watch_limit(
        &self,
        problems: &Problems,
        limit: Limit,
        level: impl Fn(&State) -> Option<Level> + Send + Sync + 'static,
        largest: fn(&State) -> Largest,
    ) {
        let total = Arc::downgrade(&self.shared);
        let holders = total.clone();
        limit.watch(
            problems,
            move || {
                total
                    .upgrade()
                    .and_then(|it| level(&it.lock()))
                    .unwrap_or_default()
            },
            move || largest(&holders.upgrade()?.lock()),
        );
    }
}
