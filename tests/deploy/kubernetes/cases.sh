#!/usr/bin/env bash
# What platform teams do to a StatefulSet. scripts/test-kubernetes runs this inside its Kubernetes.
set -euo pipefail
# shellcheck source=tests/deploy/kubernetes/steps.sh
source steps.sh
# shellcheck source=tests/deploy/kubernetes/one-url.sh
source one-url.sh
# shellcheck source=tests/deploy/kubernetes/access.sh
source access.sh

chart() {
    install_chart --wait
    settles_with 3
    start_load
    step "a pod is deleted"
    kubectl delete pod abide-1 >/dev/null
    settles_with 3
    check_load
    local first_pods
    first_pods=$(pod_ids abide-{0,1,2})
    for replicas in 7 3; do
        step "Helm sets $replicas replicas"
        upgrade_chart --set replicaCount=$replicas --wait
        settles_with $replicas
        check_load
    done
    [[ $(pod_ids abide-{0,1,2}) == "$first_pods" ]] || fail "a change of the replicas has restarted other pods"
    for replicas in 4 1 3; do
        step "kubectl sets $replicas replicas, over the volumes of removed nodes"
        kubectl scale statefulset abide --replicas $replicas >/dev/null
        eventually has_pods $replicas
        eventually prints "$replicas of $replicas nodes alive" ctl status
        ((replicas == 1)) || settles_with $replicas
        check_load
    done
    step "a pod loses its volume"
    lose_volume abide-2
    eventually prints "removed the former node" kubectl logs abide-2
    settles_with 3
    step "the disks grow"
    kubectl delete statefulset abide --cascade=orphan >/dev/null
    upgrade_chart --set storage.size=2Gi --wait
    settles_with 3
    stop_load
    step "it is installed again over kept volumes, but that of pod 0 is lost"
    local before
    before=$(request 8080 /Counter/c0/get)
    helm uninstall abide --wait >/dev/null
    kubectl delete pvc data-abide-0 >/dev/null
    install_chart --wait --wait-for-jobs
    settles_with 3
    register
    [[ $(request 8080 /Counter/c0/get) == "$before" ]] || fail "the data is gone"
}

# Steps of ten seconds run all the time, so each pod that stops has some. The service prints each execution.
long_steps() {
    install_chart --set replicaCount=4 --wait
    settles_with 4
    register
    RENDER_ADDRESS=$host PORT=9081 bin/node typescript/render.js http2 v1 >render.log 2>&1 &
    register_port 9081
    send_jobs &
    local sender=$! first_pod job repeated
    eventually grep "^start job12 " render.log
    step "an upgrade restarts all pods"
    first_pod=$(pod_ids abide-0)
    upgrade_chart --set 'config=shutdown-timeout = "5m"' --set terminationGracePeriodSeconds=315 --wait
    settles_with 4
    [[ $(pod_ids abide-0) != "$first_pod" ]] || fail "the upgrade has not restarted pod 0"
    step "a pod is drained and removed"
    upgrade_chart --set replicaCount=3 --wait
    settles_with 3
    touch stop-jobs
    wait "$sender"
    while read -r job; do
        eventually prints "$job by v1" request 8080 "/restate/invocation/Render/job/$job/attach"
    done <sent-jobs
    repeated=$(awk '$1 == "start" { print $2 }' render.log | sort | uniq --repeated)
    [[ -z $repeated ]] || fail "steps have run again: $repeated"
    step "$(wc -l <sent-jobs) steps have run once"
}

send_jobs() {
    local count=0 job
    until [[ -e stop-jobs ]]; do
        job=job$((count += 1))
        eventually post 8080 /Render/job/send --header "idempotency-key: $job" --data "{\"name\": \"$job\", \"ms\": 10000}"
        echo "$job" >>sent-jobs
        sleep 0.5
    done
}

two_volumes() { lose_volumes 3 abide-0 abide-1; }

three_volumes() { lose_volumes 5 abide-1 abide-2 abide-4; }

# Deletes the volumes of most pods, and recovers through pod 0. Snapshots have all calls. The arguments are the number of
# replicas, and the pods.
lose_volumes() {
    local replicas=$1 before pod
    shift
    rm -rf store/snapshots
    mkdir -p store/snapshots
    start_store
    install_chart --values snapshots.yaml --set "replicaCount=$replicas" --wait
    settles_with "$replicas"
    start_load
    stop_load
    before=$(read_counters)
    ctl snapshots create >/dev/null
    step "the volumes of $* are deleted"
    for pod in "$@"; do kubectl delete pvc "data-$pod" --wait=false >/dev/null; done
    kubectl delete pod "$@" --grace-period 1 >/dev/null
    eventually prints "abidectl recover" ctl status
    # The recovery of the metadata can restart the container in which the command runs.
    eventually recover
    settles_with "$replicas"
    [[ $(read_counters) == "$before" ]] || fail "the recovery has lost calls"
    kill "$store_pid"
}

# New pods cannot be scheduled while the machine is cordoned. Running ones stay.
stuck_pod() {
    install_chart --wait
    settles_with 3
    start_load
    local ctl_pod=abide-1
    kubectl cordon kube >/dev/null
    kubectl delete pod abide-0 >/dev/null
    eventually prints "is dead" ctl status
    step "an upgrade begins while pod 0 cannot start"
    upgrade_chart --set logging.format=compact
    kubectl delete pod abide-2 --wait=false >/dev/null
    eventually prints "another node is down" kubectl logs abide-2
    check_load
    kubectl uncordon kube >/dev/null
    settles_with 3
    stop_load
}

# Upgrades the last release, rolls the upgrade back, and then repeats and finalizes it.
upgrade() {
    local version
    helm install abide released/helm/abide --values small.yaml --set image.tag=released >/dev/null
    settles_with 3
    version=$(ctl --version)
    start_load
    step "from $version"
    upgrade_chart --set image.tag=current
    # Pod 0 is replaced last.
    accepts_config abide-0 "$version"
    settles_with 3
    eventually prints upgrade-not-finalized ctl status
    check_load
    refuses_foreign_pod
    step "back"
    helm rollback abide --wait --timeout 4m >/dev/null
    settles_with 3
    [[ $(ctl --version) == "$version" ]] || fail "the pods do not run $version"
    check_load
    step "forward, and through the finalization"
    upgrade_chart --set image.tag=current --wait --wait-for-jobs
    settles_with 3
    eventually ctl upgrade finalize --yes
    eventually prints '"state":"finalized"' ctl upgrade status --json
    step "the upgraded cluster grows"
    upgrade_chart --set replicaCount=4 --wait
    settles_with 4
    stop_load
}

# Checks that the server of a pod, which still runs this version, could restart with the current ConfigMap.
accepts_config() {
    local pod=$1 version=$2
    kubectl get configmap abide --output jsonpath='{.data.abide\.toml}' |
        kubectl exec --stdin "$pod" -- abide-server --config-file /dev/stdin --dump-config >/dev/null
    [[ $(ctl_pod=$pod ctl --version) == "$version" ]] || fail "$pod was replaced before the check of its configuration"
}

# Applies the manifests of a folder with a tag of the image, and waits for their Job. A Job cannot change, and would be gone
# after an hour.
apply_manifests() {
    local folder=$1 tag=$2
    mkdir -p overlay
    sed "s|\.\./k8s|../$folder|; s|newTag: current|newTag: $tag|" manifests.yaml >overlay/kustomization.yaml
    kubectl delete job abide-provision --ignore-not-found >/dev/null
    kubectl apply --kustomize overlay >/dev/null
    kubectl wait job/abide-provision --for condition=Complete --timeout 4m >/dev/null
    settles_with 3
}

manifests() {
    set_zone a
    apply_manifests k8s current
    start_load
    eventually is_located abide-0 eu.a
    refuses_foreign_pod
    step "they are applied again, with their Job"
    apply_manifests k8s current
    [[ $(kubectl get poddisruptionbudget abide --output jsonpath='{.status.expectedPods}') == 3 ]] || fail "the budget counts the Job"
    step "they grow"
    kubectl scale statefulset abide --replicas 4 >/dev/null
    settles_with 4
    step "they shrink"
    kubectl scale statefulset abide --replicas 2 >/dev/null
    eventually prints "2 of 2 nodes alive" ctl status
    stop_load
}

manifests_upgrade() {
    local version
    apply_manifests released/k8s released
    version=$(ctl --version)
    start_load
    step "from $version"
    apply_manifests k8s current
    eventually prints upgrade-not-finalized ctl status
    refuses_foreign_pod
    step "back"
    apply_manifests released/k8s released
    [[ $(ctl --version) == "$version" ]] || fail "the pods do not run $version"
    stop_load
}

# The only machine moves to another zone before each pod starts.
zones() {
    install_chart --wait
    settles_with 3
    start_load
    step "a pod without labels reads the zone of its machine, as on Kubernetes before 1.35"
    kubectl create clusterrole abide-zones --verb get --resource nodes >/dev/null
    kubectl create clusterrolebinding abide-zones --clusterrole abide-zones --serviceaccount zones:abide >/dev/null
    set_zone a
    restart_container abide-0
    eventually is_located abide-0 eu.a
    settles_with 3
    # The Service keeps sending calls to a pod whose container restarts, until a probe has failed.
    check_load --allow-failures
    step "new pods get the labels of their machine, and need no permission"
    kubectl delete clusterrolebinding,clusterrole abide-zones >/dev/null
    local pod
    for pod in abide-1 abide-2; do
        set_zone "of-$pod"
        kubectl delete pod "$pod" >/dev/null
        eventually is_located "$pod" "eu.of-$pod"
        eventually has_pods 3
    done
    settles_with 3
    stop_load
}

start_store() {
    MINIO_ROOT_USER=abide MINIO_ROOT_PASSWORD=not-secret MINIO_UPDATE=off MINIO_BROWSER=off \
        minio server --quiet --address "$host:9000" store >>store.log 2>&1 &
    store_pid=$!
    eventually curl --fail "http://$host:9000/minio/health/ready"
}

has_backups() { [[ $(ctl backup list --at s3://backups --json | wc -l) == "$1" ]]; }

last_backup() { ctl backup schedule --json | sed -n 's/.*"last_backup":"\([^"]*\)".*/\1/p'; }

has_backup_after() { [[ $(last_backup) > $1 ]]; }

# TLS and tokens, and the loss of such a cluster.
secure() {
    mkdir -p store/backups
    start_store
    bin/abidectl access ca init --cluster-name abide --dir certificates >/dev/null
    bin/abidectl access ca issue nodes --shared --host abide,abide-0.abide-cluster,localhost --dir certificates >/dev/null
    kubectl create secret generic nodes --from-file ca.crt=certificates/ca.pem \
        --from-file tls.crt=certificates/nodes.pem --from-file tls.key=certificates/nodes.key >/dev/null
    kubectl create secret generic backup-key --from-literal "key=$(openssl rand -hex 32)" >/dev/null
    install_chart --values secure.yaml --wait
    settles_with 3
    scheme=https tls_options=(--cacert certificates/ca.pem)
    rm -f service-ip
    eventually prints 401 request 9070 /services
    token=$(create_token admin)
    start_load
    step "a pod loses its volume"
    lose_volume abide-1
    eventually prints "removed the former node" kubectl logs abide-1
    settles_with 3
    step "the store of the backups fails"
    ctl backup schedule --every 3s --keep 2 --to s3://backups >/dev/null
    eventually has_backups 2
    kill "$store_pid"
    eventually prints backup-failed ctl status
    start_store
    stop_load
    local before
    before=$(request 8080 /Counter/c0/get)
    # The first one may have begun before the load ended.
    eventually has_backup_after "$(last_backup)"
    eventually has_backup_after "$(last_backup)"
    eventually has_backups 2
    step "the cluster is destroyed and restored"
    helm uninstall abide --wait >/dev/null
    kubectl delete pvc --all >/dev/null
    install_chart --values secure.yaml --set provision.enabled=false
    eventually ctl backup restore --from s3://backups --before now --paused --yes
    eventually prints cluster-paused ctl status
    eventually has_pods 3
    rm -f service-ip
    eventually request 9070 /services
    ! request 8080 /Counter/c0/get --max-time 3 2>/dev/null || fail "a paused cluster has called a service"
    ctl backup resume >/dev/null
    [[ $(request 8080 /Counter/c0/get) == "$before" ]] || fail "the backup lacks calls"
}

bin/abide-example --listen "$host:9080" >example.log 2>&1 &
(($# > 0)) || set -- chart access long_steps one_url zones stuck_pod two_volumes three_volumes upgrade manifests manifests_upgrade secure
for name in "$@"; do
    step "=== $name"
    kubectl create namespace "${name/_/-}" >/dev/null
    kubectl config set-context --current --namespace "${name/_/-}" >/dev/null
    # In a subshell, so that its variables end with it.
    ("$name")
    kubectl delete pod foreign --ignore-not-found --grace-period 1 >/dev/null
    kubectl delete statefulset abide --ignore-not-found --cascade=foreground >/dev/null
    kubectl label node kube topology.kubernetes.io/region- topology.kubernetes.io/zone- >/dev/null 2>&1
done
step passed
