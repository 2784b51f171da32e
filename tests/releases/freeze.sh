#!/usr/bin/env bash
# `make freeze-formats`: records what this build stores, as test input for all later ones. The recording is named after the version
# in Cargo.toml, unless RECORDING gives another name, such as that of a commit.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../.."
version=${1:-$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)}
folder=tests/releases/$version
if [ -e "$folder" ] || [ -n "$(git log -1 --format=%h -- "$folder")" ]; then
  echo "$folder is frozen. Users have such data, so the program must keep reading it." >&2
  exit 1
fi

recording=$(mktemp -d)
trap 'rm -rf "$recording"' EXIT
cargo build --locked --workspace --bin dm-master --bin dm-worker --bin dmctl --test cases --example stored-names
DM_RECORD_TO=$recording cargo test --locked --workspace --test cases -- upgrade::record:: upgrade::migrations::record::
"${CARGO_TARGET_DIR:?run this through make}/debug/examples/stored-names" >"$recording/names.txt"
mkdir "$folder"
cp "$recording"/{cluster.tar.gz,migrate.tar.gz,names.txt} master/raft/src/codec/tests/golden_*.txt "$folder"
echo "Add (\"$version\", \"$(cd "$folder" && sha256sum -- * | sha256sum | cut -c-64)\") to RELEASES in tests/cases/upgrade/releases.rs."
