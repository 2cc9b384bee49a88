//! The failures of one table.

use std::fmt::Display;

use milena_client::ClientError;
use milena_registry::client::Error as RegistryError;
use milena_tier::TierError;
use milena_wire::model::ErrorCode;

pub(crate) type Result<T> = std::result::Result<T, TableError>;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The source, its registry, the store or the catalog has failed, and may recover.
    #[error("{0}")]
    Unavailable(String),
    /// Another worker has written the same records, the table was rolled back or replaced, or the topic
    /// must be compared with it again.
    #[error("the table or its topic has changed, so the worker continues from the table's offsets")]
    Overtaken,
    /// The topic lacks the records that follow those in the table.
    #[error("{0}")]
    Gap(String),
    /// A record cannot get typed columns, and is not to blame.
    #[error("{0}")]
    Schema(String),
    /// The table, a file of it or a setting cannot be used.
    #[error("{0}")]
    Invalid(String),
}

pub(crate) fn unreadable(what: &str, cause: impl Display) -> TableError {
    TableError::Invalid(format!("{what} cannot be read: {cause}"))
}

impl From<ClientError> for TableError {
    fn from(error: ClientError) -> TableError {
        let message = error.to_string();
        match error {
            ClientError::Refused {
                code: ErrorCode::OffsetOutOfRange,
                message: Some(reason),
            } => TableError::Gap(
                reason
                    .trim_end_matches("; seek to continue")
                    .trim_end_matches(", and auto.offset.reset=none")
                    .to_owned(),
            ),
            ClientError::Undecided(_) => TableError::Unavailable(message),
            _ if error.is_retriable() => TableError::Unavailable(message),
            _ => TableError::Invalid(message),
        }
    }
}

impl From<TierError> for TableError {
    fn from(error: TierError) -> TableError {
        TableError::Unavailable(error.to_string())
    }
}

impl From<RegistryError> for TableError {
    fn from(error: RegistryError) -> TableError {
        match error {
            RegistryError::Absent(reason) => TableError::Schema(format!(
                "a record has a schema id, but there is no registry ({reason})"
            )),
            _ => TableError::Unavailable(format!("the schema registry has failed: {error}")),
        }
    }
}

impl From<parquet::errors::ParquetError> for TableError {
    fn from(error: parquet::errors::ParquetError) -> TableError {
        TableError::Invalid(error.to_string())
    }
}
