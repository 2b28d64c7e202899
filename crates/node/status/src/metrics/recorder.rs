//! The recorder that collects the metrics of this process.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use abide_admin_ports::MetricsText;
use abide_config::Config;
use metrics::gauge;
use metrics_exporter_prometheus::formatting::sanitize_label_value;
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};
use tokio_util::sync::CancellationToken;

use super::gauges::Gauges;
use super::{backlogs, catalogue, open_failures};
use crate::problems::report::Severity;
use crate::state::NodeState;

/// The quantiles of summaries.
const QUANTILES: [f64; 4] = [0.5, 0.9, 0.99, 1.0];
/// How often samples are condensed.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

static RECORDER: OnceLock<PrometheusHandle> = OnceLock::new();

/// Starts to collect metrics. Nodes in the same process share the recorder of the first one.
pub fn install(config: &Config) -> Result<PrometheusHandle, BuildError> {
    if let Some(handle) = RECORDER.get() {
        return Ok(handle.clone());
    }
    let handle = PrometheusBuilder::new()
        .add_global_label("cluster_name", &config.cluster_name)
        .add_global_label("node_name", &config.node_name)
        .set_quantiles(&QUANTILES)?
        .install_recorder()?;
    catalogue::describe();
    gauge!("abide_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
    for severity in Severity::ALL {
        gauge!("abide_cluster_problems", "severity" => severity.name()).set(0.0);
    }
    Ok(RECORDER.get_or_init(|| handle).clone())
}

/// Returns a function that updates the gauges and writes all metrics as text.
pub fn text(state: &Arc<NodeState>, prometheus: &PrometheusHandle) -> MetricsText {
    let state = Arc::downgrade(state);
    let prometheus = prometheus.clone();
    let gauges = Gauges::default();
    Arc::new(move || {
        let Some(state) = state.upgrade() else {
            return prometheus.render();
        };
        gauges.update(&state);
        without_unknown_lags(prometheus.render()) + &of_services(&state).unwrap_or_default()
    })
}

/// The recorder cannot remove a series, so a lag that is unknown is NaN there. That would spoil each sum.
fn without_unknown_lags(text: String) -> String {
    if !text.contains(" NaN\n") {
        return text;
    }
    let is_unknown = |line: &str| line.starts_with(abide_ingress_kafka::LAG) && line.ends_with(" NaN\n");
    text.split_inclusive('\n').filter(|line| !is_unknown(line)).collect()
}

fn of_services(state: &NodeState) -> Option<String> {
    let processors = state.member.get()?.processors.get()?;
    let [cluster, node] = [&state.config.cluster_name, &state.config.node_name].map(|name| sanitize_label_value(name));
    let labels = format!("cluster_name=\"{cluster}\",node_name=\"{node}\"");
    let statuses = processors.statuses();
    let backlogs = backlogs::write(statuses.values(), &labels);
    let open_failures = open_failures::write(statuses.values(), &labels);
    Some(processors.figures().to_prometheus(&processors.schema(), &labels) + &backlogs + &open_failures)
}

/// Condenses samples at regular intervals. Without it they would pile up while no client reads the metrics.
pub async fn run_upkeep(prometheus: PrometheusHandle, stop: CancellationToken) {
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            () = tokio::time::sleep(UPKEEP_INTERVAL) => prometheus.run_upkeep(),
        }
    }
}
