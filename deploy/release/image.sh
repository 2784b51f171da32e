#!/usr/bin/env bash
# image.sh DIST: builds the image dm:release from the archive of `make dist`, so that both contain the same programs.
set -euo pipefail
dist=$(realpath "$1")
cd "$(dirname "$0")/../.."
(cd "$dist" && sha256sum --check --quiet SHA256SUMS)
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
mkdir -p "$stage/src/target/release"
tar -C "$stage/src/target/release" -xf "$dist"/dm-[0-9]*-linux-"$(dpkg --print-architecture)".tar.gz --strip-components=2 --wildcards '*/bin/*'

# A named context replaces the Dockerfile's stage of that name.
docker build --build-context build="$stage" --file deploy/docker/Dockerfile --tag dm:release .
for program in dm-master dm-worker dm-proxy dmctl; do docker run --rm --network none dm:release $program -V; done
