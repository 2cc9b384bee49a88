//! The filters of ListTransactions (KIP-664, KIP-994, KIP-1152).

use std::collections::BTreeSet;
use std::sync::Arc;

use regex::{Regex, RegexBuilder};

use super::Transaction;
use super::messages::Summary;
use milena_wire::model::{ProducerId, Timestamp};
use milena_wire::protocol::transaction_state::TransactionState;

/// The size limit of a compiled pattern and of its DFA cache, in bytes.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// The longest pattern, in bytes. The parser needs hundreds of bytes for each one before the limit
/// above applies.
const PATTERN_LENGTH_MAX: usize = 32_767;

/// A transactional id is listed if it satisfies every condition that is set.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    /// Empty matches every producer.
    pub producer_ids: BTreeSet<ProducerId>,
    /// `None` matches every state.
    pub states: Option<Vec<TransactionState>>,
    /// Matches transactions that started more than this long ago. Negative matches all.
    pub duration_ms: i64,
    /// Must match the whole transactional id.
    pub pattern: Option<Regex>,
}

impl Filter {
    /// Compiles a transactional id pattern. An empty pattern yields `None`.
    ///
    /// # Errors
    /// Fails if the pattern is invalid or too large.
    pub fn pattern(text: &str) -> Result<Option<Regex>, regex::Error> {
        if text.is_empty() {
            return Ok(None);
        }
        if text.len() > PATTERN_LENGTH_MAX {
            let reason = format!("the pattern is longer than {PATTERN_LENGTH_MAX} bytes");
            return Err(regex::Error::Syntax(reason));
        }
        // Without the translation, `\w`, `\d` and `(?i)` need Unicode tables that are not compiled
        // in.
        let translated = milena_patterns::java_regex::translate(text);
        let whole = format!("^(?:{})$", translated.as_deref().unwrap_or(text));
        let mut builder = RegexBuilder::new(&whole);
        builder.size_limit(PATTERN_BYTES_MAX);
        builder.dfa_size_limit(PATTERN_BYTES_MAX);
        builder.build().map(Some)
    }

    /// Returns the listing of a transactional id if it matches the filter.
    pub fn summary(
        &self,
        id: &Arc<str>,
        transaction: &Transaction,
        now: Timestamp,
    ) -> Option<Summary> {
        let known = transaction.value()?;
        let is_one_of = |wanted: &BTreeSet<_>| wanted.contains(&known.producer_id);
        let states = self.states.as_ref();
        let open_for = now.0.saturating_sub(known.started.0);
        let is_met = (self.producer_ids.is_empty() || is_one_of(&self.producer_ids))
            && states.is_none_or(|states| states.contains(&known.state))
            && (self.duration_ms < 0 || open_for > self.duration_ms)
            && self.pattern.as_ref().is_none_or(|it| it.is_match(id));
        is_met.then(|| Summary {
            id: Arc::clone(id),
            producer_id: known.producer_id,
            state: known.state,
        })
    }
}
