#!/bin/sh
# Puts Docker, Kubernetes and Helm into a directory, unless they are there: install.sh DIRECTORY
# $KUBERNETES_VERSION selects another version than 1.34.
set -eu

tools=$(realpath --canonicalize-missing "$1")
version=${KUBERNETES_VERSION:-1.34}
# Another version of this script may need other programs.
! cmp --silent "$0" "$tools/install-$version.sh" || exit 0
rm -rf "$tools"
mkdir -p "$tools"

# Only unpacked, because an installation would start Docker on this machine, and change its firewall.
env --chdir="$tools" apt-get download --quiet=2 \
    busybox-static containerd containernetworking-plugins docker.io docker-registry runc
for package in "$tools"/*.deb; do
    dpkg-deb --extract "$package" "$tools/debian"
    rm "$package"
done
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$tools/conda" \
    kubernetes-server="$version" kubernetes-client="$version" kubernetes-helm=4 coredns etcd docker-compose
cp "$0" "$tools/install-$version.sh"
