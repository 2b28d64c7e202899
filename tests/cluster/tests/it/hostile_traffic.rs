//! A short run of hostile traffic. `scripts/hostile-traffic` runs longer ones.

use std::time::Duration;

use abide_test_cluster::hostile::{Attack, Settings, Trial};

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_serves_its_clients_during_attacks() {
    let settings = Settings {
        length: Duration::from_secs(15),
        seed: 1,
        cores: 1.0,
        memory_mib: 700,
        patience: Duration::from_secs(5),
        attacks: Attack::ALL.to_vec(),
    };
    Trial::start().await.attack(&settings).await.unwrap();
}
