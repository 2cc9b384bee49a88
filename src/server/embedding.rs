//! The API through which a host program uses a running broker: its handle, topic administration,
//! direct access to partitions, and in-process connections.
//!
//! `broker` creates the handle and re-exports the public types. This module sends messages to a
//! broker's actors, but does not start or own them.

mod commands;
mod errors;
mod fetched;
mod handle;
mod in_process;
mod listener_addresses;
mod partition;
mod partition_errors;
mod record_stream;
mod reload;
mod send;
mod stop_result;
mod topics;

use milena_wire::record::{ConsumerRecord, ConsumerRecords, ProducerRecord};

pub(crate) use commands::Command;
pub use errors::{AddListenerError, ConnectError, Fatal, StopError};
pub use fetched::{Fetched, Record};
pub use handle::BrokerHandle;
pub(crate) use in_process::{
    BOOTSTRAP_SERVER, InProcess, InProcessConnection, InProcessNetwork, in_process_host,
    local_identity,
};
pub(crate) use listener_addresses::ListenerAddresses;
pub(crate) use partition::PartitionContext;
pub use partition::PartitionHandle;
pub use partition_errors::{AppendError, ReadError};
pub use record_stream::RecordStream;
pub use reload::Reloaded;
pub use send::SendAllError;
pub(crate) use stop_result::{StopResultSender, stop_result_channel};
pub use topics::{
    ConfigEntry, CreateTopicError, PartitionDescription, TopicDescription, TopicError,
};
