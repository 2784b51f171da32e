#!/usr/bin/env bash
# The last step of `make install`: deploy/install.sh PROGRAMS PREFIX
#
# dm-master is linked with the RocksDB in the build cache, by its absolute path (.ci/rocksdb). The installed dm-master gets
# a copy of it and of the libraries beside it, and finds them relative to itself.
set -euo pipefail
programs=${1:?the folder with the built programs}
prefix=${2:?the prefix}
patchelf=${DM_CACHE:-$HOME/.cache/dm}/rocksdb/bin/patchelf
[ -x "$patchelf" ] || patchelf=patchelf

mkdir -p "$prefix/bin" "$prefix/lib/dm"
prefix=$(cd "$prefix" && pwd)
install -m 755 "$programs"/{dm-master,dm-worker,dm-proxy,dmctl} "$prefix/bin"

rocksdb=$("$patchelf" --print-needed "$programs/dm-master" | sed -n '\|^/.*/librocksdb|p')
if [ -n "$rocksdb" ]; then
  install -m 644 "$rocksdb" "$prefix/lib/dm/librocksdb.so"
  ldd "$rocksdb" | while read -r name _ path; do
    [[ $path != "${rocksdb%/*}"/* ]] || install -m 644 "${path% (*}" "$prefix/lib/dm/$name"
  done
  "$patchelf" --replace-needed "$rocksdb" librocksdb.so "$prefix/bin/dm-master"
  "$patchelf" --set-rpath '$ORIGIN/../lib/dm' "$prefix/bin/dm-master"
fi
"$prefix/bin/dm-master" --version >/dev/null

echo "Installed dmctl, dm-master, dm-worker and dm-proxy in $prefix/bin."
[ "$(command -v dmctl)" -ef "$prefix/bin/dmctl" ] || echo "Put them on your PATH: export PATH=\"$prefix/bin:\$PATH\""
echo "Next: dmctl migrate mysql://USER@SOURCE:3306/DATABASE mysql://USER@TARGET:3306"
