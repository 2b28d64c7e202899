//! Reads the key for the secrets in backups.

use abide_config::Config;
use abide_encryption::BackupKey;
use abide_node_status::state::NodeState;
use abide_renewal::Renewable;

/// Follows `worker.snapshots.backup-key-file`, if that is set.
pub fn follow_key(config: &Config) -> Result<Option<Renewable<String>>, String> {
    let Some(path) = &config.worker.snapshots.backup_key_file else {
        return Ok(None);
    };
    let parse = |contents: &[Vec<u8>]| {
        let text = abide_input::text::decode(&contents[0]).map_err(|error| error.to_string())?;
        let text = text.trim();
        let hint = "it is too short; create one with `openssl rand -hex 32`";
        BackupKey::new(text).map(|_| text.to_owned()).ok_or_else(|| hint.to_owned())
    };
    let name = format!("`worker.snapshots.backup-key-file` {}", path.display());
    let key = Renewable::load(&name, vec![path.clone()], parse);
    Ok(Some(key.map_err(|reason| format!("cannot use {name}: {reason}"))?.followed()))
}

/// The key for a backup or a restore. An operator may have put it in place a moment ago.
pub(crate) fn current_key(state: &NodeState) -> Option<BackupKey> {
    let key = state.backup_key.get()?;
    key.renew();
    BackupKey::new(&key.get().expect("the file was usable"))
}
