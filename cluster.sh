#!/usr/bin/env bash
# Runs an Abide cluster on this machine, from any directory.
set -euo pipefail
unset CDPATH

usage() {
    cat <<'USAGE'
usage: cluster.sh COMMAND

  start [nodes=3] [ingress base port=8080] [node base port=9090]
                  start the nodes that are not running, on their existing data
  start --secure [nodes] [ingress base port] [node base port]
                  the same with TLS, and tokens for clients
  stop [node]     stop all nodes, or one (2 or node2)
  restart [nodes] [ingress base port] [node base port]
                  stop all nodes, then start with the same data
  restart node2   the same for one node
  kill node       kill a node without warning, like a crash
  pause node      suspend a node, like a stall; `resume node` continues it
  wipe node [--yes]
                  kill a node and remove its data, like a lost disk
  recover [options]
                  run `abidectl recover`, and start the nodes that were wiped or have to restart
  status          show the nodes
  services        start the sample services of examples/rust at port 9080
  logs [node]     follow the logs of all nodes, or of one (1 or node1)
  clean [--yes]   stop all nodes and remove .cluster with all data
  demo            show that a handler completes after its leader is killed
  bench           load the running cluster for ten seconds, and print its rate and latency
  help            show this text

wipe and clean show what is lost, and ask for confirmation. Without a terminal, they need --yes.

To start fewer nodes than before, first drain and remove the others with `abidectl nodes`.

Each node accepts runners at port 61000 + (node port modulo 4500), or else at a free one.

Logs, pids and data are in .cluster beside this script. To configure a node, edit its file in .cluster/config.

Environment:
  ABIDE_BIN                run the released programs in this folder, and build nothing
                           [default: the programs on the PATH; without any, build this checkout]
  ABIDE_PROFILE            build this checkout: dev, or release for the highest speed [default: dev]
  ABIDE_START_SECONDS      seconds that start waits for a node [default: 60]
  ABIDE_INGRESS_BASE_PORT, ABIDE_ADMIN_BASE_PORT, ABIDE_NODE_BASE_PORT, ABIDE_SERVICES_PORT
                           ports [default: the last ones, or 8080, 9070, 9090, 9080]
                           Only the arguments of start change the ingress and node ports of a cluster that exists.
  ABIDE_RELAY_BASE_PORT    nodes connect to each other at these ports, which a relay forwards to the node ports
USAGE
}

root=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
state=$root/.cluster
# Other users cannot read the files of the cluster. A build is not among them.
build_umask=$(umask)
umask o-rwx
start_seconds_max=${ABIDE_START_SECONDS:-60}
stop_seconds_max=20

# The shape of a new cluster. `load_shape` replaces it by that of the last `start`.
nodes=3
admin_base_port=${ABIDE_ADMIN_BASE_PORT:-9070}
ingress_base_port=${ABIDE_INGRESS_BASE_PORT:-8080}
node_base_port=${ABIDE_NODE_BASE_PORT:-9090}
# The number of nodes before this `start`.
was_nodes=0

# shellcheck disable=SC2034 # The demo uses bold.
if [[ -t 1 && -z ${NO_COLOR:-} ]]; then
    bold=$'\e[1m' green=$'\e[32m' red=$'\e[31m' plain=$'\e[0m'
else
    bold='' green='' red='' plain=''
fi

# All requests of this script go to this machine, which a proxy cannot reach.
# With `command curl`, bash 3.2 would exit after a failure even in a condition.
curl() { env curl --noproxy '*' "$@"; }

say() { printf '%s\n' "$*" >&2; }

die() {
    say "${red}error:${plain} $*"
    exit 1
}

misused() {
    say "${red}error:${plain} $*"
    usage >&2
    exit 2
}

# --- programs ------------------------------------------------------------------------------------

# Sets `binaries`, the folder of abide-server and abidectl. Compiles only where no released ones are.
find_binaries() {
    check_profile
    binaries=${ABIDE_BIN:-}
    if [[ -n $binaries ]]; then
        binaries=$(cd "$binaries" && pwd) || die "cannot open the folder in ABIDE_BIN"
        [[ -x $binaries/abide-server && -x $binaries/abidectl ]] ||
            die "cannot find abide-server and abidectl in $binaries, the folder in ABIDE_BIN"
    elif [[ -z ${ABIDE_PROFILE:-} ]] && binaries=$(released_binaries); then
        [[ ! -f $root/Cargo.toml ]] || say "using abide-server in $binaries (set ABIDE_PROFILE=dev to build this checkout)"
    else
        binaries=$(build_checkout)
    fi
}

check_profile() {
    [[ " dev debug release " == *" ${ABIDE_PROFILE:-dev} "* ]] || misused "invalid ABIDE_PROFILE '$ABIDE_PROFILE': use dev or release"
}

# Prints the folder of the programs.
build_checkout() (
    umask "$build_umask"
    if [[ ${ABIDE_PROFILE:-} == release ]]; then "$root/scripts/build" --release; else "$root/scripts/build"; fi
)

# Prints the folder of installed programs: beside this script, as in a release archive, or on the PATH.
released_binaries() {
    local server folder
    if [[ -f $root/bin/abide-server ]]; then
        echo "$root/bin"
        return
    fi
    server=$(command -v abide-server) || return 1
    folder=$(cd "$(dirname "$server")" && pwd)
    # A folder that cargo builds into would be out of date after the next change.
    [[ ! -f $folder/.cargo-lock ]] || return 1
    # A launcher script would be killed in place of its server.
    [[ -x $folder/abidectl && $(head -c 2 "$server" | tr -d '\0') != '#!' ]] || return 1
    echo "$folder"
}

# --- shape: nodes and ports ----------------------------------------------------------------------

ingress_port() { echo $((ingress_base_port + $1 - 1)); }
admin_port() { echo $((admin_base_port + $1 - 1)); }
node_port() { echo $((node_base_port + $1 - 1)); }
advertised_port() { echo $((${ABIDE_RELAY_BASE_PORT:-$node_base_port} + $1 - 1)); }
web_ui() { echo "$(scheme)://127.0.0.1:$(admin_port "$1")/ui/"; }

# `start --secure` creates the certificates. Later starts use them.
certificates=$state/certificates
is_secure() { [[ -f $certificates/ca.pem ]]; }
scheme() { if is_secure; then echo https; else echo http; fi; }

is_started_once() { [[ -f $state/shape ]]; }

save_shape() { echo "$1 $ingress_base_port $node_base_port $admin_base_port" >"$state/shape"; }

load_shape() {
    is_started_once || return 0
    local admin
    read -r nodes ingress_base_port node_base_port admin <"$state/shape"
    # A folder of release 0.2.0 or earlier lacks it.
    admin_base_port=${admin:-$admin_base_port}
}

# The file through which abide and abidectl find this cluster. crates/foundations/local-cluster describes it.
announcement() { echo "${XDG_STATE_HOME:-${HOME:-}/.local/state}/abide/clusters/$admin_base_port"; }

folder_line() { echo "folder $(cd "$root" && pwd -P)"; }

announce() {
    local i
    mkdir -p "$(dirname "$(announcement)")" && {
        folder_line
        ! is_secure || printf '%s\n' "certificates $certificates" "token-file $state/admin-token"
        for ((i = 1; i <= nodes; i++)); do
            echo "node $(scheme)://127.0.0.1:$(ingress_port "$i") $(scheme)://127.0.0.1:$(admin_port "$i") http://127.0.0.1:$(node_port "$i")"
        done
    } >"$(announcement)"
}

base_ports() { echo "ingress from $ingress_base_port, admin from $admin_base_port and node ports from $node_base_port"; }

# Sets the shape from the arguments of `start`. Missing arguments keep their last values.
set_shape() {
    load_shape
    ! is_started_once || was_nodes=$nodes
    was_ports=$(base_ports)
    [[ -n ${2:-} ]] || warn_if_ignored ABIDE_INGRESS_BASE_PORT "$ingress_base_port"
    [[ -n ${3:-} ]] || warn_if_ignored ABIDE_NODE_BASE_PORT "$node_base_port"
    nodes=$(number "nodes" "${1:-$nodes}" 1 99)
    ingress_base_port=$(number "ingress base port" "${2:-$ingress_base_port}" 1024 65000)
    node_base_port=$(number "node base port" "${3:-$node_base_port}" 1024 65000)
    admin_base_port=$(number ABIDE_ADMIN_BASE_PORT "${ABIDE_ADMIN_BASE_PORT:-$admin_base_port}" 1024 65000)
}

warn_if_ignored() {
    [[ ${!1:-$2} == "$2" ]] || say "warning: this cluster keeps port $2 instead of $1; to change it, pass it as an argument of start"
}

refuse_shrinking() {
    local i names='' ctl
    for ((i = nodes + 1; i <= was_nodes; i++)); do names+=" node$i"; done
    ctl="abidectl --address http://127.0.0.1:$(node_port 1)"
    ! is_secure || ctl+=" --certificates $certificates"
    die "cannot shrink the cluster from $was_nodes to $nodes nodes: $1
hint: move the data to the remaining nodes first:
  cluster.sh start $was_nodes
  $ctl nodes drain$names --wait
  $ctl nodes remove$names
  cluster.sh start $nodes
hint: to restart only one node, name it: cluster.sh restart node$nodes"
}

# Stops the nodes that are left out, and fails unless they were drained. Only a running cluster knows that.
shrink() {
    local i members member deadline=$((SECONDS + start_seconds_max))
    until members=$(abidectl nodes list --json 2>/dev/null); do
        require_process 1
        ((SECONDS < deadline)) || refuse_shrinking "the remaining nodes have no majority"
        sleep 0.2
    done
    for ((i = nodes + 1; i <= was_nodes; i++)); do
        member=$(grep "\"name\": *\"node$i\"" <<<"$members") || continue
        [[ $(field state <<<"$member") != active ]] || refuse_shrinking "node$i was not drained, and partitions need its data"
        abidectl nodes drain "node$i" --wait --timeout 10 --yes >/dev/null 2>&1 ||
            refuse_shrinking "the drain of node$i has not finished"
    done
    for ((i = nodes + 1; i <= was_nodes; i++)); do stop_process "node$i"; done
}

number() {
    if ! [[ $2 =~ ^[1-9][0-9]{0,4}$ ]] || (($2 < $3 || $2 > $4)); then
        misused "invalid $1 '$2': use a number from $3 to $4"
    fi
    echo "$2"
}

# --- processes -----------------------------------------------------------------------------------

# The time at which a process started. Together with its id it identifies a process, because ids are
# reused.
birth_of() {
    local stat fields
    if [[ ! -d /proc/self ]]; then
        # The time zone and the language of a later call can be other ones.
        stat=$(TZ=UTC LC_ALL=C ps -o state=,lstart= -p "$1") || return 1
        [[ $stat != Z* ]] || return 1
        read -ra fields <<<"$stat"
        (IFS=- && echo "${fields[*]:1}")
        return
    fi
    stat=$(cat "/proc/$1/stat" 2>/dev/null) || return 1
    # The second field is the command name, which may contain spaces.
    read -ra fields <<<"${stat##*) }"
    [[ ${fields[0]} != Z ]] || return 1
    echo "${fields[19]}"
}

pid_file() { echo "$state/pids/$1.pid"; }

# Prints the id of the running process with this name that the script has started.
pid_of() {
    local file pid birth
    file=$(pid_file "$1")
    [[ -f $file ]] || return 1
    read -r pid <"$file" || return 1
    birth=$(cat "${file%.pid}.birth" 2>/dev/null) || return 1
    [[ $(birth_of "$pid") == "$birth" ]] || return 1
    echo "$pid"
}

running_nodes() {
    local i
    for ((i = 1; i <= $1; i++)); do
        if pid_of "node$i" >/dev/null; then echo "node$i"; fi
    done
}

# Prepares a subshell for running a program.
enter_state() {
    cd "$state"
    # The server would read the variables of this script as its own options.
    unset ABIDE_PROFILE ABIDE_BIN ABIDE_START_SECONDS ABIDE_ADMIN_URL ABIDE_INGRESS_URL
    unset ABIDE_INGRESS_BASE_PORT ABIDE_ADMIN_BASE_PORT ABIDE_NODE_BASE_PORT ABIDE_RELAY_BASE_PORT ABIDE_SERVICES_PORT
}

# Starts a command in the background, detached from the terminal, with its output in a log file.
launch() {
    local name=$1 pid detach='setsid'
    shift
    # macOS has no setsid. Job control gives the process its own group, so that Ctrl-C does not reach it.
    type setsid >/dev/null 2>&1 || { detach='nohup' && set -m; }
    (
        enter_state
        exec "$detach" "$@" >>"$state/logs/$name.log" 2>&1 </dev/null
    ) &
    pid=$!
    set +m
    disown "$pid"
    record_process "$name" "$pid"
}

record_process() {
    { birth_of "$2" || echo gone; } >"$state/pids/$1.birth"
    echo "$2" >"$(pid_file "$1")"
}

signal_process() {
    local pid
    pid=$(pid_of "$2") || return 1
    kill "-$1" "$pid" 2>/dev/null
}

# Sends SIGTERM, and SIGKILL if the process does not exit in time. A node that waits for steps has its own `shutdown-timeout`.
stop_process() {
    local name=$1 deadline=$((SECONDS + stop_seconds_max)) log=$state/logs/$1.log from wait=''
    from=$(wc -c 2>/dev/null <"$log") || from=0
    signal_process TERM "$name" || return 0
    while pid_of "$name" >/dev/null; do
        if [[ -z $wait ]] && wait=$(tail -c "+$((from + 1))" "$log" 2>/dev/null | grep -o 'waiting up to [0-9]* s for running steps'); then
            say "$name is $wait"
            deadline=$((deadline + ${wait//[^0-9]/}))
        fi
        if ((SECONDS >= deadline)); then
            say "$name did not stop in time; killing it"
            signal_process KILL "$name" || true
            break
        fi
        sleep 0.05
    done
    rm -f "$(pid_file "$name")" "$state/pids/$name.birth"
}

# --- starting ------------------------------------------------------------------------------------

port_is_taken() { (exec 3<>"/dev/tcp/127.0.0.1/$1") 2>/dev/null; }

refuse_taken_ports() {
    local i=$1
    local kind port
    for kind in ingress admin node; do
        port=$("${kind}_port" "$i")
        if port_is_taken "$port"; then
            die "cannot start node$i: another program uses port $port, its $kind port"
        fi
    done
}

# Whether a node other than node1 has the data of a cluster.
others_have_joined() {
    local folder
    for folder in "$state"/data/node*; do
        [[ $folder == */node1 ]] || ! grep -qs '"fingerprint"' "$folder/node.json" || return 0
    done
    return 1
}

config_file() { echo "$state/config/node$1.toml"; }

# The file belongs to the user, so it has nothing that a later start would have to change.
create_config() {
    [[ -f $(config_file "$1") ]] || cat >"$(config_file "$1")" <<CONFIG
# Your options for node$1. cluster.sh never changes this file; to apply it, run: cluster.sh restart node$1
# The script sets the name, the data folder, the ports, the peers and TLS itself. cluster.sh status shows the nodes.

bind-ip = "127.0.0.1"
# location = "region.zone"
CONFIG
}

# Fails if the file of a node is invalid, or names a port at which the script would not look for the node.
check_config() {
    local file dump kind port
    file=$(config_file "$1")
    [[ -f $file ]] || return 0
    ! grep -q '^# Written by cluster.sh at every start' "$file" || remove_generated_lines "$file"
    if grep -E '^ *node[_-](id|name) *=' "$file" | grep -qv "[\"']node$1[\"']"; then
        die "$file sets another name than node$1
hint: remove that line"
    fi
    dump=$(options_of_file "$1" 2>&1) || die "cannot start node$1: ${dump#error: }"
    # The ports that differ from the server's defaults.
    while read -r kind port; do
        [[ $port == "$("${kind}_port" "$1")" ]] || die "$file sets the $kind port $port, but that of node$1 is $("${kind}_port" "$1")
hint: remove that line; the ports come from the arguments of start"
    done < <(awk 'BEGIN { kind = "node"; usual["node"] = 5122; usual["ingress"] = 8080; usual["admin"] = 9070 }
        /^\[/ { kind = substr($0, 2, length($0) - 2) }
        /^bind-(port|address) / && kind in usual {
            port = $3; gsub(/.*:|"/, "", port)
            if ($1 == "bind-address" || port != usual[kind]) print kind, port
        }' <<<"$dump")
}

# In a folder of release 0.8.0 or earlier, the files have what `export_options` now sets.
remove_generated_lines() {
    local kept
    kept=$(grep -vE '^(# Written by|# Exactly one node|(auto-provision|bind-port|advertised-address|addresses) = )' "$1")
    echo "$kept" >"$1"
}

# Prints the configuration that a node would have without the ports of this script.
options_of_file() (
    export_options "$1"
    unset ABIDE_BIND_PORT ABIDE_INGRESS__BIND_PORT
    # Otherwise the server could derive an admin port from `peer_port`.
    ! grep -qi admin "$(config_file "$1")" || unset ABIDE_ADMIN__BIND_PORT
    enter_state
    "$binaries/abide-server" --config-file "$(config_file "$1")" --dump-config
)

# Exports the options that follow from the shape of the cluster. They override the node's file.
export_options() {
    local i=$1 j addresses=''
    for ((j = 1; j <= nodes; j++)); do
        addresses+="${addresses:+, }\"http://127.0.0.1:$(advertised_port "$j")\""
    done
    # The data folder is relative to .cluster, where the nodes are started.
    export ABIDE_NODE_NAME=node$i ABIDE_CLUSTER_NAME=${ABIDE_CLUSTER_NAME:-local} ABIDE_BASE_DIR=data
    export ABIDE_METADATA_CLIENT__ADDRESSES="[$addresses]" ABIDE_NODES_PER_MACHINE=${ABIDE_NODES_PER_MACHINE:-$nodes}
    # Exactly one node of a cluster may form it; the others join. After it was wiped, it joins too.
    if ((i > 1)) || others_have_joined; then
        export ABIDE_AUTO_PROVISION=false
    else
        export ABIDE_AUTO_PROVISION=${ABIDE_AUTO_PROVISION:-true}
    fi
    export ABIDE_ACCEPT_NEW_ADDRESS=true ABIDE_DIAL_IN__BIND_IP=${ABIDE_DIAL_IN__BIND_IP:-127.0.0.1}
    ABIDE_BIND_PORT=$(node_port "$i")
    ABIDE_ADVERTISED_ADDRESS=http://127.0.0.1:$(advertised_port "$i")
    export ABIDE_BIND_PORT ABIDE_ADVERTISED_ADDRESS
    ABIDE_INGRESS__BIND_PORT=$(ingress_port "$i")
    ABIDE_INGRESS__ADVERTISED_ADDRESS=${ABIDE_INGRESS__ADVERTISED_ADDRESS:-$(scheme)://127.0.0.1:$ABIDE_INGRESS__BIND_PORT}
    ABIDE_ADMIN__BIND_PORT=$(admin_port "$i")
    ABIDE_ADMIN__ADVERTISED_ADDRESS=${ABIDE_ADMIN__ADVERTISED_ADDRESS:-$(scheme)://127.0.0.1:$ABIDE_ADMIN__BIND_PORT}
    export ABIDE_INGRESS__BIND_PORT ABIDE_INGRESS__ADVERTISED_ADDRESS ABIDE_ADMIN__BIND_PORT ABIDE_ADMIN__ADVERTISED_ADDRESS
    is_secure || return 0
    export ABIDE_TLS__MODE=${ABIDE_TLS__MODE:-required} ABIDE_ACCESS__MODE=${ABIDE_ACCESS__MODE:-required}
    export ABIDE_TLS__CERTIFICATE_FILE=certificates/node$i.pem ABIDE_TLS__KEY_FILE=certificates/node$i.key
    export ABIDE_TLS__AUTHORITY_FILE=certificates/ca.pem
}

# Creates an authority, and a certificate for each node that has none.
create_certificates() {
    local i
    is_secure || "$binaries/abidectl" access ca init --cluster-name local --dir "$certificates" >/dev/null
    for ((i = 1; i <= nodes; i++)); do
        [[ -f $certificates/node$i.pem ]] ||
            "$binaries/abidectl" access ca issue "node$i" --host localhost,127.0.0.1 --dir "$certificates" >/dev/null
    done
}

# Prints the token of an administrator, which the first start creates.
admin_token() {
    local file=$state/admin-token
    [[ -s $file ]] || (
        umask 077
        "$binaries/abidectl" --certificates "$certificates" --address "http://127.0.0.1:$(node_port 1)" \
            access token create admin --grant admin >"$file"
    )
    cat "$file"
}

launch_node() (
    # Far from the ports that a second cluster would choose, and above those that Linux takes for outgoing connections.
    local port=$((61000 + $(node_port "$1") % 4500))
    ! port_is_taken "$port" || { say "warning: another program uses port $port, so node$1 accepts runners at another one until its next start"; port=0; }
    create_config "$1"
    export_options "$1"
    ABIDE_DIAL_IN__BIND_PORT=$port launch "node$1" "$binaries/abide-server" --config-file "$(config_file "$1")"
)

# A node that was removed exits as long as it has its data. This keeps the data elsewhere, and starts a new node.
replace_if_removed() {
    local name=node$1 kept
    [[ $(tail -n 5 "$state/logs/$name.log") == *"was removed from the cluster"* ]] || return 1
    kept=$(mktemp -d "$state/removed-$name.XXXX")
    mv "$state/data/$name" "$state/logs/$name.log" "$kept" || return 1
    say "$name was removed from the cluster, so it joins as a new node; its former data is in $kept"
    launch_node "$1"
}

# Each node exits once after a recovery of the metadata. An empty line follows its last message.
restart_if_required() {
    [[ $(tail -n 2 "$state/logs/node$1.log") == *"restart required"* ]] && launch_node "$1"
}

start_nodes() {
    local i
    local missing=()
    for ((i = 1; i <= nodes; i++)); do
        if pid_of "node$i" >/dev/null; then
            say "node$i is running"
        else
            check_config "$i"
            refuse_taken_ports "$i"
            missing+=("$i")
        fi
    done
    mkdir -p "$state"/{config,logs,pids,data}
    chmod o-rwx "$state"
    # The nodes that are left out belong to the cluster until `shrink` has passed.
    save_shape $((nodes > was_nodes ? nodes : was_nodes))
    # The bash of macOS treats an empty array as an unset variable.
    for i in ${missing[@]+"${missing[@]}"}; do launch_node "$i"; done
    ((nodes >= was_nodes)) || shrink
    save_shape "$nodes"
    announce || say "warning: abide and abidectl cannot find this cluster by themselves; give them its addresses"
    ((${#missing[@]} == 0)) || wait_until_serving
}

is_serving() {
    request 2 --fail --output /dev/null "$(scheme)://127.0.0.1:$(ingress_port "$1")/restate/health" &&
        request 2 --fail --output /dev/null "$(scheme)://127.0.0.1:$(admin_port "$1")/health"
}

# Sends a request with curl. The first argument is the timeout in seconds.
request() {
    local options=(--silent --max-time "$1")
    ! is_secure || options+=(--cacert "$certificates/ca.pem" --cert "$certificates/operator.pem" --key "$certificates/operator.key")
    curl "${options[@]}" "${@:2}"
}

require_process() {
    ! pid_of "node$1" >/dev/null || return 0
    tail -n 20 "$state/logs/node$1.log" >&2
    die "node$1 exited; see $state/logs/node$1.log"
}

wait_until_serving() {
    local i j deadline=$((SECONDS + start_seconds_max))
    for ((i = 1; i <= nodes; i++)); do
        until is_serving "$i"; do
            for ((j = 1; j <= nodes; j++)); do pid_of "node$j" >/dev/null || restart_if_required "$j" || true; done
            pid_of "node$i" >/dev/null || replace_if_removed "$i" || restart_if_required "$i" || require_process "$i"
            ((SECONDS < deadline)) || die "node$i does not accept requests after $start_seconds_max s; see $state/logs/node$i.log
hint: if several nodes were wiped, run cluster.sh recover"
            sleep 0.05
        done
    done
}

# Reads the arguments of `start` and `restart`, and finds the programs. Sets the shape, `was_ports` and `secure`.
prepare_start() {
    local argument
    secure=''
    for argument in "$@"; do
        shift
        if [[ $argument == --secure ]]; then secure=1; else set -- "$@" "$argument"; fi
    done
    (($# <= 3)) || misused "$command takes at most three arguments"
    set_shape "$@"
    if [[ -n $secure ]] && ! is_secure && is_started_once; then
        die "a cluster without TLS exists; run cluster.sh clean first"
    fi
    find_binaries
}

start() {
    prepare_start "$@"
    if [[ -n $(running_nodes "$was_nodes") && $(base_ports) != "$was_ports" ]]; then
        die "a cluster of $was_nodes nodes with $was_ports is running; stop it first, or use restart"
    fi
    finish_start
}

finish_start() {
    if [[ -n $secure ]] || is_secure; then create_certificates; fi
    start_nodes
    status
    say "web UI: $(web_ui 1)"
    [[ $(abidectl upgrade status --json 2>/dev/null | field state) != waiting ]] ||
        say "the upgrade of this cluster is not finalized; to enable the new features now, run: abidectl upgrade finalize"
    is_secure || return 0
    say "certificates: $certificates, token of the administrator: $(admin_token)"
    say "for other users and programs: export ABIDE_CACERT=$certificates/ca.pem ABIDE_TOKEN=$(admin_token) \\"
    say "  ABIDE_ADMIN_URL=https://127.0.0.1:$(admin_port 1) ABIDE_INGRESS_URL=https://127.0.0.1:$(ingress_port 1)"
}

# --- the other commands --------------------------------------------------------------------------

stop() {
    if (($# > 0)); then
        local name
        name=$(node_named "$1")
        stop_process "$name"
        return
    fi
    load_shape
    local i pids=()
    # Stops all nodes at once, so that they do not transfer leadership to nodes that stop next.
    for ((i = 1; i <= nodes; i++)); do
        stop_process "node$i" &
        pids+=($!)
    done
    stop_process services &
    pids+=($!)
    stop_process bench-services
    wait "${pids[@]}"
    # Another cluster may have taken the ports since.
    ! grep -qsFx "$(folder_line)" "$(announcement)" || rm -f "$(announcement)"
    say "stopped"
}

shrink_at_former_ports() {
    local node_base_port
    read -r _ _ node_base_port _ <"$state/shape"
    shrink
}

# Stops no node before the arguments and the files are checked, and the programs are built.
restart() {
    local i one=()
    if [[ ${1:-} == node* ]]; then
        (($# == 1)) || misused "restart takes one node, or the arguments of start"
        one=("$(node_named "$1")")
        shift
    fi
    prepare_start "$@"
    for ((i = 1; i <= nodes; i++)); do check_config "$i"; done
    if ((nodes < was_nodes)) && pid_of node1 >/dev/null; then shrink_at_former_ports; fi
    (stop ${one[@]+"${one[@]}"})
    finish_start
}

# Simulate crashes and stalls.
kill_node() {
    local name
    name=$(node_named "${1:-}")
    signal_process KILL "$name" || die "$name is not running"
    while pid_of "$name" >/dev/null; do sleep 0.02; done
    say "killed $name"
}

pause_node() {
    local name
    name=$(node_named "${1:-}")
    signal_process STOP "$name" || die "$name is not running"
    say "paused $name"
}

resume_node() {
    local name
    name=$(node_named "${1:-}")
    signal_process CONT "$name" || die "$name is not running"
    say "resumed $name"
}

# Shows what a command removes, then asks for confirmation, unless the command has `--yes`.
confirm() {
    local answer
    printf '%s\n' "$@" >&2
    [[ -z $is_confirmed ]] || return 0
    [[ -t 0 ]] || die "aborted: not confirmed
hint: use --yes to confirm without a terminal"
    read -r -p "Continue? [y/N] " answer || true
    [[ $answer == [yY] || $answer == [yY][eE][sS] ]] || die "aborted: not confirmed"
}

# Runs a command that calls `confirm`, and takes `--yes` out of its arguments.
destructive() {
    local argument is_confirmed=''
    for argument in "$@"; do
        shift
        if [[ $argument == --yes || $argument == -y ]]; then is_confirmed=1; else set -- "$@" "$argument"; fi
    done
    "$@"
}

size_of() { du -sh "$1" 2>/dev/null | cut -f 1; }

# Prints why the data of a node may not be on the other nodes. Prints nothing if they have all of it.
missing_copies() {
    local i quorum stats=''
    for ((i = 1; i <= nodes; i++)); do
        [[ node$i != "$1" ]] || continue
        is_serving "$i" || { echo "node$i is not serving"; return; }
        stats=$(request 5 "$(scheme)://127.0.0.1:$(admin_port "$i")/api/v1/cluster/stats") || true
    done
    quorum=$(field write_quorum <<<"$stats")
    # A single node has no other one to ask. Zero stands for a majority of the replicas.
    if ((${quorum:-1} == 1)); then
        echo "the cluster is not replicated"
    elif grep -qE '"code":"(partitions-under-replicated|replicas-rebuilding|restore-failed|replicas-behind|replica-stopped|log-copies-behind)"' <<<"$stats"; then
        echo "another node does not have all data yet, see \`abidectl status\`"
    fi
}

wipe_node() {
    local name reason loss="All acknowledged data is still on the other nodes."
    (($# <= 1)) || misused "wipe takes one node"
    load_shape
    name=$(node_named "${1:-}")
    reason=$(missing_copies "$name")
    [[ -z $reason ]] || loss="${red}Data may be lost for good:${plain} $reason."
    confirm "$name will be killed, and its data removed ($(size_of "$state/data/$name"))." "$loss"
    ! pid_of "$name" >/dev/null || kill_node "$name"
    rm -rf "${state:?}/data/$name"
    say "removed the data of $name"
}

# `node2` for `2` and `node2`.
node_named() {
    local i=${1#node}
    load_shape
    is_started_once || die "no cluster was started here: run cluster.sh start"
    if ! [[ $i =~ ^[1-9][0-9]?$ ]] || ((i > nodes)); then
        misused "invalid node '$1': use node1 to node$nodes"
    fi
    echo "node$i"
}

status() {
    load_shape
    is_started_once || { say "no cluster was started here: run cluster.sh start"; return 1; }
    local i pid health stopped=0
    printf '%-8s %-8s %-9s %-24s %-24s %s\n' NODE PID STATE INGRESS ADMIN NODE-PORT
    for ((i = 1; i <= nodes; i++)); do
        if pid=$(pid_of "node$i"); then
            health="${red}starting${plain}"
            ! is_serving "$i" || health="${green}serving${plain}"
        else
            pid=- health="${red}stopped${plain}" stopped=$((stopped + 1))
        fi
        printf '%-8s %-8s %s%*s %-24s %-24s %s\n' "node$i" "$pid" "$health" $((9 - $(visible_length "$health"))) '' \
            "$(scheme)://127.0.0.1:$(ingress_port "$i")" "$(scheme)://127.0.0.1:$(admin_port "$i")" "127.0.0.1:$(node_port "$i")"
    done
    ((stopped == 0))
}

visible_length() {
    local text=${1//"$green"/}
    text=${text//"$red"/} text=${text//"$plain"/}
    echo ${#text}
}

logs() {
    load_shape
    is_started_once || die "no cluster was started here: run cluster.sh start"
    if (($# == 0)); then
        exec tail -n 20 -F "$state"/logs/node*.log
    fi
    local name
    name=$(node_named "$1")
    exec tail -n 100 -F "$state/logs/$name.log"
}

clean() {
    (($# == 0)) || misused "invalid argument '$1': clean removes all nodes; use wipe for one"
    load_shape
    if [[ -d $state ]]; then
        confirm "All $nodes nodes will be stopped, and $state removed with their data, backups and logs ($(size_of "$state"))."
    fi
    stop
    rm -rf "$state"
    say "removed $state"
}

# The value of a string or number in one line of JSON. Enough for what abidectl prints.
field() { sed -n "s/.*\"$1\":[ ]*\"\{0,1\}\([^\",}]*\)\"\{0,1\}.*/\1/p" | head -n 1; }

abidectl() {
    ! is_secure || set -- --certificates "$certificates" "$@"
    "$binaries/abidectl" --address "http://127.0.0.1:$(node_port "${survivor:-1}")" "$@"
}

# Runs a command that has its own file.
run_from_file() {
    local file=$root/scripts/cluster-$1.sh
    [[ -f $file ]] || die "cannot find $file: run cluster.sh in a clone of the repository"
    # shellcheck source=/dev/null
    source "$file"
    "run_$1" "${@:2}"
}

# -------------------------------------------------------------------------------------------------

command=${1:-help}
shift || true
case $command in
    start) start "$@" ;;
    stop) stop "$@" ;;
    restart) restart "$@" ;;
    kill) kill_node "$@" ;;
    pause) pause_node "$@" ;;
    resume) resume_node "$@" ;;
    wipe) destructive wipe_node "$@" ;;
    recover) run_from_file recover "$@" ;;
    status) status ;;
    services) run_from_file services ;;
    logs) logs "$@" ;;
    clean) destructive clean "$@" ;;
    demo) run_from_file demo ;;
    bench) run_from_file bench "$@" ;;
    help | -h | --help) usage ;;
    *) misused "invalid command '$command'" ;;
esac
