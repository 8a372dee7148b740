#!/bin/bash
# Makes the Debian packages `tenure` and `tenure-client`, and prints their paths: packaging/deb.sh [PROGRAM]
# shellcheck source=packaging/prepare.sh
source "$(dirname "$0")/prepare.sh"
require dpkg-deb dpkg

# For dpkg, 1.0.0~rc.1 is older than 1.0.0, and 1.0.0-rc.1 is newer.
version=${version/-/\~}
# Debian's policy asks for an address. Whoever publishes the package sets DEBEMAIL.
maintainer="${DEBFULLNAME:-The Tenure authors} <${DEBEMAIL:-nobody@example.org}>"
libraries=
if ! is_static; then
    glibc=$(readelf --version-info "$program" | grep -oP 'GLIBC_\K[0-9.]+' | sort --version-sort | tail -1)
    libraries="libc6 (>= $glibc), libgcc-s1"
fi

# build NAME OTHER_PACKAGE DEPENDS SUMMARY CONTENT: packs the working directory.
# Both packages have the program. With Conflicts and Replaces, `dpkg -i` of one removes the other.
build() {
    gzip -9n >"usr/share/doc/$1/changelog.gz" <<END
$1 ($version) unstable; urgency=medium

  * Tenure $version. The changes are in CHANGELOG.md, beside this file.

 -- $maintainer  $(date --rfc-email --utc --date="@${SOURCE_DATE_EPOCH:-$(date +%s)}")
END
    mkdir -p DEBIAN
    find usr -type f -exec md5sum {} + | sort -k2 >DEBIAN/md5sums
    # A static program without the service depends on nothing.
    sed '/^Depends: $/d' >DEBIAN/control <<END
Package: $1
Version: $version
Architecture: $debian_arch
Maintainer: $maintainer
Installed-Size: $(du --summarize --apparent-size --block-size=1K --exclude=DEBIAN . | cut -f1)
Depends: $3
Recommends: ca-certificates
Conflicts: $2
Replaces: $2
Section: net
Priority: optional
Description: $4
 Tenure makes sure that only one program at a time runs a job or changes a
 record, on any number of machines. This package has the command line and
 $5
END
    local package=$out/${1}_${version}_$debian_arch.deb
    dpkg-deb --root-owner-group -Zxz --build . "$package" >/dev/null
    echo "$package"
}

mkdir "$work/root"
cd "$work/root" || exit
install_into usr
mv usr/share/zsh/{site-functions,vendor-completions}
install -m 644 "$packaging/debian/copyright" usr/share/doc/tenure/
install -D -m 644 "$packaging/tenure.toml" etc/tenure/tenure.toml
install -D -m 755 -t DEBIAN "$packaging"/debian/{postinst,prerm,postrm}
echo /etc/tenure/tenure.toml >DEBIAN/conffiles
build tenure tenure-client "systemd | systemd-standalone-sysusers | systemd-sysusers${libraries:+, $libraries}" \
    "distributed lock service with fencing tokens" "the server, which it starts on 127.0.0.1:7420."

rm -r DEBIAN etc usr/lib usr/share/doc/tenure/examples
mv usr/share/doc/tenure{,-client}
build tenure-client tenure "$libraries" \
    "distributed lock service with fencing tokens (client)" "starts no server."
