# shellcheck shell=bash disable=SC2154 # The variables are those of cluster.sh.
# The command `cluster.sh recover`, which sources this file. Start at `run_recover`.

has_joined() { grep -qs '"fingerprint"' "$state/data/node$1/node.json"; }

# Starts the nodes that a recovery needs, as a service manager would. A node that was killed with its data stays down.
revive_nodes() {
    local i
    for ((i = 1; i <= nodes; i++)); do
        pid_of "node$i" >/dev/null || restart_if_required "$i" || has_joined "$i" || launch_node "$i"
    done
}

run_recover() {
    local i survivor='' supervisor code=0
    load_shape
    is_started_once || die "no cluster was started here: run cluster.sh start"
    find_binaries
    for ((i = nodes; i >= 1; i--)); do
        if pid_of "node$i" >/dev/null && has_joined "$i"; then survivor=$i; fi
    done
    [[ -n $survivor ]] || die "no node with data is running: run cluster.sh start, and then this command"
    [[ " $* " != *" --dry-run "* ]] || { abidectl recover "$@"; return; }
    revive_nodes
    # A node that appears while the plan is shown would void the confirmation.
    sleep 2
    (
        # It must not end between the launch of a node and the record of its process.
        trap 'is_done=1' TERM
        while sleep 1 && [[ -z ${is_done:-} ]] && kill -0 $$ 2>/dev/null; do revive_nodes; done
    ) &
    supervisor=$!
    abidectl recover "$@" || code=$?
    kill "$supervisor"
    wait "$supervisor" || true
    ((code != 0)) || revive_nodes
    return "$code"
}
