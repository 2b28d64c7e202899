//! Reads the configuration again when the node receives SIGHUP. Start at [`Reloader::reload`].
//!
//! A running node can change only its log filter, the rate limits of its ingress, and the peers that it trusts. Other
//! parts have copied their options at the start, so the node only names those that have changed.

use abide_config::Config;
use abide_node_status::state::NodeState;
use abide_supervisor::output::Stream;
use tracing::Level;

use crate::listen::trust;
use crate::options;
use crate::start::running::Running;

/// Loads the configuration from all its sources, or says why it is invalid.
pub type LoadConfig = Box<dyn Fn() -> Result<Config, String> + Send + Sync>;

/// The configuration that is in effect, and its source.
pub(crate) struct Reloader {
    current: Config,
    load: LoadConfig,
}

impl Reloader {
    /// `current` is what `load` returned when the node started.
    pub(crate) fn new(current: Config, load: LoadConfig) -> Self {
        Self { current, load }
    }

    pub(crate) fn current(&self) -> &Config {
        &self.current
    }

    /// Applies the trusted peers to a node that has not joined yet, because its start may wait for one of them.
    pub(crate) fn reload_peers(&self, state: &NodeState) {
        match (self.load)() {
            Ok(loaded) => {
                trust::configure(state, &loaded);
                tracing::info!("trusted peers reloaded; other options follow when the node has started");
            }
            Err(error) => tracing::error!("cannot reload the configuration, so nothing has changed: {error}"),
        }
    }

    /// Applies what can change, and logs the result. An invalid configuration changes nothing.
    ///
    /// The operator has asked for the reload, so its problems go to stderr even if the log filter hides them.
    pub(crate) fn reload(&mut self, running: &Running) {
        // The filter is the only option that can still be rejected, so it comes first.
        let loaded = (self.load)().and_then(|loaded| {
            running.state.log_filter.configure(&loaded.log_filter)?;
            Ok(loaded)
        });
        let loaded = match loaded {
            Ok(loaded) => loaded,
            Err(error) => {
                let text = format!("cannot reload the configuration, so nothing has changed: {error}");
                return if tracing::enabled!(Level::ERROR) {
                    tracing::error!("{text}")
                } else {
                    Stream::Stderr.print(format!("error: {text}\n"))
                };
            }
        };
        let before = self.current.clone();
        self.current.log_filter.clone_from(&loaded.log_filter);
        if self.current.ingress.rate_limit != loaded.ingress.rate_limit {
            self.current.ingress.rate_limit = loaded.ingress.rate_limit.clone();
            running.rate.set(options::rate(&loaded));
        }
        self.current.trusted_networks.clone_from(&loaded.trusted_networks);
        // A node on loopback has to bind its ports again before it can admit another machine.
        if self.current.default_bind_ip() == loaded.default_bind_ip() {
            self.current.metadata_client.addresses.clone_from(&loaded.metadata_client.addresses);
        }
        trust::configure(&running.state, &loaded);
        let changed = before.differences(&self.current).join(", ");
        tracing::info!(changed, "configuration reloaded");
        let options = self.current.differences(&loaded).join(", ");
        if !options.is_empty() {
            let text = format!("changed options need a restart of the node: {options}");
            if tracing::enabled!(Level::WARN) {
                tracing::warn!("{text}")
            } else {
                Stream::Stderr.print(format!("warning: {text}\n"))
            }
        }
    }
}
