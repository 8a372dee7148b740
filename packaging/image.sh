#!/bin/bash
# Makes the container image as a file for `docker load` and prints its path: packaging/image.sh [PROGRAM]
# It needs no container engine and no registry. Without user namespaces, set BUILDAH="sudo buildah".
# shellcheck source=packaging/prepare.sh
source "$(dirname "$0")/prepare.sh"
require buildah buildah

tree=$(OUT=$work "$packaging/image-tree.sh" "$program")
# The last stage of the Dockerfile, with this tree in place of the stages that compile.
sed -n '/ AS production$/,$p' "$packaging/../Dockerfile" >"$work/Dockerfile"
touch "$work/image.tar"
# Only Docker's format has a health check.
${BUILDAH:-buildah} build --quiet --format docker --arch "$debian_arch" --build-context "tree=$tree" \
    --tag "docker-archive:$work/image.tar:tenure:$version" "$work" >/dev/null

package=$out/tenure-$version-$arch-image.tar.gz
gzip <"$work/image.tar" >"$package"
echo "$package"
