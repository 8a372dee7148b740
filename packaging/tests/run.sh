#!/bin/sh
# Runs the tests as root. `cargo xtask packages` calls it: run.sh PYTHON DIRECTORY_OF_PACKAGES [ARGUMENTS_FOR_PYTEST]
set -eu
umask 022

python=$(realpath --no-symlinks "$1")
packages=$(realpath "$2")
shift 2
cd "$(dirname "$0")/.."
work=$(mktemp --directory)
trap 'rm -rf --one-file-system "$work"' EXIT

# Kept for the next run.
debian=$(dirname "$packages")/bookworm.tar
if [ ! -f "$debian" ]; then
    unshare --mount mmdebstrap --variant=apt --include=systemd-sysv,dbus,sudo bookworm "$work/debian.tar"
    mv "$work/debian.tar" "$debian"
fi

# Three at a time, because most tests wait for timers.
env -i PATH=/usr/sbin:/usr/bin LANG=C.UTF-8 PYTHONDONTWRITEBYTECODE=1 PACKAGES="$packages" DEBIAN="$debian" \
    "$python" -m pytest --dist=worksteal --tx="3*popen//python=tests/isolate.sh '$python'" --basetemp="$work/tests" "$@"
