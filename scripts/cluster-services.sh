# shellcheck shell=bash disable=SC2154 # The variables are those of cluster.sh.
# The command `cluster.sh services`, which sources this file. The demo starts the same services. Start at `run_services`.

# Sets `services_port`.
start_services() {
    local ledger=$1 pause_ms=$2 deadline=$((SECONDS + 10))
    services_port=$(cat "$state/services-port" 2>/dev/null) || services_port=9080
    services_port=$(number ABIDE_SERVICES_PORT "${ABIDE_SERVICES_PORT:-$services_port}" 1024 65535)
    stop_process services
    [[ -x $binaries/abide-example ]] || die "cannot find abide-example, the sample services, in $binaries"
    ! port_is_taken "$services_port" || die "cannot start the sample services: another program uses port $services_port"
    echo "$services_port" >"$state/services-port"
    launch services "$binaries/abide-example" --listen "127.0.0.1:$services_port" --ledger "$ledger" --pause-ms "$pause_ms"
    until port_is_taken "$services_port"; do
        ((SECONDS < deadline)) || die "the sample services did not start; see $state/logs/services.log"
        sleep 0.05
    done
}

run_services() {
    load_shape
    find_binaries
    mkdir -p "$state"/{logs,pids}
    start_services "$state/ledger" 2000
    say "the sample services listen at http://127.0.0.1:$services_port"
    [[ ! -x $binaries/abide ]] ||
        say "to register them, run $binaries/abide services register http://127.0.0.1:$services_port"
}
