//! Chooses the base directory in a container, so that the data is on the user's volume. Start at [`base_dir`].

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The volume that the image declares.
const OWN: &str = "abide-data";
/// Where Compose files for Restate mount their volume.
const OF_RESTATE: &str = "restate-data";

/// A node would start empty, although the image's own volume has data.
#[derive(Debug, thiserror::Error)]
#[error(
    "cannot store data in {}: this node's data is in {}; move it, or pass `--base-dir {}` to continue with it there",
    wanted.display(), own.display(), own.display()
)]
pub(crate) struct DataElsewhere {
    wanted: PathBuf,
    own: PathBuf,
}

/// The base directory below the container's `root`: the `configured` one, or else the volume that is mounted.
pub(crate) fn base_dir(root: &Path, configured: Option<PathBuf>) -> Result<PathBuf, DataElsewhere> {
    let own = root.join(OWN);
    let mounted = Some(root.join(OF_RESTATE)).filter(|folder| is_mounted(root, folder));
    let Some(wanted) = configured.or(mounted) else {
        return Ok(own);
    };
    let has_data = |folder| !abide_node::stored_names(folder).is_empty();
    if has_data(&own) && !has_data(&wanted) { Err(DataElsewhere { wanted, own }) } else { Ok(wanted) }
}

fn is_mounted(root: &Path, folder: &Path) -> bool {
    let device = |path| fs::metadata(path).map(|metadata| metadata.dev()).ok();
    device(folder).is_some_and(|of_folder| Some(of_folder) != device(root))
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn data_goes_to_the_mounted_volume_unless_that_would_leave_earlier_data_behind() {
        let root = tempfile::tempdir().unwrap();
        let [own, of_restate, other] = [OWN, OF_RESTATE, "other"].map(|name| root.path().join(name));
        let chosen = |configured: Option<&PathBuf>| base_dir(root.path(), configured.cloned()).ok();
        let add_node = |base_dir: &Path| {
            fs::create_dir_all(base_dir.join("node1")).unwrap();
            fs::write(base_dir.join("node1/node.json"), "{}").unwrap();
        };
        fs::create_dir(&of_restate).unwrap();
        assert_eq!(chosen(None), Some(own.clone()));
        // Another file system stands for a volume.
        fs::remove_dir(&of_restate).unwrap();
        symlink("/dev", &of_restate).unwrap();
        assert_eq!(chosen(None), Some(of_restate));
        assert_eq!(chosen(Some(&other)), Some(other.clone()));

        add_node(&own);
        assert_eq!((chosen(None), chosen(Some(&other))), (None, None));
        assert_eq!(chosen(Some(&own)), Some(own));
        add_node(&other);
        assert_eq!(chosen(Some(&other)), Some(other));
    }
}
