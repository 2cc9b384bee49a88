//! Stores the backups of a cluster's metadata. Their content is opaque to this crate.

use crate::codec::Kind;
use crate::keys::{self, BACKUPS};
use crate::{Tier, TierError};

/// The number of backups of each kind that are kept, so that a damaged one has predecessors.
const BACKUPS_KEPT: usize = 5;

/// A series of backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BackupKind {
    /// Topics, configurations, ACLs and quotas.
    Cluster,
    /// The group offsets in one partition of `__consumer_offsets`.
    Groups(i32),
}

impl BackupKind {
    fn prefix(self) -> String {
        match self {
            BackupKind::Cluster => format!("{BACKUPS}cluster/"),
            BackupKind::Groups(partition) => format!("{BACKUPS}groups/{partition}/"),
        }
    }
}

impl Tier {
    /// Writes a backup, and tries to delete the oldest ones of its kind.
    pub async fn write_backup(&self, kind: BackupKind, content: Vec<u8>) -> Result<(), TierError> {
        self.check_owner().await?;
        let prefix = kind.prefix();
        let mut existing = self.generations(&prefix).await?;
        let newest = existing.last().map_or(0, |(generation, _)| *generation);
        let key = keys::generation_key(&prefix, newest.saturating_add(1), self.nonce());
        self.write(&key, Kind::Backup, &content).await?;
        existing.truncate(existing.len().saturating_sub(BACKUPS_KEPT - 1));
        // The backups from before a hold can describe topics that the cluster has lost.
        let held = if self.is_deletion_held() {
            BACKUPS_KEPT
        } else {
            0
        };
        let obsolete = existing
            .into_iter()
            .skip(held)
            .map(|(_, key)| key)
            .collect();
        match self.delete_despite_hold(obsolete).await {
            Ok(()) | Err(TierError::CheckingWriters | TierError::Stopped) => {}
            // The backup itself is complete, and the next one repeats the deletion.
            Err(error) => self
                .warnings()
                .warn(format_args!("cannot delete old backups: {error}")),
        }
        Ok(())
    }

    /// Returns the newest intact backup of a kind, and adds the errors of newer ones to `damaged`.
    pub async fn read_backup(
        &self,
        kind: BackupKind,
        damaged: &mut Vec<TierError>,
    ) -> Result<Option<Vec<u8>>, TierError> {
        let mut backups = self.generations(&kind.prefix()).await?;
        while let Some((_, key)) = backups.pop() {
            match self.read(&key, Kind::Backup, None).await {
                Ok((content, _)) => return Ok(Some(content)),
                Err(error) if error.is_corrupt() => damaged.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }
}
