//! Adds checksums to the uploads to an S3-compatible store once it demands them. Start at [`Uploader::run`].
//!
//! A bucket with Object Lock rejects an upload without a checksum, while some stores reject the headers of checksums.
//! Only the response of a store tells the two apart.

use std::error::Error;
use std::sync::{Arc, OnceLock};

use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, Checksum};

/// Chooses the client for the uploads to one bucket.
pub(crate) struct Uploader {
    configured: Arc<dyn ObjectStore>,
    /// The settings of that client, if it is for S3.
    s3: Option<AmazonS3Builder>,
    /// The client that sends checksums, once the store has demanded one and accepted it.
    with_checksums: OnceLock<Arc<dyn ObjectStore>>,
}

impl Uploader {
    pub(crate) fn new(configured: Arc<dyn ObjectStore>, s3: Option<AmazonS3Builder>) -> Self {
        Self { configured, s3, with_checksums: OnceLock::new() }
    }

    /// Performs `upload`. If the store demands a checksum, performs it again with a client that sends one.
    pub(crate) async fn run<T, E, F>(&self, upload: impl Fn(Arc<dyn ObjectStore>) -> F) -> Result<T, E>
    where
        E: Error,
        F: Future<Output = Result<T, E>>,
    {
        if let Some(store) = self.with_checksums.get() {
            return upload(Arc::clone(store)).await;
        }
        let refusal = match upload(Arc::clone(&self.configured)).await {
            Err(error) if demands_checksum(&error) => error,
            done => return done,
        };
        let Some(store) = self.client_with_checksums() else {
            return Err(refusal);
        };
        let uploaded = upload(Arc::clone(&store)).await?;
        self.with_checksums.get_or_init(|| store);
        Ok(uploaded)
    }

    fn client_with_checksums(&self) -> Option<Arc<dyn ObjectStore>> {
        let builder = self.s3.clone()?.with_checksum_algorithm(Checksum::SHA256);
        Some(Arc::new(builder.build().ok()?))
    }
}

/// Whether the response of a store mentions a checksum. Stores have no common code for that: Amazon S3 responds with
/// `InvalidRequest`, which has many other causes.
fn demands_checksum(error: &dyn Error) -> bool {
    let text = abide_types::error_chain(error).to_ascii_lowercase();
    let response = text.split_once("<code>").map_or("", |(_, response)| response);
    response.contains("checksum") || response.contains("md5")
}
