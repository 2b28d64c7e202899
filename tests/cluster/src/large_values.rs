//! Fills a cluster with 24 MiB of values that cannot be compressed, so that copying its partitions takes time.

use http::Method;
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};

use crate::cluster::Cluster;
use crate::observe::{eventually, require};

const VALUES: u64 = 96;
const VALUE_BYTES: usize = 256 << 10;

/// Stores the values as states of the service that [`crate::drill::register`] has registered.
pub async fn write(cluster: &Cluster) {
    for key in 0..VALUES {
        let url = value_url(cluster, key);
        // The version of the state machine is raised shortly after the start.
        eventually(&url, async || {
            let set = cluster.api().request(Method::PUT, &url, &[], value(key));
            let set = set.await.map_err(|error| error.to_string())?;
            require(set.status == 200, set.text())
        })
        .await;
    }
}

/// Panics unless the first node returns each value unchanged.
pub async fn check(cluster: &Cluster) {
    for key in 0..VALUES {
        let found = cluster.api().get(&value_url(cluster, key)).await;
        assert!(found.expect_status(200).body == value(key), "value {key}");
    }
}

fn value(key: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    StdRng::seed_from_u64(key).fill_bytes(&mut value);
    value
}

fn value_url(cluster: &Cluster, key: u64) -> String {
    let admin = cluster.admin(0);
    format!("{admin}/api/v1/state/DrillCounter/large-{key}/value")
}
