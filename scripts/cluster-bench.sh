# shellcheck shell=bash disable=SC2154 # The variables are those of cluster.sh.
# The command `cluster.sh bench`, which sources this file. It registers the services of the load generator, loads all
# serving nodes, and removes the services again. Start at `run_bench`.

bench_seconds=10
bench_in_flight=256
# The path in the URL of the deployment, by which a later run recognizes what a killed one has left.
bench_path=/cluster-sh-bench

run_bench() {
    (($# == 0)) || misused "bench takes no arguments"
    local i programs result options=()
    load_shape
    find_serving_nodes || die "cannot find a node that serves: run cluster.sh start"
    ! pid_of bench >/dev/null || die "another cluster.sh bench is running"
    record_process bench $$

    check_profile
    programs=${ABIDE_BIN:-$(build_checkout)}
    [[ -x $programs/abide-load && -x $programs/abide-bench-endpoint ]] ||
        die "cannot find abide-load and abide-bench-endpoint in $programs: unset ABIDE_BIN to build them"

    trap remove_bench_services EXIT
    trap 'exit 130' INT TERM
    remove_bench_services
    register_bench_services "$(cd "$programs" && pwd)"
    for i in "${serving[@]}"; do
        options+=(--url "$(scheme)://127.0.0.1:$(ingress_port "$i")")
        # A registration reaches the other nodes a moment later.
        wait_until post_to "$(scheme)://127.0.0.1:$(ingress_port "$i")/Bench/echo" 1 >/dev/null ||
            die "node$i does not complete a call; see abidectl status"
    done
    ! is_secure || options+=(--cacert "$certificates/ca.pem" --token "$(<"$state/admin-token")")

    say "loading ${#serving[@]} of $nodes nodes for $bench_seconds s: calls with three recorded steps, $bench_in_flight at a time"
    # Each call in flight keeps a connection to each node, and macOS allows 256 files by default.
    [[ $(ulimit -n) == unlimited || $(ulimit -n) -ge 10240 ]] || ulimit -n 10240 2>/dev/null || ulimit -n hard
    result=$("$programs/abide-load" --workload steps --in-flight $bench_in_flight --duration $bench_seconds "${options[@]}")
    report_bench "$result"
}

# Sets `serving` to their numbers, and `bench_admin` to the admin URL of the first. Fails if there is none.
find_serving_nodes() {
    local i
    serving=()
    for ((i = 1; i <= nodes; i++)); do
        if pid_of "node$i" >/dev/null && is_serving "$i"; then serving+=("$i"); fi
    done
    ((${#serving[@]} > 0)) && bench_admin=$(scheme)://127.0.0.1:$(admin_port "${serving[0]}")
}

register_bench_services() {
    local service answer log=$state/logs/bench-services.log
    for service in Bench BenchCounter BenchDocument BenchWorkflow; do
        ! request 10 --fail --output /dev/null "$bench_admin/services/$service" ||
            die "cannot register the services of the benchmark: they would replace your service $service"
    done
    : >"$log"
    launch bench-services "$1/abide-bench-endpoint" --listen 127.0.0.1:0
    wait_until grep -q '^listening at ' "$log" || die "the services of the benchmark did not start; see $log"
    answer=$(post_to "$bench_admin/deployments" "{\"uri\": \"$(sed -n 's/^listening at //p' "$log")$bench_path\"}") ||
        die "cannot register the services of the benchmark: ${answer:-no answer}; see abidectl status"
}

remove_bench_services() {
    # A node can have failed during the load.
    { find_serving_nodes && remove_bench_deployment; } ||
        say "warning: cannot remove the services of the benchmark; the next cluster.sh bench does"
    stop_process bench-services
}

remove_bench_deployment() {
    local id
    id=$(query_ids "select id from sys_deployment where endpoint like 'http://127.0.0.1:%$bench_path%'") || return
    [[ -n $id ]] || return 0
    # The calls of an interrupted load would fail for ever without their deployment.
    wait_until end_bench_calls || return
    request 10 --fail --output /dev/null --request DELETE "$bench_admin/deployments/$id?force=true"
}

# Kills the unfinished calls. Succeeds if there were none.
end_bench_calls() {
    local id ids urls=() calls="sys_invocation where target_service_name = 'Bench' and status <> 'completed'"
    ids=$(query_ids "select id from $calls") || return
    [[ -n $ids ]] || return 0
    for id in $ids; do urls+=("$bench_admin/invocations/$id/kill"); done
    request 10 --request PATCH "${urls[@]}" >/dev/null
    return 1
}

# Prints the line of JSON of the load generator for people. Fails unless all results were right.
report_bench() {
    local errors succeeded refused
    errors=$(field errors <<<"$1") succeeded=$(field succeeded <<<"$1") refused=$(field refused <<<"$1")
    echo "rate     $(whole rate "$1") calls a second"
    echo "latency  median $(whole p50_ms "$1") ms, 90 % within $(whole p90_ms "$1") ms, 99 % within $(whole p99_ms "$1") ms"
    echo "results  $succeeded right, $errors wrong or failed, $refused refused (with the warm-up)"
    ((errors == 0)) || die "$errors calls got no answer or a wrong one; see the first error above, and cluster.sh status"
    ((succeeded > 0)) || die "no call has completed; see abidectl status"
}

whole() { field "$1" <<<"$2" | cut -d . -f 1; }

post_to() { request 10 --fail-with-body --header 'content-type: application/json' --header 'accept: application/json' --data "$2" "$1"; }

# Prints the column `id` of a query, one row in each line.
query_ids() { post_to "$bench_admin/query" "{\"query\": \"$1\"}" | tr '{' '\n' | sed -n 's/^"id":"\([^"]*\)".*/\1/p'; }

# Repeats a command until it succeeds, for up to 30 seconds.
wait_until() {
    local deadline=$((SECONDS + 30))
    until "$@"; do
        ((SECONDS < deadline)) || return 1
        sleep 0.1
    done
}
