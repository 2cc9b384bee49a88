//! Adapts the number of parts that a broker uploads at the same time to the speed of its link.
//!
//! On a slow link, many concurrent parts would all take long and hold their memory, and an
//! interruption would waste all of them. A fast part therefore widens the window by one, and a slow
//! part narrows it.

use std::sync::Mutex;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::TierError;
use crate::locks::lock;

const WIDTH_INITIAL: usize = 4;
const WIDTH_MAX: usize = 256;
const FAST: Duration = Duration::from_secs(4);
const SLOW: Duration = Duration::from_secs(10);

/// The limit of concurrent part uploads.
pub(crate) struct PartWindow {
    permits: Semaphore,
    width: Mutex<usize>,
}

impl Default for PartWindow {
    fn default() -> PartWindow {
        PartWindow {
            permits: Semaphore::new(WIDTH_INITIAL),
            width: Mutex::new(WIDTH_INITIAL),
        }
    }
}

impl PartWindow {
    /// Runs the upload of a part once the window has room.
    pub(crate) async fn run(
        &self,
        upload: impl Future<Output = Result<(), TierError>>,
    ) -> Result<(), TierError> {
        let permit = self.permits.acquire().await;
        let permit = permit.map_err(|_| TierError::Stopped)?;
        let started = Instant::now();
        let result = upload.await;
        let elapsed = started.elapsed();
        let mut width = lock(&self.width);
        // Only a window that is in full use has been shown to be too narrow.
        let is_full = self.permits.available_permits() == 0;
        if elapsed > SLOW && *width > 1 {
            permit.forget();
            *width -= 1;
        } else if result.is_ok() && elapsed < FAST && is_full && *width < WIDTH_MAX {
            self.permits.add_permits(1);
            *width += 1;
        }
        result
    }
}
