#!/bin/bash
# Makes the Debian package and prints its path: packaging/deb.sh [PROGRAM]
# shellcheck source=packaging/prepare.sh
source "$(dirname "$0")/prepare.sh"
require dpkg-deb dpkg

mkdir "$work/root"
cd "$work/root" || exit
install_into usr
mv usr/share/zsh/{site-functions,vendor-completions}
install -D -m 644 "$packaging/tenure.toml" etc/tenure/tenure.toml
install -m 644 "$packaging/debian/copyright" usr/share/doc/tenure/
# For dpkg, 1.0.0~rc.1 is older than 1.0.0, and 1.0.0-rc.1 is newer.
version=${version/-/\~}
# Debian's policy asks for an address. Whoever publishes the package sets DEBEMAIL.
maintainer="${DEBFULLNAME:-The Tenure authors} <${DEBEMAIL:-nobody@example.org}>"
gzip -9n >usr/share/doc/tenure/changelog.gz <<END
tenure ($version) unstable; urgency=medium

  * Tenure $version. The changes are in the history of its repository.

 -- $maintainer  $(date --rfc-email --utc --date="@${SOURCE_DATE_EPOCH:-$(date +%s)}")
END
size=$(du --summarize --apparent-size --block-size=1K . | cut -f1)

depends="systemd | systemd-standalone-sysusers | systemd-sysusers"
if ! is_static; then
    glibc=$(readelf --version-info "$program" | grep -oP 'GLIBC_\K[0-9.]+' | sort --version-sort | tail -1)
    depends+=", libc6 (>= $glibc), libgcc-s1"
fi

install -D -m 755 -t DEBIAN "$packaging"/debian/{postinst,prerm,postrm}
echo /etc/tenure/tenure.toml >DEBIAN/conffiles
find usr -type f -exec md5sum {} + | sort -k2 >DEBIAN/md5sums
cat >DEBIAN/control <<END
Package: tenure
Version: $version
Architecture: $debian_arch
Maintainer: $maintainer
Installed-Size: $size
Depends: $depends
Recommends: ca-certificates
Section: net
Priority: optional
Description: distributed lock service with fencing tokens
 Tenure makes sure that only one program at a time runs a job or changes a
 record, on any number of machines. This package has the command line and the
 server, which it starts on 127.0.0.1:7420.
END

package=$out/tenure_${version}_$debian_arch.deb
dpkg-deb --root-owner-group -Zxz --build . "$package" >/dev/null
echo "$package"
