#!/bin/sh
# Builds the static executable with profile-guided optimisation, and copies it to FILE. LLVM_PROFDATA must have the
# version of LLVM that `rustc -vV` prints.
set -eu

out=${1:?usage: packaging/optimised.sh FILE}
packaging=$(dirname "$0")
profdata=${LLVM_PROFDATA:-llvm-profdata}
# Fails before the first build, which takes long.
"$profdata" --version >/dev/null
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

RUSTFLAGS="${RUSTFLAGS:-} -C profile-generate" "$packaging/static.sh" "$work/tenure"
LLVM_PROFILE_FILE="$work/%m.profraw" PYTHONPATH="$packaging/../testing/harness" \
    python3 "$packaging/training.py" "$work/tenure"
"$profdata" merge --output "$work/tenure.profdata" "$work"/*.profraw
RUSTFLAGS="${RUSTFLAGS:-} -C profile-use=$work/tenure.profdata" "$packaging/static.sh" "$out"
