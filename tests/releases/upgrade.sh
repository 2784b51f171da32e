#!/usr/bin/env bash
# `make upgrade-test`: upgrades a cluster from a git revision, or from a folder of programs, to the working tree.
set -euo pipefail
cd "$(dirname "$0")/../.."
from=${1:?which revision or folder?}
from=${from/#\~\//$HOME/}

if [ -x "$from/dm-master" ] && [ -x "$from/dm-worker" ] && [ -x "$from/dmctl" ]; then
  programs=$(realpath "$from")
elif commit=$(git rev-parse --quiet --verify "$from^{commit}"); then
  # Cargo compares modification times, so the two trees must not share a target directory, and tar must renew the times.
  old=${DM_CACHE:?run this through make}/upgrade-from
  if [ "$(cat "$old/tree/.commit" 2>/dev/null)" != "$commit" ]; then
    rm -rf "$old/tree"
    mkdir -p "$old/tree"
    git archive "$commit" | tar -x --touch -C "$old/tree"
    echo "$commit" >"$old/tree/.commit"
  fi
  echo "building $commit in $old, which you can delete afterwards"
  (cd "$old/tree" && CARGO_TARGET_DIR=$old/target CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false DM_GIT_COMMIT=$commit \
    cargo build --locked -p dm-master -p dm-worker -p dmctl)
  programs=$old/target/debug
else
  echo "$from is neither a git revision nor a folder with dm-master, dm-worker and dmctl" >&2
  exit 2
fi

echo "upgrading from:"
"$programs/dm-master" -V
cargo build --locked --workspace --bin dm-master --bin dm-worker --bin dmctl --test cases
DM_UPGRADE_FROM=$programs RUST_LIB_BACKTRACE=0 cargo test --locked --workspace --test cases upgrade::rolling:: -- \
  --nocapture --test-threads 1 ${TIDB_SERVER:+--include-ignored}
