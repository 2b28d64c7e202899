//! A node reads its configuration again on SIGHUP.

use std::fs;
use std::process::Command;

use abide_test_cluster::observe::{logged, responds};
use abide_test_cluster::{Cluster, Options};

#[tokio::test(flavor = "multi_thread")]
async fn the_log_filter_and_the_rate_limits_change_and_an_invalid_file_changes_nothing() {
    let mut cluster = Cluster::start(1, Options::small()).await;
    let file = cluster.folder().join(format!("{}.toml", cluster.name(0)));
    let original = fs::read_to_string(&file).unwrap();
    let reload = |top: &str, end: &str| {
        fs::write(&file, format!("{top}\n{original}\n{end}")).unwrap();
        let node = cluster.id(0).unwrap().to_string();
        assert!(Command::new("kill").args(["-HUP", &node]).status().unwrap().success());
    };
    let url = format!("{}/No/handler", cluster.ingress(0));
    let filter = async || {
        cluster.api().get(&format!("{}/api/v1/log-filter", cluster.admin(0))).await.expect_success()["filter"].clone()
    };

    reload("log-filter = 'abide_rpc=info'\nshutdown-timeout = '7s'", "[ingress.rate-limit]\nrequests-per-second = 1");
    logged(&cluster, 0, "need a restart of the node: shutdown-timeout").await;
    assert_eq!(filter().await, "abide_rpc=info");
    responds(&url, 429).await;

    for (lines, error) in
        [("log-filter = 'debig'", "unknown level"), ("log-filter = 'debug'\nbind-prot = 1", "bind-prot")]
    {
        reload(lines, "");
        logged(&cluster, 0, error).await;
        assert_eq!(filter().await, "abide_rpc=info");
        responds(&url, 429).await;
    }

    reload("log-filter = 'warn,abide=info,reloaded=info'", "");
    logged(&cluster, 0, "reloaded=info").await;
    responds(&url, 404).await;
    for _ in 0..20 {
        cluster.api().get(&url).await.expect_status(404);
    }
    cluster.assert_running();
}
