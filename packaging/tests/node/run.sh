#!/bin/bash
# Runs a command on a node with Docker and Kubernetes, as root and for at most two hours: run.sh TOOLS COMMAND…
# The node has namespaces and control groups of its own, reaches no network, and ends with the command.
set -euo pipefail
umask 022

node=$(dirname "$(realpath "$0")")
tools=$(realpath "$1")
shift
groups=()

create_group() {
    mkdir "$1/tenure-node-$$"
    groups+=("$1/tenure-node-$$")
    # A new set of version 1 has no processors and no memory.
    [[ ! -f $1/cpuset.mems ]] || cp "$1"/cpuset.{cpus,mems} "${groups[-1]}"
}

clean_up() {
    # This signal tells `timeout` that the time is over.
    jobs -pr | xargs --no-run-if-empty kill -ALRM || true
    for group in "${groups[@]}"; do
        # A group is busy until its processes have ended.
        for _ in {1..300}; do
            find "$group" -depth -type d -delete 2>/dev/null && continue 2
            sleep 0.1
        done
        echo "$0: cannot remove $group" >&2
    done
}

trap clean_up EXIT
if [[ -f /sys/fs/cgroup/cgroup.controllers ]]; then
    # In version 2, a group that has processes cannot pass controllers on.
    create_group /sys/fs/cgroup
else
    while IFS=: read -r _ controllers own; do
        hierarchy=${controllers#name=}
        parent=/sys/fs/cgroup/${hierarchy:-unified}$own
        [[ ! -d $parent ]] || create_group "$parent"
    done </proc/self/cgroup
fi

# Only the first process joins the groups, which then become the roots of its namespace.
# shellcheck disable=SC2016
join='while [ "$1" != -- ]; do echo 0 >"$1/cgroup.procs"; shift; done; exec unshare --cgroup "$@"'
env -i HOME=/run/node LANG=C.UTF-8 TERM="${TERM:-dumb}" TOOLS="$tools" \
    PATH="/run/node/bin:$tools/conda/bin:$tools/debian/usr/bin:$tools/debian/usr/sbin:$PATH:/usr/sbin" \
    timeout --foreground --signal=KILL 2h unshare --mount --net --pid --uts --ipc --fork --kill-child \
    sh -ec "$join" sh "${groups[@]}" -- "$node/init.sh" "$@" <&0 &
wait $!
