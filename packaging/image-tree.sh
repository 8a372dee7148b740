#!/bin/bash
# Makes the file tree of the container image and prints its path: packaging/image-tree.sh [PROGRAM]
# In the image, the content of `files` belongs to root, and that of `volumes` to the server's user.
# shellcheck source=packaging/prepare.sh
source "$(dirname "$0")/prepare.sh"

authorities=(/usr/share/ca-certificates/mozilla/*.crt)
[[ -f ${authorities[0]} ]] || fail "the CA certificates are missing: apt-get install ca-certificates"

rm -rf "$out/image-tree"
mkdir -p "$out"/image-tree/{files/{bin,etc/ssl/certs,etc/tenure},volumes/data}
chmod 700 "$out/image-tree/volumes/data"
cd "$out/image-tree/files" || exit

install -m 755 "$program" tenure
ln -s ../tenure bin/tenure
# DoubleDutch's program, and the health check in its compose file.
ln -s tenure server
ln -s ../tenure bin/curl
if ! is_static; then
    ldd tenure | grep -o '/[^ ]*' | xargs cp --dereference --parents --target-directory=.
fi

# Not the bundle in /etc, which also has the private authorities of this machine.
awk 1 "${authorities[@]}" >etc/ssl/certs/ca-certificates.crt
# A file and not a variable, so that a mounted configuration can replace it.
printf '[server]\nlisten = ["0.0.0.0:7420"]\n' >etc/tenure/tenure.toml
install_licenses usr/share/doc/tenure
echo "$out/image-tree"
