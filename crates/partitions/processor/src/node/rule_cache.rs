//! Decodes the rules once for all leaders of a node. Start at [`RuleCache::decode`].
//!
//! A cluster can have a rule for each of 20,000 tenants. Without the cache, each of 24 leaders would keep its own copy
//! of them, and decode it again after each change.

use std::sync::Arc;

use abide_metadata::Versioned;
use abide_schema::{RuleBook, RuleBookError};
use parking_lot::Mutex;

/// The rule book that was decoded last, with the version of its document.
#[derive(Default)]
pub(crate) struct RuleCache(Mutex<Option<(u64, Arc<RuleBook>)>>);

impl RuleCache {
    /// Returns the rules in `stored`. Waits while another leader decodes them.
    pub(crate) fn decode(&self, stored: &Versioned) -> Result<Arc<RuleBook>, RuleBookError> {
        let mut cached = self.0.lock();
        if let Some((version, book)) = &*cached
            && *version == stored.version
        {
            return Ok(Arc::clone(book));
        }
        let book = Arc::new(RuleBook::from_json(&stored.value)?);
        *cached = Some((stored.version, Arc::clone(&book)));
        Ok(book)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    fn stored(version: u64) -> Versioned {
        Versioned { version, value: format!(r#"{{"version":{version},"rules":{{}}}}"#).into() }
    }

    #[test]
    fn leaders_share_the_rules_of_one_version() {
        let cache = RuleCache::default();
        let first = cache.decode(&stored(1)).unwrap();
        assert!(Arc::ptr_eq(&first, &cache.decode(&stored(1)).unwrap()));
        assert_eq!(cache.decode(&stored(2)).unwrap().version(), 2);
    }
}
