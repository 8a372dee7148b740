#!/bin/sh
# Runs a command in namespaces of its own: it reaches no network, and all its processes and mounts end with it.
exec unshare --mount --net --pid --cgroup --fork --kill-child --mount-proc sh -ec '
    mount -t tmpfs tmpfs /run
    # systemd-nspawn then uses version 2 of control groups, whichever this machine has.
    mount -t tmpfs tmpfs /sys/fs/cgroup
    mount -t cgroup2 cgroup2 /sys/fs/cgroup
    "$@"' sh "$@"
