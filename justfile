# Tasks for working on Abide. `just` is optional: each task is one command that also works without it.
#
# Install it with `cargo install just`, `pip install rust-just` or `npm install --global rust-just`.

# List the tasks.
[private]
default:
    @just --list --unsorted

# Run the gate, or some stages and suites: `just verify drills`, `just verify all`. Changes no file.
verify *NAMES:
    scripts/test {{ NAMES }}

# Repair formatting, simple lints and spelling.
fix:
    scripts/fix

# Run the quick tests. With NAME, run the tests of any stage or suite whose name contains it.
test *NAME:
    {{ if NAME == "" { "scripts/test unit" } else { "cargo test --workspace --locked -- " + NAME } }}

# Simulate clusters under random faults: `just sim --seeds 100000`, or `just sim --seed N` for one run and its trace.
sim *ARGUMENTS:
    scripts/sim {{ ARGUMENTS }}

# Build the programs for development.
build:
    scripts/build

# Show that a handler completes after its leader is killed.
demo:
    ./cluster.sh demo

# Start, stop and inspect a local cluster; `just cluster help` lists the commands.
cluster *ARGUMENTS:
    ./cluster.sh {{ ARGUMENTS }}

# Serve the web UI with reload: `just ui` with sample data, or `just ui --target http://localhost:9070`.
ui *ARGUMENTS:
    npm --prefix crates/apis/ui/web install && npm --prefix crates/apis/ui/web run dev -- {{ ARGUMENTS }}

# Measure throughput and latency with optimized programs.
bench *ARGUMENTS="--sides abide":
    benches/compare {{ ARGUMENTS }}

# Check texts, dependencies and scripts. Takes seconds.
check:
    scripts/check

# Run random programs while nodes are killed, paused and stopped.
kill-drill *ARGUMENTS:
    scripts/kill-drill {{ ARGUMENTS }}

# Build archives, npm packages and the Helm chart of a release for this machine.
release:
    scripts/release build
    scripts/release launcher
    scripts/release chart
