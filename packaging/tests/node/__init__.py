"""The tests of `cargo xtask kubernetes`, which run on the node that `run.sh` starts."""
