"""Checks that no Kubernetes schema contains: unknown names, selectors that match nothing, pods that run as root."""

import copy
import json
import tomllib
from typing import Any

from invalid import Invalid

# The default of the option `shutdown-timeout`.
SHUTDOWN_SECONDS = 60
# The probes of the node port. A node that waits for other nodes is live but not ready.
PROBES = {"startupProbe": "/health/live", "readinessProbe": "/health/ready", "livenessProbe": "/health/live"}
# A busy node may not respond for some time.
HUNG_SECONDS = 60
# The variables from which a node derives its location.
TOPOLOGY = {
    "POD_TOPOLOGY_REGION": "metadata.labels['topology.kubernetes.io/region']",
    "POD_TOPOLOGY_ZONE": "metadata.labels['topology.kubernetes.io/zone']",
    "POD_TOPOLOGY_MACHINE": "spec.nodeName",
}


def check(objects):
    """Raises `Invalid` for the first mistake."""
    pods = [(item, item["spec"]["template"]) for item in objects if item["kind"] in ("StatefulSet", "Job")]
    for item, template in pods:
        _pod(item, template["spec"], objects)
    for item in objects:
        where = f"{item['kind']} {item['metadata']['name']}"
        spec = item.get("spec", {})
        if item["kind"] == "StatefulSet":
            _stateful_set(where, item, objects)
        elif item["kind"] == "Service":
            selected = _selected(where, spec["selector"], pods)
            ports = _ports_of(selected) | _ports_of(selected, "containerPort")
            for port in spec["ports"]:
                _known(where, "targetPort", port["targetPort"], ports)
                if spec.get("type", "ClusterIP") != "ClusterIP" and port["targetPort"] not in ("ingress", "dial-in"):
                    raise Invalid(f"{where}: publishes the port {port['targetPort']}, which can change the cluster")
        elif item["kind"] == "PodDisruptionBudget":
            _selected(where, spec["selector"]["matchLabels"], pods)
        elif item["kind"] == "NetworkPolicy":
            ports = _ports_of(_selected(where, spec["podSelector"]["matchLabels"], pods))
            for rule in spec["ingress"]:
                for port in rule.get("ports", []):
                    _known(where, "port", port["port"], ports)
        elif item["kind"] == "Ingress":
            for rule in spec["rules"]:
                for path in rule["http"]["paths"]:
                    backend = path["backend"]["service"]
                    service = _named(where, "Service", backend["name"], objects)
                    _known(where, "port", backend["port"]["name"], {port["name"] for port in service["spec"]["ports"]})
        elif item["kind"] == "ServiceMonitor":
            _service_monitor(where, spec, objects)
    for item, _ in pods:
        if item["kind"] == "StatefulSet":
            _admission(item, objects)


def _admission(nodes: dict[str, Any], objects: list[dict[str, Any]]) -> None:
    """Checks that the nodes admit new pods and the Job, and that nothing else takes the Job for a node."""
    name = nodes["metadata"]["name"]
    headless = nodes["spec"]["serviceName"]
    options = tomllib.loads(_named(f"StatefulSet {name}", "ConfigMap", name, objects)["data"]["abide.toml"])
    if f"{headless}:5122" not in options["metadata-client"]["addresses"]:
        raise Invalid(f"ConfigMap {name}: metadata-client.addresses lacks {headless}:5122, so new pods are refused")
    for job in objects:
        if job["kind"] == "Job":
            _job(job, nodes, objects)


def _job(job: dict[str, Any], nodes: dict[str, Any], objects: list[dict[str, Any]]) -> None:
    where = f"Job {job['metadata']['name']}"
    template = job["spec"]["template"]
    labels = template["metadata"]["labels"]
    reaching = []
    for item in objects:
        if item["kind"] == "Service" and _matches(item["spec"]["selector"], labels):
            targets = [port["targetPort"] for port in item["spec"]["ports"]]
            if any(isinstance(target, int) or target in _ports_of([template]) for target in targets):
                reaching.append(item["metadata"]["name"])
    if reaching != [nodes["spec"]["serviceName"]]:
        raise Invalid(f"{where}: is an endpoint of {reaching} instead of only the headless service")
    budgets = [item["spec"]["selector"] for item in objects if item["kind"] == "PodDisruptionBudget"]
    spreads = [spread["labelSelector"] for spread in nodes["spec"]["template"]["spec"].get("topologySpreadConstraints", [])]
    for selector in budgets + spreads:
        if _selects(selector, labels) or not _selects(selector, nodes["spec"]["template"]["metadata"]["labels"]):
            raise Invalid(f"{where}: the disruption budget and the topology spread must count the nodes, but not this pod")


def _stateful_set(where, item, objects):
    spec = item["spec"]
    template = spec["template"]
    if not _matches(spec["selector"]["matchLabels"], template["metadata"]["labels"]):
        raise Invalid(f"{where}: its selector does not select its own pods")
    headless = _named(where, "Service", spec["serviceName"], objects)["spec"]
    if headless.get("clusterIP") != "None" or not headless.get("publishNotReadyAddresses"):
        raise Invalid(f"{where}: {spec['serviceName']} must be a headless service that publishes pods that are not ready")
    if spec.get("podManagementPolicy") != "Parallel":
        raise Invalid(f"{where}: podManagementPolicy must be Parallel, because a majority must start together")
    pod = template["spec"]
    variables = {entry["name"]: entry.get("value") for entry in pod["containers"][0].get("env", [])}
    drain = variables.get("ABIDE_KUBERNETES__DRAIN_TIMEOUT", "900s" if "ABIDE_KUBERNETES__STATEFUL_SET" in variables else "0s")
    if pod.get("terminationGracePeriodSeconds", 30) - int(drain.removesuffix("s")) <= SHUTDOWN_SECONDS:
        raise Invalid(f"{where}: terminationGracePeriodSeconds must be longer than shutdown-timeout, 60 s")
    if pod.get("enableServiceLinks", True):
        raise Invalid(f"{where}: enableServiceLinks must be false, because it sets variables with the prefix ABIDE_")
    node = pod["containers"][0]
    for probe, path in PROBES.items():
        if probe not in node:
            raise Invalid(f"{where}: {probe} is missing")
        asked = node[probe]["httpGet"]
        _known(where, probe, asked["port"], _ports_of([template]))
        if (asked["port"], asked["path"]) != ("node", path):
            raise Invalid(f"{where}: {probe} uses {asked['path']} at {asked['port']} instead of {path} at node")
    hung = node["livenessProbe"].get("periodSeconds", 10) * node["livenessProbe"].get("failureThreshold", 3)
    if hung < HUNG_SECONDS:
        raise Invalid(f"{where}: livenessProbe restarts a node after {hung} s, although a busy node may not respond")
    fields = {entry["name"]: entry.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath") for entry in node.get("env", [])}
    for name, field in TOPOLOGY.items():
        if fields.get(name) != field:
            raise Invalid(f"{where}: {name} must come from {field}, so that the node knows its zone")
    claims = [claim["metadata"]["name"] for claim in spec.get("volumeClaimTemplates", [])]
    data = [mount["name"] for mount in node["volumeMounts"] if mount["mountPath"] == "/abide-data"]
    kept = claims + [volume["name"] for volume in pod["volumes"] if "persistentVolumeClaim" in volume]
    if not data or data[0] not in kept:
        raise Invalid(f"{where}: /abide-data must be on a persistent volume")


def _pod(item, pod, objects):
    where = f"{item['kind']} {item['metadata']['name']}"
    if not pod.get("securityContext", {}).get("runAsNonRoot"):
        raise Invalid(f"{where}: runAsNonRoot is not set")
    if pod.get("automountServiceAccountToken", True):
        raise Invalid(f"{where}: automountServiceAccountToken must be false")
    for container in pod["containers"] + pod.get("initContainers", []):
        what = f"{where}, container {container['name']}"
        security = container.get("securityContext", {})
        if not security.get("readOnlyRootFilesystem") or security.get("allowPrivilegeEscalation", True):
            raise Invalid(f"{what}: set readOnlyRootFilesystem to true and allowPrivilegeEscalation to false")
        if "memory" not in container.get("resources", {}).get("limits", {}):
            raise Invalid(f"{what}: the memory limit is missing")
        volumes = {volume["name"] for volume in pod.get("volumes", [])}
        volumes |= {claim["metadata"]["name"] for claim in item["spec"].get("volumeClaimTemplates", [])}
        for mount in container.get("volumeMounts", []):
            _known(what, "volumeMount", mount["name"], volumes)
    for volume in pod.get("volumes", []):
        if "configMap" in volume:
            _named(where, "ConfigMap", volume["configMap"]["name"], objects)
    account = pod.get("serviceAccountName", "default")
    if account != "default":
        _named(where, "ServiceAccount", account, objects)


def _service_monitor(where, spec, objects):
    wanted = spec["selector"]["matchLabels"]
    services = [item for item in objects if item["kind"] == "Service" and _matches(wanted, item["metadata"]["labels"])]
    if len(services) != 1:
        raise Invalid(f"{where}: selects {len(services)} services instead of one, which would scrape nodes twice")
    ports = {port["name"] for port in services[0]["spec"]["ports"]}
    for endpoint in spec["endpoints"]:
        _known(where, "endpoint", endpoint["port"], ports)


def _matches(selector, labels):
    return all(labels.get(key) == value for key, value in selector.items())


def _selects(selector: dict[str, Any], labels: dict[str, str]) -> bool:
    """Evaluates a label selector with the operators `In` and `NotIn`."""
    return _matches(selector["matchLabels"], labels) and all(
        (labels.get(term["key"]) in term["values"]) == (term["operator"] == "In")
        for term in selector.get("matchExpressions", [])
    )


def _selected(where, selector, pods):
    found = [template for _, template in pods if _matches(selector, template["metadata"]["labels"])]
    if not found:
        raise Invalid(f"{where}: its selector selects no pod")
    return found


def _ports_of(templates, field="name"):
    containers = [container for template in templates for container in template["spec"]["containers"]]
    return {port[field] for container in containers for port in container.get("ports", [])}


def _known(where, what, name, names):
    if name not in names:
        raise Invalid(f"{where}: unknown {what} {name}: use one of {sorted(names, key=str)}")


def _named(where, kind, name, objects):
    for item in objects:
        if item["kind"] == kind and item["metadata"]["name"] == name:
            return item
    raise Invalid(f"{where}: {kind} {name} does not exist")


def shape(objects):
    """Removes allowed differences between the plain manifests and the chart."""
    shapes = {}
    for item in copy.deepcopy(objects):
        _strip(item)
        if item["kind"] == "Job":
            # The chart adds a checksum.
            item["metadata"]["name"] = item["metadata"]["name"].partition("-provision")[0]
        name = (item["kind"], item["metadata"]["name"])
        item["metadata"].pop("annotations", None)
        # The configuration of the plain manifest has comments instead of values.
        item.pop("data", None)
        for pod in _pod_specs(item):
            # kustomize sets the tag of the image, and the values of the chart set the group ids.
            for container in pod["containers"]:
                container["image"] = container["image"].partition(":")[0]
                container["env"] = [entry for entry in container.get("env", []) if "ABIDE_" not in entry["name"]
                                    and entry["name"] != "SERVICE_NAME"]
                container.get("args", []).sort()
            for key in ("runAsGroup", "fsGroup", "fsGroupChangePolicy"):
                pod.get("securityContext", {}).pop(key, None)
        if item["kind"] == "Service":
            item["spec"].setdefault("type", "ClusterIP")
        if item["kind"] == "Job":
            # Helm removes the Job when another one replaces it.
            item["spec"].pop("ttlSecondsAfterFinished", None)
        shapes[name] = item
    return shapes


def _pod_specs(item):
    template = item.get("spec", {}).get("template")
    return [template["spec"]] if template else []


def _strip(value):
    if isinstance(value, dict):
        for key in ("labels", "matchLabels", "matchExpressions", "checksum/config"):
            value.pop(key, None)
        if "app.kubernetes.io/name" in value.get("selector", {}):
            value.pop("selector")
        for inner in list(value.values()):
            _strip(inner)
        if value.get("metadata") and "annotations" in value["metadata"] and "name" not in value["metadata"]:
            value["metadata"].pop("annotations")
    elif isinstance(value, list):
        for inner in value:
            _strip(inner)


def difference(plain, made):
    """Lists the differences."""
    lines = []
    for name in sorted(plain.keys() | made.keys()):
        if name not in plain or name not in made:
            lines.append(f"{' '.join(name)} exists only in {'k8s/' if name in plain else 'the chart'}")
            continue
        _differ(" ".join(name), plain[name], made[name], lines)
    return "\n".join(lines)


def _differ(where, one, other, lines):
    if isinstance(one, dict) and isinstance(other, dict):
        for key in sorted(one.keys() | other.keys()):
            _differ(f"{where}.{key}", one.get(key), other.get(key), lines)
    elif isinstance(one, list) and isinstance(other, list) and len(one) == len(other):
        for index, pair in enumerate(zip(one, other)):
            _differ(f"{where}[{index}]", *pair, lines)
    elif one != other:
        lines.append(f"{where}: {json.dumps(one)} in k8s/, {json.dumps(other)} in the chart")
