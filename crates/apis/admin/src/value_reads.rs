//! Limits the memory of requests that read stored values, such as downloads.
//!
//! The size of a value is known only after it is read, so each such request takes one of a few permits. A large
//! download keeps its permit until the client has received it. Start at [`ValueReads::download`].

use std::sync::Arc;

use abide_partition_client::api::HeldMemory;
use bytes::Bytes;
use tokio::sync::Semaphore;

/// The requests that can have a large value in memory at once.
const PERMITS: usize = 2;
/// A download of this size gives its permit back before it is sent.
const SMALL_BYTES_MAX: usize = 1 << 20;

/// The permits of a node.
pub(crate) struct ValueReads(Arc<Semaphore>);

impl Default for ValueReads {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(PERMITS)))
    }
}

impl ValueReads {
    /// Waits for a permit, which lasts until the result is dropped.
    pub(crate) async fn permit(&self) -> HeldMemory {
        // The semaphore is never closed.
        HeldMemory::new(self.0.clone().acquire_owned().await.ok())
    }

    /// Runs `read` with a permit.
    pub(crate) async fn download<Error>(
        &self,
        read: impl Future<Output = Result<Option<Bytes>, Error>>,
    ) -> Result<Option<Bytes>, Error> {
        let permit = self.permit().await;
        Ok(read.await?.map(|value| match value.len() {
            ..=SMALL_BYTES_MAX => value,
            _ => permit.attach_to(value),
        }))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn only_large_downloads_keep_their_permit() {
        let reads = ValueReads::default();
        let download = |size| {
            let read = async move { Ok::<_, ()>(Some(Bytes::from(vec![0; size]))) };
            reads.download(read).now_or_never()
        };
        let sizes = [[SMALL_BYTES_MAX; PERMITS], [SMALL_BYTES_MAX + 1; PERMITS]];
        let mut held = Vec::from_iter(sizes.concat().into_iter().map(download));
        assert!(held.iter().all(Option::is_some));
        assert!(download(1).is_none());
        held.pop();
        assert!(download(1).is_some());
    }
}
