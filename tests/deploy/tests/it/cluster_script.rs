//! `cluster.sh` does not start a cluster that lacks data, or a second one, and keeps its ports. The tools find its
//! cluster.

use abide_test_deploy::Session;

use crate::repository::root;

/// `abide` without the addresses that the session sets.
const TOOL: &str = "env -u ABIDE_ADMIN_URL -u ABIDE_INGRESS_URL abide";

async fn run(steps: &[(&str, i32, &str)]) {
    Session::new(&root()).unwrap().check(steps).await;
}

#[tokio::test]
async fn a_cluster_shrinks_only_after_a_drain() {
    let hint = "... nodes drain node4 node5 --wait";
    run(&[
        ("./cluster.sh start 5", 0, ""),
        ("abidectl status", 0, "5 of 5 nodes alive, 24 of 24 ..."),
        ("./cluster.sh start 3", 1, hint),
        ("./cluster.sh stop", 0, ""),
        ("./cluster.sh start 3", 1, hint),
        ("./cluster.sh start", 0, "node5 ... serving ..."),
        ("abidectl nodes drain node4 node5 --wait --yes", 0, ""),
        ("abidectl nodes remove node5 --yes", 0, ""),
        ("./cluster.sh stop", 0, ""),
        ("./cluster.sh start 3", 0, ""),
        ("abidectl nodes remove node4 --yes", 0, ""),
        ("abidectl status", 0, "3 of 3 nodes alive, 24 of 24 ..."),
    ])
    .await;
}

#[tokio::test]
async fn a_running_cluster_grows_and_shrinks_and_removed_nodes_join_again() {
    run(&[
        ("./cluster.sh start 10", 0, "node10 ... serving ..."),
        ("abidectl status", 0, "10 of 10 nodes alive, 24 of 24 ..."),
        ("abidectl nodes drain node{4..10} --wait --yes", 0, ""),
        ("abidectl nodes remove node{4..10} --yes", 0, ""),
        ("./cluster.sh start 3", 0, ""),
        ("./cluster.sh start 5", 0, "node5 was removed from the cluster, so it joins as a new node; ..."),
        ("abidectl status", 0, "5 of 5 nodes alive, 24 of 24 ..."),
    ])
    .await;
}

#[tokio::test]
async fn a_cluster_that_began_with_one_node_survives_the_loss_of_its_disk() {
    let on_three_nodes = r#"grep -cE '"replicas":\["N[0-9]+","N[0-9]+","N[0-9]+"\]'"#;
    let until_copied = format!(
        "until [[ $(abidectl partitions placement show --json | {on_three_nodes}) == 24 ]] && \
         abidectl config set --replication 0 --wait; do sleep 0.5; done"
    );
    run(&[
        ("./cluster.sh start 1 && ./cluster.sh services", 0, ""),
        ("abide services register http://127.0.0.1:9080", 0, ""),
        ("abide call Counter/a/add 2", 0, "2"),
        ("./cluster.sh start 3", 0, ""),
        (&until_copied, 0, ""),
        ("./cluster.sh wipe node1 --yes", 0, ""),
        (&format!("{TOOL} --admin localhost:9071 call Counter/a/add 1"), 0, "3"),
    ])
    .await;
}

#[tokio::test]
async fn options_have_any_order_and_a_pid_file_has_only_the_pid() {
    run(&[
        ("./cluster.sh start 1 --secure", 0, "node1 ... serving https:..."),
        ("abide --admin https://127.0.0.1:9070 services", 1, "hint: set `--cacert` ..."),
        (
            "abide --admin https://127.0.0.1:9070 --cacert .cluster/certificates/ca.pem --token \"Bearer $(cat .cluster/admin-token)\" services",
            0,
            "there are no services yet; ...",
        ),
        (&format!("{TOOL} services"), 0, "there are no services yet; ..."),
        (&format!("{TOOL} --admin https://127.0.0.1:9070 services"), 0, "there are no services yet; ..."),
        ("abidectl --address localhost:9090 health", 0, ""),
        ("abidectl status", 0, "1 of 1 nodes alive, ..."),
        ("wc -w <.cluster/pids/node1.pid", 0, "1"),
    ])
    .await;
}

#[tokio::test]
async fn other_users_cannot_read_the_files_of_a_cluster() {
    run(&[
        ("(umask 000 && ./cluster.sh start 1 --secure && ./cluster.sh services)", 0, "node1 ... serving ..."),
        ("./cluster.sh stop", 0, ""),
        ("! find .cluster -perm -o=r | grep .", 0, ""),
        ("chmod o+rx .cluster && ./cluster.sh start", 0, ""),
        ("! find .cluster -prune -perm -o=x | grep .", 0, ""),
    ])
    .await;
}

#[tokio::test]
async fn all_ports_are_remembered() {
    let forgetful = "env -u ABIDE_INGRESS_BASE_PORT -u ABIDE_ADMIN_BASE_PORT -u ABIDE_NODE_BASE_PORT \
        -u ABIDE_SERVICES_PORT ./cluster.sh";
    let node = "node1 ... serving http://127.0.0.1:8080 http://127.0.0.1:9070 127.0.0.1:9090";
    let services = "the sample services listen at http://127.0.0.1:9080";
    run(&[
        ("./cluster.sh start 1", 0, node),
        ("./cluster.sh services", 0, services),
        (
            "ABIDE_ADMIN_BASE_PORT=$((ABIDE_ADMIN_BASE_PORT + 1)) ./cluster.sh start",
            1,
            "... is running; stop it first, or use restart",
        ),
        ("ABIDE_ADMIN_BASE_PORT=http ./cluster.sh start", 2, "error: invalid ABIDE_ADMIN_BASE_PORT 'http': ..."),
        (
            "ABIDE_NODE_BASE_PORT=$((ABIDE_NODE_BASE_PORT + 1)) ./cluster.sh start",
            0,
            "warning: this cluster keeps port ...",
        ),
        ("./cluster.sh kill node1", 0, ""),
        // Fails before a node with a wrong port starts.
        (&format!("{forgetful} status"), 1, &node.replace("serving", "stopped")),
        (&format!("{forgetful} start"), 0, node),
        (&format!("{forgetful} services"), 0, services),
    ])
    .await;
}

#[tokio::test]
async fn a_runner_connects_and_its_key_outlives_a_restart() {
    let key = "until RESTATE_CONNECT_KEY=$(abidectl access token create gpu --grant 'runner on *' --connect-key); \
        do sleep 0.2; done";
    // The runner ends with the command, whatever its result is.
    let call = format!(
        "{TOOL} run --connect greeter -- abide-example --listen 127.0.0.1:$ABIDE_SERVICES_PORT & \
        trap 'kill $!; wait' EXIT; \
        for _ in {{1..100}}; do {TOOL} runners | grep ready && break; sleep 0.2; done; \
        {TOOL} services register connect://greeter && {TOOL} call Greeter/greet '\"Ada\"'"
    );
    for start in ["./cluster.sh start", "./cluster.sh start --secure"] {
        run(&[(start, 0, ""), (key, 0, ""), ("./cluster.sh restart", 0, ""), (&call, 0, "\"Hello Ada!\"")]).await;
    }
}

#[tokio::test]
async fn a_taken_port_for_runners_does_not_prevent_a_start() {
    let start = "port=$((61000 + ABIDE_NODE_BASE_PORT % 4500)); abide-example --listen 127.0.0.1:$port & \
        trap 'kill $!' EXIT; until (: <>/dev/tcp/127.0.0.1/$port); do sleep 0.1; done; ./cluster.sh start 1";
    run(&[(start, 0, "warning: another program uses port ...\nnode1 ... serving ...")]).await;
}

#[tokio::test]
async fn without_a_terminal_only_yes_deletes_data() {
    let refusal = "error: aborted: not confirmed\nhint: use --yes ...";
    run(&[
        ("./cluster.sh start 1", 0, ""),
        ("./cluster.sh clean", 1, refusal),
        ("./cluster.sh wipe node1", 1, &format!("... the cluster is not replicated.\n{refusal}")),
        ("./cluster.sh clean node1 --yes", 2, "error: invalid argument 'node1': ..."),
        ("./cluster.sh wipe node1 node2 --yes", 2, "error: wipe takes one node"),
        ("test -d .cluster/data/node1 && ./cluster.sh status", 0, "node1 ... serving ..."),
        ("./cluster.sh wipe --yes node1 && test ! -e .cluster/data/node1", 0, ""),
        ("./cluster.sh clean --yes && test ! -e .cluster", 0, ""),
    ])
    .await;
}

#[tokio::test]
async fn a_wiped_first_node_forms_no_second_cluster() {
    let provisions = r"tr '\0' '\n' </proc/$(cat .cluster/pids/node1.pid)/environ | grep AUTO_PROVISION";
    run(&[
        ("./cluster.sh start 3", 0, ""),
        (provisions, 0, "ABIDE_AUTO_PROVISION=true"),
        ("./cluster.sh stop", 0, ""),
        ("./cluster.sh wipe node1 --yes", 0, ""),
        ("./cluster.sh start", 1, "... 'node1' belongs to N1, ..."),
        ("grep -c fingerprint .cluster/data/node1/node.json", 1, "0"),
    ])
    .await;
}

#[tokio::test]
async fn restart_takes_the_arguments_of_start_or_one_node() {
    let note = "cat .cluster/pids/node[12].pid >before";
    let kept = "cat .cluster/pids/node[12].pid | grep -cxFf before";
    run(&[
        ("./cluster.sh start 2", 0, ""),
        (note, 0, ""),
        ("./cluster.sh restart 2 80", 2, "error: invalid ingress base port '80': ..."),
        ("./cluster.sh restart 1", 1, "... cluster.sh restart node1"),
        (kept, 0, "2"),
        ("./cluster.sh restart node2", 0, ""),
        (kept, 0, "1"),
        (note, 0, ""),
        ("./cluster.sh restart 3 $ABIDE_INGRESS_BASE_PORT $ABIDE_NODE_BASE_PORT", 0, "node3 ... serving ..."),
        (kept, 1, "0"),
    ])
    .await;
}

#[tokio::test]
async fn edits_of_a_configuration_file_stay_and_take_effect() {
    run(&[
        ("./cluster.sh start 1 && ./cluster.sh stop", 0, ""),
        (r#"printf '[server]\r\nregion = "us-east"\r\nzone = "a"\r\n' >.cluster/config/node1.toml"#, 0, ""),
        ("./cluster.sh start && ./cluster.sh restart", 0, ""),
        ("$ABIDE_BIN/abidectl nodes list --extra", 0, "... us-east.a ..."),
        (r"printf 'peer_port = 1234 # mine\r\n' >>.cluster/config/node1.toml", 0, ""),
        ("./cluster.sh restart", 1, "error: .../node1.toml sets the node port 1234, ..."),
        ("echo 'node-name = \"other\"' >.cluster/config/node1.toml", 0, ""),
        ("./cluster.sh restart", 1, "error: .../node1.toml sets another name than node1"),
        (r"printf '# Written by cluster.sh at every start.\nbind-port = 1234\nlocation = \042b\042\n' >.cluster/config/node1.toml", 0, ""),
        ("./cluster.sh restart && cat .cluster/config/node1.toml", 0, "location = \"b\""),
        ("echo 'region = us east' >.cluster/config/node1.toml", 0, ""),
        ("./cluster.sh restart node1", 1, "error: cannot start node1: ..."),
        ("./cluster.sh status", 0, "node1 ... serving ..."),
    ])
    .await;
}

#[tokio::test]
async fn the_tools_find_the_cluster_without_its_first_node_and_despite_a_proxy() {
    let first_problem = "{ abidectl status || true; } | grep -m 1 '^warning'";
    let until_dead = format!("until {first_problem} | grep node-dead; do sleep 0.2; done");
    run(&[
        ("http_proxy=http://127.0.0.1:1 ./cluster.sh start 3", 0, "node3 ... serving ..."),
        ("./cluster.sh services", 0, ""),
        ("abidectl status", 0, "3 of 3 nodes alive, ..."),
        ("./cluster.sh pause 1 && abidectl nodes list && ./cluster.sh kill 1", 0, ""),
        (&until_dead, 0, ""),
        (&format!("{TOOL} services register http://127.0.0.1:9080"), 0, ""),
        (&format!("{TOOL} call Greeter/greet '\"Ada\"'"), 0, "\"Hello Ada!\""),
        (&format!("{TOOL} incidents"), 0, ""),
        (&format!("{TOOL} --admin localhost:9070,localhost:9071 services"), 0, "Greeter ..."),
        (&format!("{TOOL} --admin localhost:9071 call Counter/a/add 2"), 0, "2"),
        // An explicit address has priority.
        (&format!("{TOOL} --admin localhost:9070 services"), 1, "error: cannot connect ..."),
        ("ABIDECTL_ADDRESS=localhost:9090 abidectl health", 1, "error: cannot connect ..."),
        ("./cluster.sh stop && ls state/abide/clusters | wc -l", 0, "0"),
    ])
    .await;
}

#[tokio::test]
async fn the_benchmark_checks_its_results_and_leaves_no_service() {
    let report =
        "loading 2 of 3 nodes ...\nrate ... calls a second\nlatency median ...\nresults ... 0 wrong or failed, ...";
    run(&[
        ("./cluster.sh bench", 1, "error: cannot find a node that serves: run cluster.sh start"),
        ("./cluster.sh start --secure && ./cluster.sh stop 1", 0, ""),
        ("./cluster.sh bench", 0, report),
        (&format!("{TOOL} services list"), 0, "there are no services yet; ..."),
    ])
    .await;
}

#[tokio::test]
async fn a_benchmark_that_loses_its_services_leaves_no_call() {
    let unfinished = "abidectl sql --json \"select count(*) as n from sys_invocation where status <> 'completed'\"";
    let interrupted = "./cluster.sh bench 2>log & until grep -qs ^loading log; do sleep 0.1; done; \
        kill -9 $(cat .cluster/pids/bench-services.pid); wait $!";
    run(&[("./cluster.sh start 1", 0, ""), (interrupted, 1, ""), (unfinished, 0, r#"{"n":0}"#)]).await;
}

#[tokio::test]
async fn without_proc_running_nodes_are_found_in_another_time_zone() {
    run(&[
        ("sed 's|/proc/|/absent/|' cluster.sh >mac.sh && grep -q /absent/self mac.sh", 0, ""),
        ("TZ=AAA-8 bash mac.sh start 1 && pid=$(cat .cluster/pids/node1.pid)", 0, ""),
        ("TZ=BBB+5 bash mac.sh clean --yes", 0, ""),
        // Fails if the node is still running, and ends it then.
        ("if curl localhost:9070/health; then kill $pid; exit 1; fi", 0, ""),
    ])
    .await;
}

#[tokio::test]
async fn the_address_of_the_node_port_does_not_open_the_port_of_runners() {
    run(&[("ABIDE_BIND_IP=0.0.0.0 ./cluster.sh start 1", 0, "node1 ... serving ...")]).await;
}
