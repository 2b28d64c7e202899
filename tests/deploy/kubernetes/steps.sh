#!/usr/bin/env bash
# What the cases share: waiting, asking the cluster, and the checked load. Each case has its own namespace.

# The address of the machine for pods.
host=10.244.0.1
# The load spreads over this many objects, so that it reaches all partitions.
counters=32
scheme=http
tls_options=()
# Requests carry it unless it is empty.
token=

fail() {
    echo "FAILED: $*" >&2
    kubectl get pods >&2
    kubectl logs --selector app.kubernetes.io/name=abide --prefix --tail 25 >&2 || true
    ctl status >&2 || true
    exit 1
}

step() { printf '%5d s  %s\n' "$SECONDS" "$*"; }

# Repeats a command until it succeeds.
eventually() {
    local deadline=$((SECONDS + 240))
    until "$@" >/dev/null 2>&1; do
        ((SECONDS < deadline)) || fail "timed out waiting for: $*"
        sleep 1
    done
}

ctl() { kubectl exec "${ctl_pod:-abide-0}" -- abidectl "$@"; }

prints() { [[ $("${@:2}" 2>&1) == *"$1"* ]]; }

has_pods() {
    local counts='{.status.replicas} {.status.readyReplicas} {.status.updatedReplicas}'
    [[ $(kubectl get statefulset abide --output jsonpath="$counts") == "$1 $1 $1" ]]
}

# Waits until the cluster has exactly this many nodes, and no problem.
settles_with() {
    eventually has_pods "$1"
    eventually prints "is healthy"$'\n'"$1 of $1 nodes alive" ctl status
}

pod_ids() { kubectl get pods "$@" --output jsonpath='{..metadata.uid} {..restartCount}'; }

install_chart() { helm install abide abide --values small.yaml --set image.tag=current --timeout 4m "$@" >/dev/null; }

upgrade_chart() { helm upgrade abide abide --reuse-values --timeout 4m "$@" >/dev/null; }

# Sends a request through the Service: PORT, PATH, and options of curl.
request() {
    [[ -s service-ip ]] || kubectl get service abide --output jsonpath='{.spec.clusterIP}' >service-ip
    curl --silent --show-error --fail-with-body --max-time 10 "${tls_options[@]}" ${token:+--oauth2-bearer "$token"} \
        --resolve "abide:$1:$(<service-ip)" "$scheme://abide:$1$2" "${@:3}"
}

post() { request "$@" --header 'content-type: application/json'; }

# Prints a new token with a grant. The machine of the test is not trusted, like any other.
create_token() { ctl access token create "test-$RANDOM" --grant "$1"; }

# Registers the service on a port of the machine.
register_port() {
    local token
    token=$(create_token developer)
    eventually post 9070 /deployments --data "{\"uri\": \"http://$host:$1\", \"force\": true}"
}

register() {
    rm -f service-ip
    register_port 9080
    eventually post 8080 /Greeter/greet --data '"Ada"'
}

# Adds one to each counter in turn. A call that fails is noted and repeated with its key, so each result is known.
load() {
    local calls=0 result
    until [[ -e stop-load ]]; do
        until result=$(post 8080 "/Counter/c$((calls % counters))/add" --header "idempotency-key: $calls" --data 1 2>&1); do
            echo "call $calls: $result" >>failed-calls
            sleep 0.2
        done
        [[ $result == $((calls / counters + 1)) ]] || echo "call $calls returned $result" >>wrong-results
        echo $((calls += 1)) >>calls
        sleep 0.05
    done
}

start_load() {
    register
    rm -f stop-load
    truncate --size 0 calls failed-calls wrong-results
    load &
    load_pid=$!
    check_load --allow-failures
}

has_calls() { (($(wc -l <calls) >= $1)); }

# Checks that all counters still work, that no acknowledged call was lost, and that none has failed since the last check.
check_load() {
    eventually has_calls $(($(wc -l <calls) + counters))
    [[ ! -s wrong-results ]] || fail "acknowledged calls were lost or repeated: $(head -n 3 wrong-results)"
    [[ ${1:-} == --allow-failures || ! -s failed-calls ]] || fail "calls have failed: $(head -n 3 failed-calls)"
    : >failed-calls
}

stop_load() {
    check_load
    touch stop-load
    wait "$load_pid"
}

# Deletes the claim of a pod, and the pod, which gets a new volume.
lose_volume() {
    kubectl delete pvc "data-$1" --wait=false >/dev/null
    kubectl delete pod "$1" >/dev/null
}

# Moves the machine to a zone of the region `eu`. Pods that exist keep their labels.
set_zone() { kubectl label node kube topology.kubernetes.io/region=eu "topology.kubernetes.io/zone=$1" --overwrite >/dev/null; }

is_located() { [[ $(ctl nodes list --json | grep "\"name\":\"$1\"") == *"\"location\":\"$2\""* ]]; }

# Stops the node of a pod with SIGTERM. Kubernetes starts it again in the same pod.
restart_container() {
    local id
    id=$(kubectl get pod "$1" --output jsonpath='{.status.containerStatuses[0].containerID}')
    ctr --namespace k8s.io tasks kill "${id#*://}"
}

read_counters() {
    local i
    for ((i = 0; i < counters; i++)); do request 8080 "/Counter/c$i/get" --retry 5 && echo; done
}

# Runs `abidectl recover`, and types the word for which it asks.
recover() {
    local word
    word=$(ctl recover 2>&1 | sed -n 's/.*Type \(.*\) to confirm.*/\1/p') || true
    kubectl exec --stdin abide-0 -- abidectl recover <<<"$word"
}
