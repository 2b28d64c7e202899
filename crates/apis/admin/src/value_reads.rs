//! Limits the memory of requests that read stored values, such as downloads.
//!
//! The size of a value is known only after it is read, so each read reserves a third of the pool. A large download
//! keeps the memory of its value until the client has received it. Downloads can keep only two thirds, so stalled
//! clients delay only other large downloads. Start at [`ValueReads::download`].

use abide_memory::{MemoryPool, Reservation};
use abide_partition_client::api::HeldMemory;
use bytes::Bytes;

/// The reads that can run at once while nothing is downloaded.
const READS: usize = 3;
/// A download of this size frees its memory before it is sent.
const SMALL_BYTES_MAX: usize = 1 << 20;

/// The memory of a node for values that the admin API reads.
pub(crate) struct ValueReads {
    all: MemoryPool,
    /// The part of `all` that downloads can keep. A download has a reservation in both pools.
    downloads: MemoryPool,
}

impl ValueReads {
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            all: MemoryPool::new("value reads", bytes),
            downloads: MemoryPool::new("downloads", bytes - bytes / READS),
        }
    }

    /// Waits for the memory of one read.
    pub(crate) async fn reserve(&self) -> Reservation {
        self.all.reserve(self.all.size() - self.downloads.size()).await
    }

    /// Reads a value for a download. If other downloads leave no room for it, drops it, waits, and reads it again.
    pub(crate) async fn download<Error, Read>(&self, read: impl Fn() -> Read) -> Result<Option<Bytes>, Error>
    where
        Read: Future<Output = Result<Option<Bytes>, Error>>,
    {
        let mut needed = 0;
        loop {
            let mut of_downloads = self.downloads.reserve(needed).await;
            let mut of_all = self.reserve().await;
            let value = match read().await? {
                Some(value) if value.len() > SMALL_BYTES_MAX => value,
                small => return Ok(small),
            };
            needed = value.len();
            if self.downloads.try_grow(&mut of_downloads, needed) {
                of_all.shrink_to(needed);
                return Ok(Some(HeldMemory::new((of_all, of_downloads)).attach_to(value)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn stalled_downloads_delay_only_other_large_ones() {
        const LARGE: usize = 2 * SMALL_BYTES_MAX;
        let reads = ValueReads::new(READS * LARGE);
        let download = |size| reads.download(move || async move { Ok::<_, ()>(Some(Bytes::from(vec![0; size]))) });
        let mut stalled = vec![download(LARGE).now_or_never(), download(LARGE).now_or_never()];
        assert!(stalled.iter().all(Option::is_some));
        let mut waiting = [(); 5].map(|()| Box::pin(download(LARGE)));
        assert!(waiting.iter_mut().all(|read| read.now_or_never().is_none()));
        assert!(download(SMALL_BYTES_MAX).now_or_never().is_some());
        assert!(reads.reserve().now_or_never().is_some());
        stalled.pop();
        assert!(waiting.iter_mut().all(|read| read.now_or_never().is_some()));
    }
}
