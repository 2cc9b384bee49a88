//! Basic value types used by all other modules: ids, offsets, epochs, timestamps, topic names and
//! error codes.

#[doc(hidden)]
pub mod deleted_topics;
#[doc(hidden)]
pub mod election;
mod error_code;
mod explanation;
#[doc(hidden)]
pub mod health;
mod ids;
#[doc(hidden)]
pub mod ledger;
mod log_ids;
#[doc(hidden)]
pub mod mirror;
mod offset_reset;
#[doc(hidden)]
pub mod operations;
mod recent;
mod remote_log;
#[doc(hidden)]
pub mod share;
mod shown;
mod time;
mod topic_name;

pub use error_code::ErrorCode;
#[doc(hidden)]
pub use explanation::truncate_utf8;
pub use explanation::{Explained, Explanation, ShortDuration};
pub use ids::{
    BrokerId, ClusterId, DirectoryId, InvalidUuid, LOST_DIRECTORY, TopicId, UNASSIGNED_DIRECTORY,
    Uuid,
};
pub use log_ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
#[doc(hidden)]
pub use offset_reset::{InvalidOffsetReset, ShareOffsetReset, parse_iso_duration};
pub use recent::{RECENT_MAX, Recent, RecentCount};
#[doc(hidden)]
pub use remote_log::{CopiedSegment, ManifestId, RemoteLog, RemoteLogChange};
#[doc(hidden)]
pub use shown::{
    escape_controls, escape_json_controls, is_hidden, shell_operand, shell_word, shown, shown_path,
};
pub use time::{Moment, Timestamp};
pub use topic_name::{
    CONSUMER_OFFSETS, InvalidTopicName, SHARE_GROUP_STATE, TRANSACTION_STATE, TopicPartition,
    collision_key, has_collision_characters, is_internal, validate_topic_name,
};

// The names of earlier releases.
#[doc(hidden)]
pub use self::ShortDuration as Lasting;
