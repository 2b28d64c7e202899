# shellcheck shell=bash
# Other scripts source this file. It sets `abide_target`, the folder that cargo builds into.
#
# In CI every checkout is new, and cargo compiles each file with a new time again. Scripts therefore call
# `continue_in_cache`, which moves them to a checkout that outlives the run; see scripts/in-cache.
# Libraries are set in .cargo/local.toml, which scripts/bootstrap writes.

# With it, `cd` would print the folder.
unset CDPATH
abide_root=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)
abide_cache=${ABIDE_CI_CACHE:-/var/cache/abide}

# Only this checkout builds into the cache. Cargo compares times, so it would mistake the results of another checkout for
# current ones.
if [[ $abide_root -ef $abide_cache/checkout ]]; then
    export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$abide_cache/target}"
fi

# The Kafka client's `configure` splits paths at spaces. A checkout such as "My Projects/abide" therefore builds elsewhere.
abide_default_target=$abide_root/target
if [[ $abide_root == *[[:space:]]* ]]; then
    abide_default_target=${XDG_CACHE_HOME:-$HOME/.cache}/abide
    [[ $abide_default_target != *[[:space:]]* ]] || abide_default_target=/var/tmp/abide-$UID
    abide_default_target+=/target-$(cksum <<<"$abide_root" | cut -d ' ' -f 1)
fi

# shellcheck disable=SC2034 # Read by the scripts that source this file.
abide_target=${CARGO_TARGET_DIR:-$abide_default_target}

# In CI, replaces this process with a command that runs in the checkout of the cache. Does nothing elsewhere.
continue_in_cache() {
    [[ -n ${CI:-} && -e $abide_root/.git && ! $abide_root -ef $abide_cache/checkout ]] || return 0
    type flock git >/dev/null 2>&1 && mkdir -p "$abide_cache" 2>/dev/null && [[ -w $abide_cache ]] || return 0
    # With `--close`, a process that a test leaves behind does not keep the lock.
    exec flock --close "$abide_cache/checkout.lock" "$abide_root/scripts/in-cache" "$abide_cache/checkout" "$@"
}
