//! Limits the rate of failed logins, in bounded memory.
//!
//! The users behind a proxy or a NAT share an address, so the strict limit applies to one user name
//! at one address. A wider limit applies to all names at that address.

use std::collections::HashMap;
use std::net::IpAddr;

use milena_wire::model::{Timestamp, truncate_utf8};

const ENTRIES_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 128;
const PER_USER: Limit = Limit {
    burst: 5,
    interval_ms: 5_000,
};
const PER_ADDRESS: Limit = Limit {
    burst: 50,
    interval_ms: 1_000,
};

/// Allows `burst` failures in a row, and then one per interval.
struct Limit {
    burst: i64,
    interval_ms: i64,
}

type Key = (IpAddr, Option<String>);

/// For each key, the time at which its failed attempts no longer count.
#[derive(Default)]
pub struct LoginThrottle(HashMap<Key, i64>);

/// `user` is `None` for a token or single sign-on, where it is not known in advance.
fn limits(address: IpAddr, user: Option<&str>) -> impl Iterator<Item = (Key, Limit)> {
    let name = user.map(|user| truncate_utf8(user, NAME_BYTES_MAX).to_owned());
    let of_user = name.map(|name| ((address, Some(name)), PER_USER));
    of_user.into_iter().chain([((address, None), PER_ADDRESS)])
}

impl LoginThrottle {
    /// Counts an attempt as failed until [`LoginThrottle::refund`], so that concurrent attempts are
    /// throttled too. Returns `false`, and counts nothing, if the caller must wait.
    pub fn charge(&mut self, address: IpAddr, user: Option<&str>, now: Timestamp) -> bool {
        self.0.retain(|_, until| *until > now.0);
        let is_allowed = limits(address, user).all(|(key, limit)| match self.0.get(&key) {
            Some(until) => until - now.0 <= (limit.burst - 1) * limit.interval_ms,
            None => self.0.len() < ENTRIES_MAX,
        });
        if is_allowed {
            for (key, limit) in limits(address, user) {
                *self.0.entry(key).or_insert(now.0) += limit.interval_ms;
            }
        }
        is_allowed
    }

    /// Records that a charged attempt has succeeded.
    pub fn refund(&mut self, address: IpAddr, user: Option<&str>) {
        for (key, limit) in limits(address, user) {
            self.0
                .entry(key)
                .and_modify(|until| *until -= limit.interval_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_lock_out_neither_other_users_nor_other_addresses() {
        let mut throttle = LoginThrottle::default();
        let mut charge = |host: u8, user: &str, now| {
            throttle.charge([127, 0, 0, host].into(), Some(user), Timestamp(now))
        };
        assert_eq!((0..200).filter(|_| charge(1, "ann", 0)).count(), 5);
        assert!(charge(1, "bob", 0));
        assert!(charge(2, "ann", 0));
        assert!(charge(1, "ann", PER_USER.interval_ms));
        assert!(!charge(1, "ann", PER_USER.interval_ms));
        let names = (0..200).filter(|name| charge(3, &name.to_string(), 0));
        assert_eq!(names.count(), 50);
    }
}
