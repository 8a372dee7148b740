#!/bin/bash
# Generates three manifests from the chart, with `helm` or $HELM: packaging/manifests.sh [DIRECTORY]
set -euo pipefail
packaging=$(dirname "$(realpath "$0")")
out=${1:-$packaging/kubernetes}

# generate DESCRIPTION VALUES TEMPLATE…
generate() {
    local templates=("${@:3}")
    echo "# $1: see docs/operate/kubernetes.md."
    echo "# Generated from the chart by packaging/manifests.sh."
    # A manifest can be applied in any namespace.
    "${HELM:-helm}" template tenure "$packaging/chart" --kube-version=1.34.0 --namespace=all-namespaces \
        --set="$2" "${templates[@]/#/--show-only=templates/}" |
        sed '/^# Source: /d; /^$/d; /^  namespace: /d; /namespaceSelector: /d; /helm.sh\/resource-policy/d'
}

first="Set the image and create the secrets first"
generate "Three nodes with a volume each. $first" replicas=3 {storage-kind,service,cluster}.yaml >"$out/cluster.yaml"
generate "Several servers over one database. $first" replicas=2,database.existingSecret=tenure-database \
    {storage-kind,service,database}.yaml >"$out/database.yaml"
generate "Admission policies for the nodes of all namespaces" replicas=3 update-policy.yaml >"$out/policy.yaml"
