//! Limits how many large descriptions of each kind are built at a time. `descriptions` takes the
//! turns.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::sync::Semaphore;

use milena_wire::CollectTree as _;
use milena_wire::protocol::api_key;

/// The requests whose handlers yield while they hold a large part of the state.
const DESCRIPTIONS: &[i16] = &[
    api_key::METADATA,
    api_key::OFFSET_FETCH,
    api_key::DESCRIBE_GROUPS,
    api_key::LIST_GROUPS,
    api_key::DESCRIBE_CONFIGS,
    api_key::DESCRIBE_LOG_DIRS,
    api_key::DESCRIBE_PRODUCERS,
    api_key::DESCRIBE_TRANSACTIONS,
    api_key::LIST_TRANSACTIONS,
    api_key::CONSUMER_GROUP_DESCRIBE,
    api_key::SHARE_GROUP_DESCRIBE,
    api_key::STREAMS_GROUP_DESCRIBE,
    api_key::DESCRIBE_SHARE_GROUP_OFFSETS,
];

const CONCURRENT_MAX: usize = 2;

/// The turns of each request type. Clones share them.
#[derive(Debug, Clone)]
pub struct DescriptionTurns(pub(super) BTreeMap<i16, Arc<Semaphore>>);

impl Default for DescriptionTurns {
    fn default() -> DescriptionTurns {
        let turns = |key: &i16| (*key, Arc::new(Semaphore::new(CONCURRENT_MAX)));
        DescriptionTurns(DESCRIPTIONS.iter().map(turns).collect_tree())
    }
}
