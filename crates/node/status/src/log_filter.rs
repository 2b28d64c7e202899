//! The log filter of this process, which operators can change at runtime.

use std::sync::{Mutex, PoisonError};

use abide_rpc::proto::cluster::{LogFilterChange, LogFilterState};

/// Applies a filter to the process, or returns why the filter is invalid.
pub type ApplyFilter = Box<dyn Fn(&str) -> Result<(), String> + Send + Sync>;

/// The current filter and the function that replaces it.
pub struct LogFilter {
    texts: Mutex<Texts>,
    apply: ApplyFilter,
}

struct Texts {
    configured: String,
    current: String,
}

impl LogFilter {
    /// `configured` must be the filter that the process already uses.
    pub fn new(configured: String, apply: ApplyFilter) -> Self {
        let current = configured.clone();
        Self { texts: Mutex::new(Texts { configured, current }), apply }
    }

    /// Sets or resets the filter and returns the current state. An invalid filter changes nothing.
    pub fn change(&self, change: &LogFilterChange) -> LogFilterState {
        let mut texts = self.texts.lock().unwrap_or_else(PoisonError::into_inner);
        let requested = if change.reset { Some(texts.configured.clone()) } else { change.filter.clone() };
        let result = requested.map_or(Ok(()), |filter| self.replace(&mut texts, filter));
        LogFilterState {
            filter: texts.current.clone(),
            configured: texts.configured.clone(),
            refused: result.err().unwrap_or_default(),
        }
    }

    /// Uses the filter of a reloaded configuration. If that has not changed, a filter that an operator has set stays.
    ///
    /// # Errors
    /// The filter is invalid.
    pub fn configure(&self, filter: &str) -> Result<(), String> {
        let mut texts = self.texts.lock().unwrap_or_else(PoisonError::into_inner);
        if texts.configured != filter {
            self.replace(&mut texts, filter.to_owned())?;
            filter.clone_into(&mut texts.configured);
        }
        Ok(())
    }

    fn replace(&self, texts: &mut Texts, filter: String) -> Result<(), String> {
        (self.apply)(&filter)?;
        tracing::info!(before = texts.current, now = filter, "log filter changed");
        texts.current = filter;
        Ok(())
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
        LogFilterChange { filter: Some(filter.to_owned()), reset: false }
    }

    #[test]
    fn a_filter_stays_until_it_is_reset() {
        let filter = filter();
        assert_eq!(filter.change(&set("debug")).filter, "debug");
        assert_eq!(filter.change(&LogFilterChange::default()).filter, "debug");
        let reset = LogFilterChange { reset: true, filter: None };
        assert_eq!(filter.change(&reset).filter, "info");
    }

    #[test]
    fn an_invalid_filter_changes_nothing_and_is_explained() {
        let state = filter().change(&set("bad"));
        assert_eq!((state.filter.as_str(), state.refused.as_str()), ("info", "no"));
    }
}
