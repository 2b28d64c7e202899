//! Finds the region and the zone of this pod, for a node whose `location` is not set. Start at [`of_this_pod`].
//!
//! Kubernetes 1.35 copies the topology labels of a machine to its pods, and the StatefulSet passes them on as
//! variables. With an earlier Kubernetes, the pod reads the labels of its machine from the API server, if it has the
//! permission.
//!
//! The variables are not options with the prefix `ABIDE_`. They can be empty, and must not override a configured location.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use serde::Deserialize;

use super::api::{self, ApiError};

const REGION_LABEL: &str = "topology.kubernetes.io/region";
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";
/// A location needs a region, but a private cluster often labels only its zones.
const DEFAULT_REGION: &str = "default";
/// The file in the data directory with the location of the last start.
const LAST_LOCATION: &str = "location";

/// The location as `region` or `region.zone`. Empty if it is unknown.
pub async fn of_this_pod(node_dir: &Path) -> String {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let of_pod = join(&variable("POD_TOPOLOGY_REGION"), &variable("POD_TOPOLOGY_ZONE"));
    let machine = variable("POD_TOPOLOGY_MACHINE");
    if !of_pod.is_empty() || machine.is_empty() {
        return of_pod;
    }
    remember(of_machine(&machine).await, &node_dir.join(LAST_LOCATION))
}

async fn of_machine(name: &str) -> Result<String, ApiError> {
    #[derive(Deserialize)]
    struct Machine {
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    struct Metadata {
        #[serde(default)]
        labels: BTreeMap<String, String>,
    }
    let machine = api::get::<Machine>(&format!("api/v1/nodes/{name}")).await?;
    let labels = machine.map(|machine| machine.metadata.labels).unwrap_or_default();
    let label = |name| labels.get(name).map_or("", String::as_str);
    Ok(join(label(REGION_LABEL), label(ZONE_LABEL)))
}

/// Stores the answer of the API server in `file`, and uses it while the API server is unavailable. Otherwise a pod that
/// restarts during such an outage would lose its zone.
fn remember(answer: Result<String, ApiError>, file: &Path) -> String {
    match answer {
        Ok(location) => {
            if let Err(error) = fs::write(file, &location) {
                tracing::warn!(%error, file = %file.display(), "cannot store the location of this pod");
            }
            location
        }
        Err(ApiError::Denied(reason)) => {
            tracing::info!(
                reason,
                "this pod has no topology labels, and cannot read those of its machine; \
                 see \"Zones\" in docs/operate/kubernetes.md"
            );
            String::new()
        }
        Err(ApiError::Unavailable(reason)) => {
            let location = fs::read_to_string(file).unwrap_or_default();
            tracing::warn!(
                reason,
                location,
                "cannot read the zone of this pod's machine; using the location of the last start"
            );
            location
        }
    }
}

/// Forms a location from the values of the labels. They may contain dots, which separate the parts of a location.
fn join(region: &str, zone: &str) -> String {
    let [region, zone] = [region, zone].map(|label| label.replace('.', "-"));
    match (region.as_str(), zone.as_str()) {
        (_, "") => region,
        ("", _) => format!("{DEFAULT_REGION}.{zone}"),
        _ => format!("{region}.{zone}"),
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "tests")]
mod tests {
    use super::*;

    #[test]
    fn any_labels_form_a_valid_location() {
        for (region, zone, location) in [
            ("eu-west-1", "eu-west-1a", "eu-west-1.eu-west-1a"),
            ("eu-west-1", "", "eu-west-1"),
            ("", "rack-2", "default.rack-2"),
            ("dc.fra", "hall.1", "dc-fra.hall-1"),
            ("", "", ""),
        ] {
            assert_eq!(join(region, zone), location);
        }
    }

    #[test]
    fn a_pod_keeps_its_zone_while_the_api_server_is_unavailable() {
        let file = std::env::temp_dir().join(format!("abide-{}", abide_clock::random::bits()));
        let outage = || Err(ApiError::Unavailable("timed out".to_owned()));
        assert_eq!(remember(outage(), &file), "");
        assert_eq!(remember(Ok("eu.a".to_owned()), &file), "eu.a");
        assert_eq!(remember(outage(), &file), "eu.a");
        fs::remove_file(file).unwrap();
    }
}
