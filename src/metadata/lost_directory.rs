//! The directory ids that mark a replica as lost.
//!
//! A replica that was not reported when its broker lost a directory may have been in it. The mark
//! names that directory, so that the broker can ignore the mark once the directory has returned.
//! [`LOST_DIRECTORY`](milena_wire::model::LOST_DIRECTORY) is the mark that names none.

use milena_wire::model::{DirectoryId, Uuid};

/// The number of zero bytes with which a mark starts. A directory's own id has its UUID version there.
const PREFIX_LENGTH: usize = 8;

/// Returns the mark of the replicas that were not reported when `directory` was lost.
pub fn lost_with(Uuid(mut directory): DirectoryId) -> DirectoryId {
    directory[..PREFIX_LENGTH].fill(0);
    Uuid(directory)
}

/// Whether this id is a mark, and not a directory.
pub fn is_lost(id: DirectoryId) -> bool {
    !id.is_zero() && lost_with(id) == id
}
