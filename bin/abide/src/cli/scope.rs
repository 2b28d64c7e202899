//! The option `--scope`, which several commands share.

use abide_service_protocol::{ScopeError, scope};
use clap::Args;

#[derive(Debug, Args)]
pub(crate) struct Scope {
    /// Look up the key in this scope
    #[arg(long, value_parser = parse)]
    scope: Option<String>,
}

impl Scope {
    pub(crate) fn name(&self) -> Option<&str> {
        self.scope.as_deref()
    }
}

pub(super) fn parse(text: &str) -> Result<String, ScopeError> {
    scope::check(Some(text), None).map(|()| text.to_owned())
}
