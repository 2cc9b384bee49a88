//! Accounts for a limited resource by holder, so that the holder that fills it is refused first.
//!
//! Coordinators count by [`Family`] of names, and logs by topic. A holder may grow only while it
//! has less than eight times the free space. One holder therefore gets 8/9 of the limit, and every
//! holder leaves room for smaller ones.
//!
//! Invariant: the total and each account equal the sum of their [`Holding`]s. Resizing a holding
//! takes no lock.

mod family;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub use self::family::{Family, generated_prefix};

/// The multiple of the free space at which a holder stops growing.
const FREE_MULTIPLE: usize = 8;
/// Above the limit, a holder may have this part of the space that remains to 1.5 times the limit.
const OVERDRAFT_PART: usize = 32;
/// A holder with this part of the limit is large.
const LARGE_PART: usize = 16;

/// The use of a limit at one time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Level {
    pub used: usize,
    pub max: usize,
    /// The value of the key from which `max` follows.
    pub setting: usize,
    /// The number of requests that the limit has refused so far.
    pub refusals: u64,
    /// Whether clients wait for the limit now. It is for limits that count no refusals.
    pub is_blocking: bool,
}

impl Level {
    /// Returns the level of a limit that equals its key's value, and has refused nothing.
    pub fn new(used: usize, max: usize) -> Level {
        Level {
            used,
            max,
            setting: max,
            ..Level::default()
        }
    }

    /// Returns the used percentage, rounded down.
    pub fn percent(&self) -> usize {
        self.used.saturating_mul(100) / self.max.max(1)
    }

    /// Whether the free space is reserved for holders that have less than `held`.
    pub fn is_reserved_from(&self, held: usize) -> bool {
        held / FREE_MULTIPLE >= self.max.saturating_sub(self.used)
    }

    /// Whether a holder that has `held` may take `amount` more.
    ///
    /// Replication and failovers cannot be refused, and can exceed the limit. Small holders then get
    /// an overdraft, because they did not cause the excess.
    pub fn admits(&self, held: usize, amount: usize) -> bool {
        match self.max.checked_sub(self.used) {
            Some(free) => amount <= free && !self.is_reserved_from(held),
            None => {
                let overdraft = (self.max / 2).saturating_sub(self.used - self.max);
                held.saturating_add(amount) <= overdraft / OVERDRAFT_PART
            }
        }
    }
}

/// Returns the holder whose amounts have the largest sum, with that sum.
pub fn largest_sum<K: Ord>(amounts: impl Iterator<Item = (K, usize)>) -> Option<(K, usize)> {
    let mut sums = BTreeMap::new();
    for (holder, amount) in amounts {
        *sums.entry(holder).or_default() += amount;
    }
    sums.into_iter().max_by_key(|(_, sum)| *sum)
}

/// Each holder's account, with the number of its holdings.
type Accounts<K> = BTreeMap<K, (Arc<Account<K>>, usize)>;

#[derive(Debug)]
struct Totals<K> {
    used: AtomicUsize,
    max: AtomicUsize,
    refusals: AtomicU64,
    accounts: Mutex<Accounts<K>>,
}

/// One holder's total. Its last holding removes it from the ledger, which ends the reference cycle.
struct Account<K> {
    ledger: Ledger<K>,
    holder: K,
    held: AtomicUsize,
    has_evicted: AtomicBool,
}

impl<K> std::fmt::Debug for Account<K> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.held.fmt(f)
    }
}

/// A limit, and the amounts that holders of type `K` have of it. Clones share them.
#[derive(Debug, Clone)]
pub struct Ledger<K>(Arc<Totals<K>>);

impl<K: Ord + Clone> Ledger<K> {
    pub fn new(max: usize) -> Ledger<K> {
        Ledger(Arc::new(Totals {
            used: AtomicUsize::new(0),
            max: AtomicUsize::new(max),
            refusals: AtomicU64::new(0),
            accounts: Mutex::default(),
        }))
    }

    /// Changes the limit. Holders keep what they have.
    pub fn set_max(&self, max: usize) {
        self.0.max.store(max, Relaxed);
    }

    pub fn level(&self) -> Level {
        Level {
            refusals: self.0.refusals.load(Relaxed),
            ..Level::new(self.0.used.load(Relaxed), self.0.max.load(Relaxed))
        }
    }

    /// Counts a request that has failed because of this limit.
    pub fn count_refusal(&self) {
        self.0.refusals.fetch_add(1, Relaxed);
    }

    /// Returns an empty holding of `holder`.
    pub fn open(&self, holder: K) -> Holding<K> {
        let mut accounts = self.accounts();
        let (account, holdings) = accounts.entry(holder).or_insert_with_key(|holder| {
            let account = Account {
                ledger: self.clone(),
                holder: holder.clone(),
                held: AtomicUsize::new(0),
                has_evicted: AtomicBool::new(false),
            };
            (Arc::new(account), 0)
        });
        *holdings += 1;
        Holding {
            account: Arc::clone(account),
            amount: 0,
        }
    }

    /// Whether `holder` may take `amount` more. It takes no lock while any holder may.
    pub fn admits(&self, holder: &K, amount: usize) -> bool {
        let level = self.level();
        let held = || Some(self.accounts().get(holder)?.0.held.load(Relaxed));
        level.admits(level.used, amount) || level.admits(held().unwrap_or(0), amount)
    }

    /// Returns the holder that has the most, with its amount.
    pub fn largest(&self) -> Option<(K, usize)> {
        self.accounts()
            .iter()
            .map(|(holder, (account, _))| (holder, account.held.load(Relaxed)))
            .max_by_key(|(_, held)| *held)
            .map(|(holder, held)| (holder.clone(), held))
    }

    /// Returns the amount from which a holder must give up idle state under pressure. That applies
    /// to holders with half as much as the largest, and to large ones with more than is free.
    pub fn eviction_threshold(&self) -> usize {
        let Level { used, max, .. } = self.level();
        let largest = self.largest().map_or(0, |(_, held)| held);
        (largest / 2).min(max.saturating_sub(used).max(max / LARGE_PART))
    }

    fn accounts(&self) -> MutexGuard<'_, Accounts<K>> {
        let accounts = self.0.accounts.lock();
        accounts.unwrap_or_else(PoisonError::into_inner)
    }
}

/// The amount of one group, transactional id or log. Dropping it releases the amount.
#[derive(Debug)]
pub struct Holding<K: Ord + Clone> {
    account: Arc<Account<K>>,
    amount: usize,
}

impl<K: Ord + Clone> Holding<K> {
    pub fn amount(&self) -> usize {
        self.amount
    }

    pub fn holder(&self) -> &K {
        &self.account.holder
    }

    /// Returns the sum of the holder's holdings.
    pub fn holder_amount(&self) -> usize {
        self.account.held.load(Relaxed)
    }

    /// Whether the holder has a large part of the limit.
    pub fn is_holder_large(&self) -> bool {
        self.holder_amount() >= self.level().max / LARGE_PART
    }

    /// Returns the level of the whole ledger.
    pub fn level(&self) -> Level {
        self.account.ledger.level()
    }

    /// Adds `amount` if the ledger [admits](Level::admits) it. Concurrent callers can exceed the
    /// limit by one amount each.
    pub fn try_add(&mut self, amount: usize) -> bool {
        let is_admitted = self.level().admits(self.holder_amount(), amount);
        if is_admitted {
            self.resize(self.amount + amount);
        }
        is_admitted
    }

    /// Sets the amount regardless of the limit.
    pub fn resize(&mut self, amount: usize) {
        if amount != self.amount {
            // The addition wraps, so it also subtracts.
            let change = amount.wrapping_sub(self.amount);
            self.account.held.fetch_add(change, Relaxed);
            self.account.ledger.0.used.fetch_add(change, Relaxed);
            self.amount = amount;
        }
    }

    /// Records that the holder has lost state early. Returns whether that is the first time.
    pub fn mark_evicted(&self) -> bool {
        !self.account.has_evicted.swap(true, Relaxed)
    }

    /// Whether the holder has lost state early since its account was opened.
    pub fn has_evicted(&self) -> bool {
        self.account.has_evicted.load(Relaxed)
    }
}

impl<K: Ord + Clone> Drop for Holding<K> {
    fn drop(&mut self) {
        self.resize(0);
        let mut accounts = self.account.ledger.accounts();
        match accounts.get_mut(self.holder()) {
            Some((_, holdings @ 2..)) => *holdings -= 1,
            _ => drop(accounts.remove(self.holder())),
        }
    }
}
