# shellcheck shell=bash disable=SC2154 # The variables are those of cluster.sh.
# The command `cluster.sh demo`, which sources this file. It kills the leader of a running handler, and shows that each
# step still runs once. Start at `run_demo`.

# shellcheck source=scripts/cluster-services.sh
source "$root/scripts/cluster-services.sh"

headline() { printf '\n%s== %s%s\n' "$bold" "$*" "$plain"; }

post_json() { curl --silent --show-error --fail-with-body --max-time "${3:-30}" --header 'content-type: application/json' --data "$2" "$1"; }

# The number of the node that leads the partition of an invocation.
leader_of() {
    local partition name
    partition=$(abidectl partitions locate "$1" --json | field partition)
    name=$(abidectl partitions list --json | grep -E "\"partition\": *${partition}[,}]" | field leader_name)
    [[ $partition =~ ^[0-9]+$ && $name =~ ^node[0-9]+$ ]] || return 1
    echo "$partition ${name#node}"
}

run_demo() {
    local order ledger invocation partition leader result step count survivor=1
    order=order-$(date +%s)
    ledger=$state/demo-ledger

    headline "Starting three nodes and the sample services"
    set_shape
    ! is_secure || die "the demo needs a cluster without TLS: run cluster.sh clean first"
    # Fewer nodes do not survive the loss of one.
    ((nodes >= 3)) || die "the demo needs three nodes, and this cluster has $nodes: run cluster.sh clean first"
    find_binaries
    start_nodes
    status
    start_services "$ledger" 2000

    headline "Registering the services at node1's admin port"
    post_json "http://127.0.0.1:$(admin_port 1)/deployments" \
        "{\"uri\": \"http://127.0.0.1:$services_port\", \"force\": true}" >/dev/null
    echo "Greeter, Counter and Signup are registered"

    headline "Sending $order to Greeter/steps: three steps, two seconds apart"
    invocation=$(post_json "http://127.0.0.1:$(ingress_port 1)/Greeter/steps/send" "\"$order\"" | field invocationId)
    [[ $invocation == inv_* ]] || die "the ingress did not accept the invocation"
    echo "accepted as $invocation"
    echo "watch it at $(web_ui 1)invocations/$invocation"
    wait_for_step "$ledger" "$order reserve"
    # The result of the step is committed shortly after its line appears in the ledger.
    sleep 0.5

    headline "Killing the node that leads its partition"
    read -r partition leader <<<"$(leader_of "$invocation")" || true
    [[ -n ${leader:-} ]] || die "cannot find the leader of $invocation"
    echo "partition $partition is led by node$leader: kill -9 $(pid_of "node$leader")"
    signal_process KILL "node$leader" || die "node$leader is not running"
    survivor=1
    ((leader != 1)) || survivor=2

    headline "Waiting for the result at node$survivor's ingress"
    local since=$SECONDS
    result=$(curl --silent --show-error --fail-with-body --max-time 60 \
        "http://127.0.0.1:$(ingress_port $survivor)/restate/attach/$invocation") ||
        die "no result: $result"
    echo "$result  (after $((SECONDS - since)) s)"
    [[ $result == "\"$order: reserve done, charge done, ship done\"" ]] || die "the result is wrong"

    headline "Counting how often each step ran, in the log of the services"
    for step in reserve charge ship; do
        count=$(grep -cx "$order $step" "$ledger" || true)
        echo "$step: ran $count time$( ((count == 1)) || echo s)"
        [[ $count == 1 ]] || die "$step did not run exactly once"
    done

    headline "Restarting node$leader with its data"
    start_nodes
    status
    stop_process services

    printf '\n%sThe leader was killed, the result arrived, and every step ran exactly once.%s\n' "$green" "$plain"
    echo "See what happened at $(web_ui 1)invocations/$invocation"
    echo "The cluster is still running. See cluster.sh status; stop it with cluster.sh stop."
    [[ ! -f $root/Cargo.toml ]] || echo "To see its speed, run cluster.sh bench."
    [[ ! -f $binaries/.cargo-lock ]] || echo "To put the programs on your PATH, run scripts/install."
}

wait_for_step() {
    local deadline=$((SECONDS + 30))
    until grep -qx "$2" "$1" 2>/dev/null; do
        ((SECONDS < deadline)) || die "step '$2' did not run within 30 s; see $state/logs"
        sleep 0.05
    done
}
