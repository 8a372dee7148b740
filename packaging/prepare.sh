# shellcheck shell=bash disable=SC2034
# The start of each script that makes a package: `SCRIPT [PROGRAM]`. Builds the static program unless one is given, and
# sets $program, $version, $arch, $debian_arch, $packaging, $out (for the package) and $work (deleted at the end).
set -euo pipefail
umask 022
export LC_ALL=C

fail() {
    echo "$0: $*" >&2
    exit 1
}

# require COMMAND DEBIAN_PACKAGE
require() {
    command -v "$1" >/dev/null || fail "$1 is missing: apt-get install $2"
}

is_static() {
    [[ $(readelf --program-headers "$program") != *INTERP* ]]
}

run_program() {
    if [[ $arch == "$(uname -m)" ]]; then
        "$program" "$@"
    else
        require "qemu-$arch" qemu-user
        "qemu-$arch" "$program" "$@"
    fi
}

# install_licenses DIRECTORY
install_licenses() {
    install -D -m 644 -t "$1" "$packaging"/../LICENSE-{APACHE,MIT}
    python3 "$packaging/licenses.py" "$arch-unknown-linux-gnu" >"$1/LICENSE-THIRD-PARTY"
}

# install_into PREFIX: the files that the Debian package and the tarball share.
install_into() {
    install -D -m 755 "$program" "$1/bin/tenure"
    install -D -m 644 "$packaging/tenure.service" "$1/lib/systemd/system/tenure.service"
    install -D -m 644 "$packaging/tenure.sysusers.conf" "$1/lib/sysusers.d/tenure.conf"
    mkdir -p "$1"/share/{bash-completion/completions,zsh/site-functions,fish/vendor_completions.d}
    run_program completions bash >"$1/share/bash-completion/completions/tenure"
    run_program completions zsh >"$1/share/zsh/site-functions/_tenure"
    run_program completions fish >"$1/share/fish/vendor_completions.d/tenure.fish"
    run_program man-pages "$1/share/man/man1"
    gzip -9 --no-name "$1"/share/man/man1/*
    install_licenses "$1/share/doc/tenure"
    install -m 644 "$packaging/../CHANGELOG.md" "$1/share/doc/tenure"
    install -D -m 644 -t "$1/share/doc/tenure/examples" "$packaging"/{tenure.toml,../docs/{alerts.yml,grafana.json}}
}

[[ $# -le 1 && ${1:-} != -* ]] || fail "usage: [OUT=DIRECTORY] $0 [PROGRAM]"
require readelf binutils
require python3 python3
packaging=$(dirname "$(realpath "$0")")
out=$(realpath --canonicalize-missing "${OUT:-$packaging/../target/packages}")
work=$(mktemp --directory)
trap 'rm -rf "$work"' EXIT

[[ $# == 1 ]] || "$packaging/static.sh" "$work/tenure"
program=$(realpath --canonicalize-missing "${1:-$work/tenure}")
[[ -f $program && -x $program ]] || fail "$program is not an executable file"
case $(readelf --file-header "$program" 2>&1) in
    *X86-64*) arch=x86_64 debian_arch=amd64 ;;
    *AArch64*) arch=aarch64 debian_arch=arm64 ;;
    *) fail "$program is not a program for 64-bit x86 or ARM" ;;
esac
description=$(run_program --version)
read -r name version _ <<<"$description"
[[ $name == tenure ]] || fail "$program is not tenure"
mkdir -p "$out"
