//! Reads the key for the secrets in backups.

use abide_config::Config;
use abide_encryption::BackupKey;
use abide_input::text;

/// The key in `worker.snapshots.backup-key-file`, if that is set. Each backup reads it again, so that it can be
/// replaced.
pub fn read_key(config: &Config) -> Result<Option<BackupKey>, String> {
    let Some(path) = &config.worker.snapshots.backup_key_file else {
        return Ok(None);
    };
    let invalid = |reason: &dyn std::fmt::Display| {
        format!("cannot use `worker.snapshots.backup-key-file` {}: {reason}", path.display())
    };
    let content = std::fs::read(path).and_then(|bytes| text::decode(&bytes));
    let key = BackupKey::new(content.map_err(|error| invalid(&error))?.trim());
    let hint = "it is too short; create one with `openssl rand -hex 32`";
    key.map(Some).ok_or_else(|| invalid(&hint))
}
