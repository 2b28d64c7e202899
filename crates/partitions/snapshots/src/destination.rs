//! Access to a destination for snapshots: a directory, or a bucket of an object store.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use abide_types::Timestamp;
use abide_types::credentials::{has_user, masked_address};
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3ConfigKey;
use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::path::Path as ObjectPath;
use object_store::{
    BackoffConfig, ClientConfigKey, Error as StoreError, ObjectStore, ObjectStoreExt as _, PutMode, PutOptions,
    RetryConfig, UpdateVersion, WriteMultipart,
};
use tokio::io::AsyncReadExt as _;

use crate::error::RepositoryError;
use crate::settings::StoreSettings;
use crate::uploader::Uploader;
use crate::{blocking, directory, s3};

/// The timeout for one request.
const REQUEST_WITHIN: Duration = Duration::from_secs(60);
/// The maximum length of a document. Longer objects are invalid.
const DOCUMENT_BYTES_MAX: u64 = 64 << 20;
/// The number of bytes to read and upload at a time.
const CHUNK_BYTES: usize = 8 << 20;
/// The maximum number of concurrent chunk uploads per file.
const CHUNKS_UNDER_WAY_MAX: usize = 2;
/// The maximum number of objects that a listing or a check of backups reads concurrently.
pub(crate) const READS_MAX: usize = 8;

/// A destination for snapshots. Cheap to clone. Objects in it have relative paths with slashes.
#[derive(Clone)]
pub struct Destination {
    backend: Backend,
    url: Arc<str>,
}

#[derive(Clone)]
enum Backend {
    Directory(Arc<Path>),
    Bucket { store: Arc<dyn ObjectStore>, uploader: Arc<Uploader>, prefix: ObjectPath },
}

/// The size, time and version of an object, as a listing reports them.
#[derive(Hash)]
pub(crate) struct Object {
    pub bytes: u64,
    pub modified_at: Timestamp,
    /// Changes when the object is written with other content.
    tag: String,
}

/// A document, with the version for a conditional write.
pub(crate) struct Stored {
    pub bytes: Bytes,
    pub version: Version,
}

/// The version of a document when it was read.
#[derive(Debug, Clone)]
pub(crate) enum Version {
    /// The version as reported by the store.
    Tag(UpdateVersion),
    /// The whole content of the document. A directory has no versions, so a conditional write compares the content.
    Content(Bytes),
}

impl Destination {
    /// Opens a destination: `file:///directory`, `s3://bucket/prefix`, `gs://bucket/prefix` or
    /// `az://container/prefix`. Does not connect to it.
    ///
    /// # Errors
    /// The URL or the settings are invalid.
    pub fn open(url: &str, settings: &StoreSettings) -> Result<Self, RepositoryError> {
        let wrong = |reason: String| RepositoryError::Url { url: masked_address(url), reason };
        if has_user(url) {
            return Err(wrong("remove the user and the password from the URL".to_owned()));
        }
        let (scheme, rest) =
            url.split_once("://").ok_or_else(|| wrong("use file://, s3://, gs:// or az://".to_owned()))?;
        let backend = if scheme == "file" {
            if !rest.starts_with('/') {
                let right = "use file:///DIRECTORY with an absolute path";
                return Err(wrong(right.to_owned()));
            }
            Backend::Directory(PathBuf::from(rest).into())
        } else {
            if !matches!(scheme, "s3" | "gs" | "az") {
                return Err(wrong(format!("unknown scheme '{scheme}', use file, s3, gs or az")));
            }
            let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
            if bucket.is_empty() {
                return Err(wrong(format!("use {scheme}://BUCKET/PREFIX")));
            }
            let prefix = ObjectPath::parse(prefix.trim_matches('/'));
            let prefix = prefix.map_err(|error| wrong(error.to_string()))?;
            bucket_of(scheme, bucket, prefix, settings).map_err(|error| wrong(abide_types::error_chain(&error)))?
        };
        Ok(Self { backend, url: url.trim_end_matches('/').into() })
    }

    /// The URL of the destination.
    pub fn url(&self) -> &str {
        &self.url
    }

    fn store_error(&self, doing: &'static str, path: &str, source: StoreError) -> RepositoryError {
        match source {
            StoreError::NotFound { .. } => self.missing(path),
            StoreError::PermissionDenied { .. } | StoreError::Unauthenticated { .. } => {
                let place = format!("{path} in {} (a new key needs a restart of the node)", self.url);
                RepositoryError::Store { doing, place, source: Box::new(source) }
            }
            source => {
                RepositoryError::Store { doing, place: format!("{path} in {}", self.url), source: Box::new(source) }
            }
        }
    }

    pub(crate) fn missing(&self, path: &str) -> RepositoryError {
        RepositoryError::Missing { path: path.to_owned(), url: self.url.to_string() }
    }

    /// Performs a file operation on a thread that may block.
    async fn on_disk<T: Send + 'static>(
        &self,
        doing: &'static str,
        path: PathBuf,
        work: impl FnOnce(&Path) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, RepositoryError> {
        let at = path.clone();
        let done = blocking::run(move || work(&at)).await;
        done.map_err(|source| RepositoryError::of_file(doing, &path, source))
    }

    /// Returns a document if it exists.
    pub(crate) async fn document(&self, path: &str) -> Result<Option<Stored>, RepositoryError> {
        match &self.backend {
            Backend::Directory(root) => {
                let read = self.on_disk("read", root.join(path), directory::read).await?;
                Ok(read.map(|bytes| {
                    let bytes = Bytes::from(bytes);
                    Stored { version: Version::Content(bytes.clone()), bytes }
                }))
            }
            Backend::Bucket { store, prefix, .. } => {
                let found = match store.get(&below(prefix, path)).await {
                    Err(StoreError::NotFound { .. }) => return Ok(None),
                    found => found.map_err(|source| self.store_error("read", path, source))?,
                };
                if found.meta.size > DOCUMENT_BYTES_MAX {
                    return Err(RepositoryError::Malformed {
                        path: path.to_owned(),
                        reason: format!("it has {} bytes", found.meta.size),
                    });
                }
                let version = Version::Tag(UpdateVersion {
                    e_tag: found.meta.e_tag.clone(),
                    version: found.meta.version.clone(),
                });
                let bytes = found.bytes().await;
                let bytes = bytes.map_err(|source| self.store_error("read", path, source))?;
                Ok(Some(Stored { bytes, version }))
            }
        }
    }

    pub(crate) async fn put(&self, path: &str, bytes: Vec<u8>) -> Result<(), RepositoryError> {
        match &self.backend {
            Backend::Directory(root) => {
                let write = move |path: &Path| directory::write(path, &bytes);
                self.on_disk("write", root.join(path), write).await
            }
            Backend::Bucket { uploader, prefix, .. } => {
                let put = put_object(uploader, &below(prefix, path), bytes.into(), PutMode::Overwrite).await;
                put.map_err(|source| self.store_error("write", path, source))
            }
        }
    }

    /// Writes a document if it is unchanged since it was read, or still absent if `expected` is
    /// `None`. Returns whether it was written.
    pub(crate) async fn replace(
        &self,
        path: &str,
        bytes: Vec<u8>,
        expected: Option<Version>,
    ) -> Result<bool, RepositoryError> {
        match &self.backend {
            Backend::Directory(root) => {
                let expected = match expected {
                    Some(Version::Content(content)) => Some(content),
                    // The document was not read from this directory.
                    Some(Version::Tag(_)) => return Ok(false),
                    None => None,
                };
                let replace = move |path: &Path| directory::replace(path, &bytes, expected.as_deref());
                self.on_disk("write", root.join(path), replace).await
            }
            Backend::Bucket { uploader, prefix, .. } => {
                let mut mode = match expected {
                    Some(Version::Tag(tag)) => PutMode::Update(tag),
                    Some(Version::Content(_)) => return Ok(false),
                    None => PutMode::Create,
                };
                let at = below(prefix, path);
                let bytes = Bytes::from(bytes);
                loop {
                    let Err(error) = put_object(uploader, &at, bytes.clone(), mode.clone()).await else {
                        return Ok(true);
                    };
                    // A store can keep the document and still answer with an error. The retry then
                    // fails its condition.
                    match (self.document(path).await, error) {
                        (Ok(Some(stored)), _) if stored.bytes == bytes => return Ok(true),
                        (read, StoreError::Precondition { .. } | StoreError::AlreadyExists { .. }) => {
                            match read?.and_then(|stored| without_quotes(&mode, &stored.version)) {
                                Some(unquoted) => mode = unquoted,
                                None => return Ok(false),
                            }
                        }
                        (_, source) => return Err(self.store_error("write", path, source)),
                    }
                }
            }
        }
    }

    /// Uploads a file. Uses the memory of a few chunks, independent of the size of the file.
    pub(crate) async fn upload(&self, from: &Path, path: &str) -> Result<(), RepositoryError> {
        let (uploader, to) = match &self.backend {
            Backend::Directory(root) => {
                let from = from.to_owned();
                let copy = move |to: &Path| directory::copy(&from, to);
                return self.on_disk("write", root.join(path), copy).await;
            }
            Backend::Bucket { uploader, prefix, .. } => (uploader, below(prefix, path)),
        };
        let io_error = |source| RepositoryError::of_file("read", from, source);
        let bytes = tokio::fs::metadata(from).await.map_err(io_error)?.len();
        if bytes <= CHUNK_BYTES as u64 {
            let content = tokio::fs::read(from).await.map_err(io_error)?;
            return self.put(path, content).await;
        }
        uploader.run(|store| self.upload_in_parts(store, from, &to, path)).await
    }

    /// Uploads a file to the object `to`, which errors call `path`.
    async fn upload_in_parts(
        &self,
        store: Arc<dyn ObjectStore>,
        from: &Path,
        to: &ObjectPath,
        path: &str,
    ) -> Result<(), RepositoryError> {
        let io_error = |source| RepositoryError::of_file("read", from, source);
        let store_error = |source| self.store_error("write", path, source);
        let mut file = tokio::fs::File::open(from).await.map_err(io_error)?;
        let upload = store.put_multipart(to).await.map_err(store_error)?;
        let mut upload = WriteMultipart::new_with_chunk_size(upload, CHUNK_BYTES);
        let sent = async {
            loop {
                let capacity = upload.wait_for_capacity(CHUNKS_UNDER_WAY_MAX).await;
                capacity.map_err(store_error)?;
                let mut chunk = Vec::with_capacity(CHUNK_BYTES);
                let mut rest = (&mut file).take(CHUNK_BYTES as u64);
                if rest.read_to_end(&mut chunk).await.map_err(io_error)? == 0 {
                    return Ok(());
                }
                upload.put(chunk.into());
            }
        };
        match sent.await {
            Ok(()) => upload.finish().await.map(drop).map_err(store_error),
            Err(error) => {
                if let Err(error) = upload.abort().await {
                    tracing::debug!(%to, %error, "cannot delete the parts of an aborted upload");
                }
                Err(error)
            }
        }
    }

    /// Copies an object within the destination. The request has no content, so it needs no checksum.
    pub(crate) async fn copy(&self, from: &str, to: &str) -> Result<(), RepositoryError> {
        match &self.backend {
            Backend::Directory(root) => self.upload(&root.join(from), to).await,
            Backend::Bucket { store, prefix, .. } => {
                let copied = store.copy(&below(prefix, from), &below(prefix, to)).await;
                copied.map_err(|source| self.store_error("copy", from, source))
            }
        }
    }

    /// Streams the content of an object.
    pub(crate) async fn content(
        &self,
        path: &str,
    ) -> Result<BoxStream<'static, Result<Bytes, RepositoryError>>, RepositoryError> {
        let here = self.clone();
        match &self.backend {
            Backend::Directory(root) => {
                let at = root.join(path);
                let opened = at.clone();
                let file = match blocking::run(move || File::open(opened)).await {
                    Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                        return Err(self.missing(path));
                    }
                    file => file.map_err(|source| RepositoryError::of_file("read", &at, source))?,
                };
                let pieces = stream::try_unfold((file, at), async |(file, at)| {
                    let read = blocking::run(move || read_piece(file)).await;
                    let (piece, file) = read.map_err(|source| RepositoryError::of_file("read", &at, source))?;
                    Ok((!piece.is_empty()).then_some((piece, (file, at))))
                });
                Ok(pieces.boxed())
            }
            Backend::Bucket { store, prefix, .. } => {
                let found = store.get(&below(prefix, path)).await;
                let found = found.map_err(|source| self.store_error("read", path, source))?;
                let path = path.to_owned();
                let pieces = found.into_stream();
                Ok(pieces.map_err(move |source| here.store_error("read", &path, source)).boxed())
            }
        }
    }

    /// Lists all objects below a path, by their paths.
    pub(crate) async fn list(&self, path: &str) -> Result<BTreeMap<String, Object>, RepositoryError> {
        match &self.backend {
            Backend::Directory(root) => {
                let base = Arc::clone(root);
                let list = move |dir: &Path| {
                    let mut found = Vec::new();
                    directory::list(dir, &mut found)?;
                    let mut objects = BTreeMap::new();
                    for (path, file) in found {
                        let path = path.strip_prefix(&base).map_err(std::io::Error::other)?;
                        let object = Object {
                            bytes: file.len(),
                            modified_at: Timestamp::from_system(file.modified()?),
                            tag: format!("{} {} {}", file.ino(), file.ctime(), file.ctime_nsec()),
                        };
                        objects.insert(path.to_string_lossy().into_owned(), object);
                    }
                    Ok(objects)
                };
                self.on_disk("list", root.join(path), list).await
            }
            Backend::Bucket { store, prefix, .. } => {
                let depth = prefix.parts().count();
                let listed = store.list(Some(&below(prefix, path)));
                let paths = listed.map_ok(|found| {
                    let parts: Vec<_> = found.location.parts().skip(depth).collect();
                    let names: Vec<&str> = parts.iter().map(AsRef::as_ref).collect();
                    let modified_at = found.last_modified.timestamp_millis();
                    let object = Object {
                        bytes: found.size,
                        modified_at: Timestamp(modified_at.try_into().unwrap_or(0)),
                        tag: found.e_tag.unwrap_or_default(),
                    };
                    (names.join("/"), object)
                });
                let paths: Result<BTreeMap<_, _>, _> = paths.try_collect().await;
                paths.map_err(|source| self.store_error("list", path, source))
            }
        }
    }

    /// Deletes objects. Missing ones are ignored.
    pub(crate) async fn delete(&self, paths: Vec<String>) -> Result<(), RepositoryError> {
        match &self.backend {
            Backend::Directory(root) => {
                for path in paths {
                    self.on_disk("delete", root.join(path), directory::remove).await?;
                }
                Ok(())
            }
            Backend::Bucket { store, prefix, .. } => {
                let paths: Vec<_> = paths.iter().map(|path| Ok(below(prefix, path))).collect();
                let mut deleted = store.delete_stream(stream::iter(paths).boxed());
                while let Some(outcome) = deleted.next().await {
                    match outcome {
                        Ok(_) | Err(StoreError::NotFound { .. }) => {}
                        Err(source) => return Err(self.store_error("delete", "objects", source)),
                    }
                }
                Ok(())
            }
        }
    }
}

async fn put_object(uploader: &Uploader, at: &ObjectPath, bytes: Bytes, mode: PutMode) -> Result<(), StoreError> {
    let put = |store: Arc<dyn ObjectStore>| {
        let payload = bytes.clone().into();
        let options = PutOptions::from(mode.clone());
        async move { store.put_opts(at, payload, options).await.map(drop) }
    };
    uploader.run(put).await
}

/// Reads up to 1 MiB, and returns the bytes and the file. The bytes are empty at the end of the file.
fn read_piece(mut file: File) -> std::io::Result<(Bytes, File)> {
    let mut piece = vec![0; 1 << 20];
    let read = file.read(&mut piece)?;
    piece.truncate(read);
    Ok((Bytes::from(piece), file))
}

fn below(prefix: &ObjectPath, path: &str) -> ObjectPath {
    path.split('/').fold(prefix.clone(), |path, part| path.join(part))
}

/// The same condition with an unquoted ETag, if a store has refused it although its ETag is still the `stored` one.
///
/// Ceph and some other stores return an ETag in quotes, but accept it in `If-Match` only without them.
fn without_quotes(refused: &PutMode, stored: &Version) -> Option<PutMode> {
    let (PutMode::Update(expected), Version::Tag(stored)) = (refused, stored) else {
        return None;
    };
    let quoted = expected.e_tag.as_ref().filter(|_| expected.e_tag == stored.e_tag)?;
    let e_tag = Some(quoted.strip_prefix('"')?.strip_suffix('"')?.to_owned());
    Some(PutMode::Update(UpdateVersion { e_tag, version: expected.version.clone() }))
}

/// Names the variables of the library, which differ from those of Azure's command line.
fn azure_from_environment() -> Result<MicrosoftAzureBuilder, StoreError> {
    let builder = MicrosoftAzureBuilder::from_env();
    let is_emulated = builder.get_config_value(&AzureConfigKey::UseEmulator).is_some_and(|value| value != "false");
    if builder.get_config_value(&AzureConfigKey::AccountName).is_none() && !is_emulated {
        let advice = "set AZURE_STORAGE_ACCOUNT_NAME, and for a key AZURE_STORAGE_ACCOUNT_KEY, and restart the node";
        return Err(StoreError::Generic { store: "MicrosoftAzure", source: advice.into() });
    }
    Ok(builder)
}

fn bucket_of(scheme: &str, bucket: &str, prefix: ObjectPath, settings: &StoreSettings) -> Result<Backend, StoreError> {
    // Keep the provider if the process has already installed one.
    #[allow(deprecated, reason = "the post-quantum provider needs another C library")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let first_pause =
        settings.retry.initial_interval.min(settings.retry.max_interval).max(std::time::Duration::from_millis(1));
    let retry = RetryConfig {
        // The library draws each pause from `init_backoff..last pause * base`, and panics if that range is empty.
        backoff: BackoffConfig {
            init_backoff: first_pause,
            max_backoff: settings.retry.max_interval.max(first_pause),
            base: settings.retry.factor.clamp(1.000_001, 1e6),
        },
        max_retries: settings.retry.max_attempts,
        ..RetryConfig::default()
    };
    // Pass the timeout as a single option of the store. Options from the environment, such as whether TLS is required,
    // then still apply.
    let key = ClientConfigKey::Timeout;
    let within = format!("{}s", REQUEST_WITHIN.as_secs());
    let mut s3 = None;
    let store: Arc<dyn ObjectStore> = match scheme {
        "gs" => Arc::new(
            GoogleCloudStorageBuilder::from_env()
                .with_bucket_name(bucket)
                .with_retry(retry)
                .with_config(GoogleConfigKey::Client(key), within)
                .build()?,
        ),
        "az" => Arc::new(
            azure_from_environment()?
                .with_container_name(bucket)
                .with_retry(retry)
                .with_config(AzureConfigKey::Client(key), within)
                .build()?,
        ),
        _ => {
            let builder = s3::builder(settings, std::env::vars_os())
                .with_bucket_name(bucket)
                .with_retry(retry)
                .with_config(AmazonS3ConfigKey::Client(key), within);
            s3 = Some(builder.clone());
            Arc::new(builder.build()?)
        }
    };
    let uploader = Arc::new(Uploader::new(Arc::clone(&store), s3));
    Ok(Backend::Bucket { store, uploader, prefix })
}

impl std::fmt::Debug for Destination {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Destination").field(&self.url).finish()
    }
}
