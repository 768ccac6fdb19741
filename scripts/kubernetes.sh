#!/usr/bin/env bash
# Generates the chart's copies and the Kustomize folders, and checks the chart. It needs helm, but no cluster.
#
#   scripts/kubernetes.sh generate    rewrite the generated files, after a change to the chart, the alerts or the dashboards
#   scripts/kubernetes.sh check       lint the chart, try wrong values, and see that the generated files are current
#   scripts/kubernetes.sh example     print what the chart renders with every switch on
set -euo pipefail

cd "$(dirname "$0")/.."
PATH=$PATH:$PWD/.tools/helm/bin
chart=deploy/helm/holdfast
example=deploy/helm/examples/everything.yaml
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

# The released folders have no logins, no backups and no rights outside their namespace.
released_values=(--set 'image.repository=holdfast,security.enabled=false,backups.enabled=false,recovery.readMachines=false'
    --set 'monitoring.serviceMonitor.enabled=true,monitoring.rules.enabled=true')

# Each case is a part of the expected error, a space, and what to pass to --set.
wrong_values=(
    'replicas replicas=2'
    'replicas replicas=8'
    'replicaCount replicaCount=5'
    'enabled security.enabled=null'
    'slot workers.pools.gpu.slot=4'
    'GPU workers.pools.GPU.replicas=1'
    'memory monitor.resources.limits.memory=2GB'
    'repository image.repository=holdfast:1'
    'backups backups.at=24:00'
    'existingSecrets security.existingSecrets={holdfast-authority}'
    'image.repository image.repository='
    'coordinator.resources coordinator.resources.requests.memory=4Gi'
    'keda.prometheusUrl workers.pools.gpu.slots=4,workers.pools.gpu.autoscaling.maxReplicas=9'
    'slots keda.prometheusUrl=http://p,workers.pools.gpu.autoscaling.maxReplicas=9'
    'security.enabled security.enabled=false,service.type=LoadBalancer'
    'service.allowedCidrs service.type=NodePort,service.allowedCidrs={192.0.2.0/24},networkPolicies.enabled=false'
    'externalTrafficPolicy service.externalTrafficPolicy=Local'
    'condition enabled=false'
    'allPods.podLabels allPods.podLabels.app=mine'
    'architecture workers.pools.arm.architecture=aarch64'
    'nodeSelector workers.pools.arm.architecture=arm64,workers.pools.arm.nodeSelector.kubernetes\.io/arch=amd64'
    'ingress.host ingress.enabled=true'
    'monitor.config.public_url ingress.enabled=true,ingress.host=a.example,monitor.config.public_url=https://b.example'
)

fail() {
    printf '%s\n' "$*" >&2
    exit 1
}

render() { # ARGUMENTS...
    helm template holdfast "$chart" --namespace holdfast --kube-version 1.34.0 "$@"
}

# The chart has copies instead of symbolic links, because Flux packs only regular files.
copy_into_chart() {
    rm -rf "${chart:?}"/{alerts,dashboards}
    cp --parents alerts/alertmanager.yml alerts/rules/*.yml dashboards/*.json "$chart"
}

# Prints a rendered template without what Kustomize sets itself: the namespace, the image's tag and the config's hash.
for_kustomize() { # FILE
    echo "# Generated from $chart by scripts/kubernetes.sh."
    sed -e '/^# Source: /d' -e '/^$/d' -e '/^ *namespace: /d' -e 's/image: "holdfast:.*/image: holdfast/' "$1" \
        | sed -e '1{/^---$/d}' -e '/^      annotations:$/{N;/holdfast\/config: /d}'
}

generate() { # DEPLOY-FOLDER
    local base=$1/kubernetes/base operator=$1/prometheus-operator templates=$scratch/rendered/holdfast/templates file
    render "${released_values[@]}" --output-dir "$scratch/rendered" >/dev/null
    mkdir -p "$base" "$operator"

    for file in controller coordinator monitor network_policies recovery worker; do
        for_kustomize "$templates/$file.yaml" >"$base/$file.yaml"
    done
    for file in rules service_monitor; do
        for_kustomize "$templates/monitoring/$file.yaml" >"$operator/$file.yaml"
    done
    # Overlays replace this file in the ConfigMap that Kustomize makes of it.
    sed -n 's/^    //p' "$templates/configs.yaml" >"$base/recovery_config.json"
}

check_generated_files() {
    local file
    generate "$scratch/deploy"
    while read -r file; do
        diff -u "$file" "$scratch/$file" || fail "$file is out of date. Run: scripts/kubernetes.sh generate"
    done < <(cd "$scratch" && find deploy -type f)
}

# If the count changed anything else, pods might restart for it, and deploy/kubernetes/five would differ from the chart.
check_count() {
    local changes
    render --set image.repository=holdfast --set replicas=3 >"$scratch/three"
    render --set image.repository=holdfast --set replicas=5 >"$scratch/five"
    changes=$(diff "$scratch/three" "$scratch/five" | sed -n 's/^> *//p' || true)
    [ "$changes" = $'holdfast/replicas: "5"\nreplicas: 5' ] || fail "The count must change only two lines, but it changes: $changes"
}

check_every_pod_is_placed() {
    local pods tolerations
    render --values "$example" >"$scratch/example"
    pods=$(grep -c 'enableServiceLinks:' "$scratch/example")
    tolerations=$(grep -c 'key: dedicated' "$scratch/example")
    [ "$tolerations" = "$pods" ] || fail "Only $tolerations of $pods pods have the toleration of allPods."
    grep -q 'kubernetes.io/arch: arm64' "$scratch/example" || fail "The pool arm does not select its architecture."
}

check_variable_is_replaced() {
    local count
    count=$(render --set 'image.repository=holdfast,monitor.env[0].name=HOLDFAST_CA,monitor.env[0].value=/mine' \
        --show-only templates/monitor.yaml | grep -c 'name: HOLDFAST_CA$')
    [ "$count" = 1 ] || fail "A variable that the chart and the user both set appears $count times."
}

check_wrong_values() {
    local case expected values
    for case in "${wrong_values[@]}"; do
        read -r expected values <<<"$case"
        if render --set image.repository=holdfast --set "$values" >/dev/null 2>"$scratch/refusal"; then
            fail "The chart accepts $values."
        fi
        grep -qF "$expected" "$scratch/refusal" || fail "The error for $values does not name $expected: $(cat "$scratch/refusal")"
    done
}

command -v helm >/dev/null || fail "helm is missing. Install it, for example from conda-forge's package kubernetes-helm."
case "$*" in
    generate)
        copy_into_chart
        generate deploy
        ;;
    check)
        helm lint "$chart" --strict --quiet --kube-version 1.34.0 --values "$example"
        check_generated_files
        check_count
        check_every_pod_is_placed
        check_variable_is_replaced
        check_wrong_values
        ;;
    example) render --values "$example" ;;
    *) fail "usage: scripts/kubernetes.sh generate | check | example" ;;
esac
