#!/usr/bin/env bash
# The case `one_url`: three pods of tests/deploy/orders go through the pipeline of docs/guide/releases.md under load.
# The manifest and the commands are read from that page.

# The steps of an order before its wait, by version.
steps_of_version=('' 'reserve charge' 'reserve screen charge' 'reserve screen pay' 'screen pay')

one_url() {
    install_chart --wait
    settles_with 3
    register
    local address sender number
    address=$(<service-ip)
    export PATH=$PWD/bin:$PATH EFFECTS=$PWD/effects ABIDE_ADMIN_URL=http://$address:9070 ABIDE_INGRESS_URL=http://$address:8080
    ABIDE_TOKEN=$(create_token admin)
    export ABIDE_TOKEN
    pipeline_token=$(create_token developer)
    touch effects
    write_manifest first
    kubectl apply --filename builds/first/orders.yaml
    kubectl rollout status deployment/orders --timeout 4m
    ABIDE_TOKEN=$pipeline_token eventually abide services register http://orders:9080
    for number in {1..6}; do
        place "approval$number" 1 '"needsApproval": true'
        place "nap$number" 1 "\"sleepSeconds\": $((number * 25))"
        place "sleeper$number" 1 '"sleepSeconds": 86400'
        # These steps outlast the grace period of a pod.
        place "bulk$number" 250
    done
    send_orders &
    sender=$!

    deploy "The pipeline" inserted 2
    deploy "The pipeline" prepared 2
    deploy "The pipeline" renamed 3
    deploy "Go back" prepared 2
    deploy "The pipeline" removed 4
    deploy "The pipeline" extended 4
    prints "tracking nap1" abide call Order/nap1/track || fail "the new handler does not answer"
    step "the pipeline stops an edit without a branch"
    ! follow_section "The pipeline" unsafe 4 >refusal 2>&1 || fail "the unsafe build was deployed"
    grep "incompatible.*audit" refusal || fail "the check does not name the step: $(<refusal)"

    touch stop-orders
    wait "$sender"
    finish_orders
    audit_orders
    kubectl delete deployment orders >/dev/null
}

# Writes the page's manifest for a build, with a volume for the file of effects.
write_manifest() {
    sed -n '/^apiVersion: apps/,/^  ports:/p' releases.md | sed \
        -e "s/orders:v2/orders:$1/" \
        -e "/terminationGracePeriodSeconds/a\\      volumes: [{name: effects, hostPath: {path: $EFFECTS}}]" \
        -e '/command:/a\          volumeMounts: [{name: effects, mountPath: /effects}]' \
        -e '/ env:$/a\            - {name: EFFECTS, value: /effects}' >"builds/$1/orders.yaml"
}

# Runs the commands for Kubernetes of a section of the page, in the folder of a build.
follow_section() {
    local section=$1 build=$2 version=$3 commands
    commands=$(sed -n "/^## $section/,/^## /p" releases.md | sed -n '/needs: kubernetes/,/^$/s/^\$ //p')
    [[ -n $commands ]] || fail "the section '$section' has no commands"
    write_manifest "$build"
    (cd "builds/$build" && ABIDE_TOKEN=$pipeline_token timeout 300 bash -euo pipefail -c "${commands/--expect-version ?/--expect-version $version}")
}

# Follows a section, and leaves an order of the registered version waiting for all later deploys.
deploy() {
    local section=$1 build=$2 version=$3 key=approval-$SECONDS
    step "$section: the build '$build' with version $version"
    follow_section "$@" >deploy.log 2>&1 || fail "$(<deploy.log)"
    grep ' compatible, ' deploy.log
    place "$key" 1 '"needsApproval": true'
    eventually abide call "Order/$key/approval"
    [[ $(versions_of_orders | grep "^$key ") == "$key $version" ]] || fail "$key does not have version $version"
}

# Sends an order: KEY, PARCELS, and further fields of its input.
place() {
    eventually post 8080 "/Order/$1/run/send" --data "{\"parcels\": $2${3:+, $3}}"
    echo "$1 $2" >>orders
}

send_orders() {
    local count=0
    until [[ -e stop-orders ]]; do
        place "load$((count += 1))" 4 "\"sleepSeconds\": $((count % 5))"
        sleep 0.3
    done
}

# Prints the key and the version of each order.
versions_of_orders() {
    abide sql --json "SELECT concat(target_service_key, ' ', coalesce(code_version, 1)) AS line
        FROM sys_invocation WHERE target_handler_name = 'run'" | cut -d '"' -f 4
}

finish_orders() {
    local key
    while read -r key _; do
        case $key in
            approval*) abide call "Order/$key/approve" >/dev/null ;;
            sleeper*) abide invocations wake "Order/$key" --yes >/dev/null ;;
        esac
    done <orders
    while read -r key _; do eventually request 8080 "/restate/workflow/Order/$key/attach"; done <orders
}

# Checks that each order has had exactly the effects of its version.
audit_orders() {
    local key parcels version name
    join <(sort orders) <(versions_of_orders | sort) | while read -r key parcels version; do
        for name in ${steps_of_version[version]} $(seq --format 'pack%g' "$parcels") ship; do echo "$key $name"; done
    done >expected-effects
    diff <(sort expected-effects) <(sort effects) || fail "effects are missing (<) or surplus (>)"
    step "$(wc -l <orders) orders had $(wc -l <effects) effects, each once"
    abide services versions Order
}
