//! The lock on a log directory's `.lock` file, which excludes other brokers.
//!
//! flock(2) excludes other Milena brokers, even in the same process. An fcntl(2) lock excludes
//! Apache Kafka. On Linux's local file systems the two kinds are independent, so a broker takes
//! both. On NFS and BSD systems they conflict even within one process, and the first is enough.

use std::fs::File;
use std::io;

use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Flock,
    Fcntl,
}

/// The two kinds of lock on one open file.
trait Locks {
    /// Returns `false` if a conflicting lock is held.
    fn try_lock(&self, kind: Kind) -> io::Result<bool>;

    fn unlock(&self, kind: Kind) -> io::Result<()>;
}

fn apply(file: &File, kind: Kind, operation: FlockOperation) -> rustix::io::Result<()> {
    match kind {
        Kind::Flock => flock(file, operation),
        Kind::Fcntl => fcntl_lock(file, operation),
    }
}

impl Locks for File {
    fn try_lock(&self, kind: Kind) -> io::Result<bool> {
        match apply(self, kind, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(true),
            Err(Errno::WOULDBLOCK | Errno::ACCESS) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    fn unlock(&self, kind: Kind) -> io::Result<()> {
        Ok(apply(self, kind, FlockOperation::NonBlockingUnlock)?)
    }
}

/// Locks the file until it is closed. Returns `false` if another broker has locked it.
pub(super) fn try_lock(file: &File) -> io::Result<bool> {
    acquire(file)
}

fn acquire(file: &impl Locks) -> io::Result<bool> {
    if !file.try_lock(Kind::Flock)? {
        return Ok(false);
    }
    if file.try_lock(Kind::Fcntl)? {
        return Ok(true);
    }
    // The conflict is either with Kafka or with the lock above. Only Kafka's remains without it.
    file.unlock(Kind::Flock)?;
    if !file.try_lock(Kind::Fcntl)? {
        return Ok(false);
    }
    file.unlock(Kind::Fcntl)?;
    if !file.try_lock(Kind::Flock)? {
        return Ok(false);
    }
    // This succeeds if the kinds are independent after all, and Kafka has exited meanwhile.
    file.try_lock(Kind::Fcntl)?;
    Ok(true)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// A file as one owner sees it.
    struct ModelFile<'a> {
        owner: &'static str,
        held: &'a RefCell<Vec<(&'static str, Kind)>>,
        kinds_conflict: bool,
    }

    impl Locks for ModelFile<'_> {
        fn try_lock(&self, kind: Kind) -> io::Result<bool> {
            let mut held = self.held.borrow_mut();
            let is_free = !held
                .iter()
                .any(|(_, other)| *other == kind || self.kinds_conflict);
            held.extend(is_free.then_some((self.owner, kind)));
            Ok(is_free)
        }

        fn unlock(&self, kind: Kind) -> io::Result<()> {
            let mut held = self.held.borrow_mut();
            held.retain(|lock| *lock != (self.owner, kind));
            Ok(())
        }
    }

    #[test]
    fn the_first_broker_excludes_all_others_whether_or_not_the_kinds_conflict() {
        for kinds_conflict in [false, true] {
            let held = RefCell::default();
            let file = |owner| ModelFile {
                owner,
                held: &held,
                kinds_conflict,
            };
            assert!(file("kafka").try_lock(Kind::Fcntl).unwrap());
            assert!(!acquire(&file("first")).unwrap());
            file("kafka").unlock(Kind::Fcntl).unwrap();

            assert!(acquire(&file("first")).unwrap());
            assert!(!acquire(&file("second")).unwrap());
            assert!(!file("kafka").try_lock(Kind::Fcntl).unwrap());
        }
    }
}
