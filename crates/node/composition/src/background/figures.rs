//! Keeps the figures of handlers in a file, so that their charts survive a restart. A crash loses up to a minute of
//! them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use abide_figures::Figures;
use abide_types::Timestamp;
use tokio::fs;
use tokio_util::sync::CancellationToken;

const FILE: &str = "figures";
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Reads the file in the node's directory, and then writes it whenever the figures have changed, and at `stop`.
pub(crate) async fn keep(figures: Arc<Figures>, directory: PathBuf, stop: CancellationToken) {
    let path = directory.join(FILE);
    let mut saved = fs::read(&path).await.unwrap_or_default();
    if !figures.restore(&saved, Timestamp::from_system(abide_clock::time_of_day())) {
        tracing::warn!(path = %path.display(), "ignoring damaged figures");
    }
    while !stop.is_cancelled() {
        stop.run_until_cancelled(tokio::time::sleep(SAVE_INTERVAL)).await;
        let current = figures.save();
        if current != saved {
            match replace(&path, &current).await {
                Ok(()) => saved = current,
                Err(error) => {
                    tracing::warn!(path = %path.display(), %error, "cannot save the figures")
                }
            }
        }
    }
}

async fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_extension("tmp");
    fs::write(&temporary, content).await?;
    fs::rename(&temporary, path).await
}
