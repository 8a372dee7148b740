#!/bin/sh
# Builds the executable without any shared library and copies it to FILE. ARCH is x86_64 or aarch64; the default is
# that of this machine.
set -eu

out=$(realpath --canonicalize-missing "${1:?usage: packaging/static.sh FILE [ARCH]}")
case ${2:-$(uname -m)} in
    x86_64 | amd64) arch=x86_64 ;;
    aarch64 | arm64) arch=aarch64 ;;
    *) arch=${2:-$(uname -m)} ;;
esac
cd "$(dirname "$0")/.."

musl_gcc=musl-gcc
if [ "$arch" != "$(uname -m)" ]; then
    musl_gcc=$arch-linux-musl-gcc
    if ! command -v "$arch-linux-gnu-gcc" >/dev/null; then
        echo "$0: the cross compiler $arch-linux-gnu-gcc is missing: see docs/design/releases.md" >&2
        exit 1
    fi
    export RUSTFLAGS="${RUSTFLAGS:-} -C linker=$arch-linux-gnu-gcc"
fi

if command -v "$musl_gcc" >/dev/null && rustup target add "$arch-unknown-linux-musl"; then
    target=$arch-unknown-linux-musl
    # musl-gcc compiles the C in the crypto library and the allocator. It must not become the linker as well: the
    # executable would then want /lib/ld-musl-*.so.1, which an empty image does not have.
    export "CC_${arch}_unknown_linux_musl=$musl_gcc"
else
    echo "$0: $musl_gcc or Rust's target for musl is missing, so glibc is linked in" >&2
    # The explicit target keeps the flag away from build scripts and macros.
    target=$arch-unknown-linux-gnu
    export RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static"
    [ "$arch" = "$(uname -m)" ] || rustup target add "$target"
fi

cargo build --profile dist --locked --package tenure-cli --bin tenure --target "$target"
mkdir -p "$(dirname "$out")"
cp "${CARGO_TARGET_DIR:-target}/$target/dist/tenure" "$out"

# A file that still asks for a loader would only fail in the image.
if readelf --program-headers "$out" | grep -q INTERP; then
    echo "$0: $out is linked dynamically" >&2
    exit 1
fi
