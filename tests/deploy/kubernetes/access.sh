#!/usr/bin/env bash
# The case `access`: what another pod in the same namespace may do. This Kubernetes ignores network policies.
# The commands and the variables for a token are read from docs/operate/kubernetes.md.

access() {
    install_chart --wait --wait-for-jobs
    settles_with 3
    register
    step "another pod is only a caller"
    refuses_foreign_pod
    step "the finished Job is not admitted any longer, because another pod can get its address"
    eventually has_peers 3
    step "the notes work through a forwarded port"
    follow_notes
    step "a pod with the token of the manual registers an instance and a deployment"
    kubectl delete secret abide-token >/dev/null
    ctl access token revoke pipeline >/dev/null
    follow_manual
    step "the value \`env\` trusts an address"
    local address
    address=$(kubectl get pod foreign --output jsonpath='{.status.podIP}')
    upgrade_chart --set-json "env=[{\"name\": \"ABIDE_TRUSTED_NETWORKS\", \"value\": \"[\\\"$address/32\\\"]\"}]" --wait
    settles_with 3
    foreign_gets 200 abide:9070/deployments
    foreign abidectl --address abide:5122 status >/dev/null
    prints "does not trust the address" request 9070 /deployments || fail "another address is trusted too"
}

refuses_foreign_pod() {
    local json=(--header 'content-type: application/json') url
    kubectl run foreign --image tools:current -- sleep infinity >/dev/null
    kubectl wait pod/foreign --for condition=Ready --timeout 4m >/dev/null
    foreign_gets 200 abide:8080/Greeter/greet "${json[@]}" --data '"Ada"'
    for url in abide:9070/health abide:5122/health abide-0.abide-cluster:5122/metrics; do foreign_gets 200 "$url"; done
    foreign_gets 401 abide:9070/deployments
    foreign_gets 401 abide:9070/query "${json[@]}" --data '{"query": "SELECT * FROM state"}'
    foreign_gets 401 abide:8080/api/v1/registry/instances "${json[@]}" \
        --data '{"serviceId": "greeter", "instanceId": "a", "ip": "127.0.0.1", "port": 9080}'
    for url in abide:5122 abide-{0,1,2}.abide-cluster:5122; do
        prints "does not trust the address" foreign abidectl --address "$url" access token create foreign --grant admin ||
            fail "another pod can use $url"
    done
}

foreign() { kubectl exec foreign -- "$@"; }

# Checks the status of a response to the foreign pod: STATUS, and arguments of curl.
foreign_gets() {
    local status
    status=$(foreign curl --silent --show-error --max-time 30 --output /dev/null --write-out '%{http_code}' "${@:2}")
    [[ $status == "$1" ]] || fail "another pod got status $status instead of $1 from $2"
}

# Whether the headless service has this many addresses.
has_peers() {
    local addresses
    addresses=$(kubectl get endpointslices --selector kubernetes.io/service-name=abide-cluster --output jsonpath='{..addresses[*]}')
    [[ $(wc -w <<<"$addresses") == "$1" ]]
}

follow_notes() {
    local forwarder secret
    kubectl port-forward service/abide 9070 >/dev/null &
    forwarder=$!
    eventually curl --fail localhost:9070/deployments
    kill "$forwarder"
    helm get notes abide | grep -A 1 '^  TOKEN=' | bash -eu >/dev/null
    secret=$(kubectl get secret abide-token --output jsonpath='{.data.token}' | base64 --decode)
    foreign_gets 200 abide:9070/deployments --header "authorization: Bearer $secret"
}

follow_manual() {
    local section
    section=$(sed -n '/^## Give other pods access/,/^## /p' kubernetes.md)
    sed -n 's/ --namespace abide//; s/^\$ //p' <<<"$section" | bash -eu >/dev/null
    kubectl apply --filename - >/dev/null <<END
apiVersion: v1
kind: Pod
metadata: {name: instance}
spec:
  containers:
    - name: instance
      image: tools:current
      command: [abide, run, --service, example, --port, "9080", --, abide-example, --listen, "0.0.0.0:9080"]
$(sed -n '/^env:/,/secretKeyRef/s/^/      /p' <<<"$section")
END
    eventually kubectl exec instance -- abide services register registry://example --force
    foreign_gets 200 abide:8080/Greeter/greet --header 'content-type: application/json' --data '"Ada"'
    kubectl delete pod instance >/dev/null
}
