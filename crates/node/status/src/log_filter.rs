//! The log filter of this process, which operators can change at runtime.

use std::sync::{Mutex, PoisonError};

use abide_rpc::proto::cluster::{LogFilterChange, LogFilterState};

/// Applies a filter to the process, or returns why the filter is invalid.
pub type ApplyFilter = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// The current filter and the function that replaces it.
pub struct LogFilter {
    configured: String,
    current: Mutex<String>,
    apply: ApplyFilter,
}

impl LogFilter {
    /// `configured` must be the filter that the process already uses.
    pub fn new(configured: String, apply: ApplyFilter) -> Self {
        Self {
            current: Mutex::new(configured.clone()),
            configured,
            apply,
        }
    }

    /// Sets or resets the filter and returns the current state. An invalid filter changes nothing.
    pub fn change(&self, change: &LogFilterChange) -> LogFilterState {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        let requested = match change {
            LogFilterChange { reset: true, .. } => Some(&self.configured),
            LogFilterChange { filter, .. } => filter.as_ref(),
        };
        let mut refused = String::new();
        if let Some(requested) = requested {
            match (self.apply)(requested) {
                Ok(()) => {
                    tracing::info!(before = *current, now = requested, "log filter changed");
                    current.clone_from(requested);
                }
                Err(reason) => refused = reason,
            }
        }
        LogFilterState {
            filter: current.clone(),
            configured: self.configured.clone(),
            refused,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter() -> LogFilter {
        let apply = |text: &str| match text {
            "bad" => Err("no".to_owned()),
            _ => Ok(()),
        };
        LogFilter::new("info".to_owned(), Box::new(apply))
    }

    fn set(filter: &str) -> LogFilterChange {
        LogFilterChange {
            filter: Some(filter.to_owned()),
            reset: false,
        }
    }

    #[test]
    fn a_filter_stays_until_it_is_reset() {
        let filter = filter();
        assert_eq!(filter.change(&set("debug")).filter, "debug");
        assert_eq!(filter.change(&LogFilterChange::default()).filter, "debug");
        let reset = LogFilterChange {
            reset: true,
            filter: None,
        };
        assert_eq!(filter.change(&reset).filter, "info");
    }

    #[test]
    fn an_invalid_filter_changes_nothing_and_is_explained() {
        let state = filter().change(&set("bad"));
        assert_eq!(
            (state.filter.as_str(), state.refused.as_str()),
            ("info", "no")
        );
    }
}
