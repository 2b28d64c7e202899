//! Makes sure that this node uses the newest version of a document in the metadata.

use std::time::Duration;

use abide_metadata::Metadata;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep_until, timeout};

/// Minimum interval between two reads of a document. Requests for unknown services or with unknown tokens share them,
/// so that a flood of such requests costs the metadata servers ten reads per second, document and node.
const REFRESH_INTERVAL: Duration = Duration::from_millis(100);
/// How long a request waits if the metadata servers do not respond.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// A document that this node follows.
pub struct DocumentRefresh {
    metadata: Metadata,
    key: &'static str,
    /// The version that this node uses.
    used: watch::Receiver<u64>,
    /// When the last successful read began.
    last_read: Mutex<Option<Instant>>,
}

impl DocumentRefresh {
    /// The task that follows the document has to report the version in `used`.
    pub fn new(metadata: Metadata, key: &'static str, used: watch::Receiver<u64>) -> Self {
        Self { metadata, key, used, last_read: Mutex::new(None) }
    }

    /// Waits until this node uses all changes that were complete before the call, or until [`REFRESH_TIMEOUT`]. Returns
    /// whether it does.
    pub async fn refresh(&self) -> bool {
        timeout(REFRESH_TIMEOUT, self.read_after(Instant::now())).await.unwrap_or(false)
    }

    /// Requests that arrive during a read wait for the next one, which serves all of them.
    async fn read_after(&self, arrival: Instant) -> bool {
        let mut last_read = self.last_read.lock().await;
        if let Some(last) = *last_read {
            if arrival <= last {
                return true;
            }
            sleep_until(last + REFRESH_INTERVAL).await;
        }
        let start = Instant::now();
        let Ok(document) = self.metadata.read(self.key).await else {
            return false;
        };
        let version = document.map_or(0, |document| document.version);
        let mut used = self.used.clone();
        let is_current = used.wait_for(|used| version <= *used).await.is_ok();
        if is_current {
            *last_read = Some(start);
        }
        is_current
    }
}
