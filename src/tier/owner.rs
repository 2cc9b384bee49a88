//! The owner marker, which keeps two clusters from writing to the same store.
//!
//! The marker with the highest generation names the owner. The first cluster that writes creates
//! generation 1, and a restore adds the next. The marker is checked before every upload, manifest
//! and deletion, so a cluster that was replaced by a restore stops changing the store. A store
//! that has lost its marker may be an unmounted directory, so it is not claimed a second time.

use crate::codec::Kind;
use crate::keys::{self, OWNER};
use crate::store::Listing;
use crate::{Tier, TierError};

impl Tier {
    /// Returns the id of the cluster that owns the store, or `None` if no cluster has used it.
    pub async fn owner(&self) -> Result<Option<String>, TierError> {
        match self.generations(OWNER).await?.pop() {
            Some((_, key)) => self.read_marker(&key).await.map(Some),
            None => Ok(None),
        }
    }

    /// Checks that this broker may write to the store, and that the store belongs to its cluster.
    pub async fn check_owner(&self) -> Result<(), TierError> {
        let is_unguarded = self.access().check_write()?;
        let is_first_use = is_unguarded && self.own_marker().is_none();
        self.check_marker(is_first_use).await
    }

    /// Checks that the store belongs to this cluster. With `may_claim`, claims it if it has no owner.
    pub async fn check_marker(&self, may_claim: bool) -> Result<(), TierError> {
        let key = match self.generations(OWNER).await?.pop() {
            Some((_, key)) => key,
            None if may_claim => {
                let own = self.write_marker(1).await?;
                // Another cluster may have claimed the store at the same time.
                let newest = self.generations(OWNER).await?.pop();
                newest.map_or(own, |(_, key)| key)
            }
            None => {
                let store = self.location();
                return Err(TierError::MarkerLost { store });
            }
        };
        if self.own_marker().as_ref() == Some(&key) {
            return Ok(());
        }
        let owner = self.read_marker(&key).await?;
        if owner != self.cluster_id() {
            return Err(TierError::ForeignBucket {
                store: self.location(),
                owner,
                cluster: self.cluster_id().to_owned(),
            });
        }
        *self.own_marker() = Some(key);
        Ok(())
    }

    /// Makes this cluster the owner of the store, which fences the previous owner.
    pub async fn take_ownership(&self) -> Result<(), TierError> {
        let newest = self.generations(OWNER).await?.pop();
        let generation = newest.map_or(1, |(generation, _)| generation.saturating_add(1));
        self.write_marker(generation).await?;
        self.check_marker(false).await
    }

    /// Returns the generations and keys of the markers or backups, oldest first.
    pub(crate) async fn generations(&self, prefix: &str) -> Result<Vec<(u64, String)>, TierError> {
        let objects = Listing::new(self.store(), prefix).all().await?;
        Ok(objects
            .into_iter()
            .filter_map(|it| Some((keys::parse_generation(prefix, &it.key)?, it.key)))
            .collect())
    }

    async fn write_marker(&self, generation: u64) -> Result<String, TierError> {
        let key = keys::generation_key(OWNER, generation, self.nonce());
        let cluster_id = self.cluster_id().as_bytes().to_vec();
        self.write(&key, Kind::Owner, &cluster_id).await?;
        Ok(key)
    }

    async fn read_marker(&self, key: &str) -> Result<String, TierError> {
        let (cluster_id, _) = self.read::<Vec<u8>>(key, Kind::Owner, None).await?;
        Ok(String::from_utf8_lossy(&cluster_id).into_owned())
    }
}
