//! Limits the destinations that operators may name to `worker.snapshots.backup-destinations`.

use abide_config::Config;

/// Checks a destination that an operator has named.
pub(crate) fn check_destination(config: &Config, url: &str) -> Result<(), String> {
    if is_allowed(url, &config.worker.snapshots.backup_destinations) {
        Ok(())
    } else {
        Err(format!("backups at '{url}' are not allowed; see `worker.snapshots.backup-destinations`"))
    }
}

/// Whether `url` is one of the `allowed` ones or below it. An empty list allows all.
fn is_allowed(url: &str, allowed: &[String]) -> bool {
    let is_below = |allowed: &String| {
        let allowed = allowed.trim_end_matches('/');
        let rest = url.strip_prefix(allowed);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    // Some stores resolve `..`.
    let leaves = url.split('/').any(|part| part == "..");
    allowed.is_empty() || (!leaves && allowed.iter().any(is_below))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_stay_at_the_allowed_destinations() {
        let allowed = ["s3://backups/prod/".to_owned()];
        for (url, expected) in [
            ("s3://backups/prod", true),
            ("s3://backups/prod/daily", true),
            ("s3://backups/production", false),
            ("s3://backups/prod/../other", false),
            ("file:///etc", false),
        ] {
            assert_eq!(is_allowed(url, &allowed), expected, "{url}");
            assert!(is_allowed(url, &[]));
        }
    }
}
