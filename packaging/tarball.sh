#!/bin/bash
# Makes the tarball for /usr/local and prints its path: packaging/tarball.sh [PROGRAM]
# shellcheck source=packaging/prepare.sh
source "$(dirname "$0")/prepare.sh"

name=tenure-$version-$arch-linux
cd "$work" || exit
install_into "$name"
sed -i 's|/usr/bin/tenure|/usr/local/bin/tenure|' "$name/lib/systemd/system/tenure.service"

# Without entries for directories, so that tar does not change the owner and mode of those that exist.
find "$name" -type f | sort | tar --create --gzip --owner=0 --group=0 --files-from=- --file="$out/$name.tar.gz"
echo "$out/$name.tar.gz"
