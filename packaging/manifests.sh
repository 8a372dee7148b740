#!/bin/bash
# Generates the two manifests from the chart, with `helm` or $HELM: packaging/manifests.sh [DIRECTORY]
set -euo pipefail
packaging=$(dirname "$(realpath "$0")")
out=${1:-$packaging/kubernetes}

# generate DESCRIPTION [FLAG…]
generate() {
    echo "# $1. Set the image and create the secrets first: see docs/operate/kubernetes.md."
    echo "# Generated from the chart by packaging/manifests.sh."
    # A manifest can be applied in any namespace.
    "${HELM:-helm}" template tenure "$packaging/chart" --kube-version=1.34.0 --namespace=all-namespaces \
        --set=existingSecret=tenure,tls.existingSecret=tenure-tls "${@:2}" |
        sed '/^# Source: /d; /^$/d; /namespaceSelector: /d'
}

generate "Three nodes with a volume each" >"$out/cluster.yaml"
generate "Several servers over one database" --set=replicas=2,database.existingSecret=tenure-database >"$out/database.yaml"
