#!/usr/bin/env bash
# build.sh OUT ARCH...: builds the programs of a release into OUT/ARCH, for amd64 or arm64. Runs on x86-64.
#
# GCC comes from conda-forge, and links with the oldest supported glibc. Rust is your own, from rustup.
# RocksDB and libstdc++ are linked statically.
# docs/development/releasing.md gives the reasons.
set -euo pipefail
out=$(realpath -m "$1")
shift
cd "$(dirname "$0")/../.."
. deploy/release/platform.sh
gcc=14.3.0
level=${CARGO_PROFILE_RELEASE_OPT_LEVEL:-3}
programs=(dm-master dm-worker dm-proxy dmctl)

# is_ready FOLDER INPUTS: whether the folder was finished from these inputs. Removes it otherwise.
is_ready() { [ "$(cat "$1/ready" 2>/dev/null)" = "$2" ] || { rm -rf "$1"; false; }; }

packages=(gxx_impl_linux-{64,aarch64}"=$gcc" sysroot_linux-{64,aarch64}"=$GLIBC")
if ! is_ready "$TOOLCHAIN" "${packages[*]}"; then
  [ "$(uname -m)" = x86_64 ] || fail "releases are built on x86-64; for this machine, run: make release"
  installer=$(type -P micromamba || type -P mamba || type -P conda) ||
    fail "the compilers for glibc $GLIBC need micromamba, mamba or conda; for this machine's glibc, run: make release"
  echo "release: installing GCC $gcc from conda-forge into $TOOLCHAIN" >&2
  "$installer" create -y -q -p "$TOOLCHAIN" --override-channels -c conda-forge "${packages[@]}"
  # With conda's specs, GCC writes the toolchain's folder into each program as a run path.
  rm "$TOOLCHAIN"/lib/gcc/*/"$gcc"/specs
  echo "${packages[*]}" >"$TOOLCHAIN/ready"
fi

export PATH=$TOOLCHAIN/bin:$PATH CARGO_TARGET_DIR=$RELEASE_CACHE/target
# Always both, so that the architectures share their build scripts and macros.
for cpu in x86_64 aarch64; do
  tools=$cpu-conda-linux-gnu target=${cpu}_unknown_linux_gnu
  export "CC_$target=$tools-gcc" "CXX_$target=$tools-g++" "AR_$target=$tools-ar" "CARGO_TARGET_${target^^}_LINKER=$tools-gcc" \
    "BINDGEN_EXTRA_CLANG_ARGS_$target=--sysroot='$TOOLCHAIN/$tools/sysroot'"
done

for arch; do
  cpu=$(cpu_of "$arch")
  tools=$cpu-conda-linux-gnu target=$cpu-unknown-linux-gnu
  rustup target add "$target"
  # The inputs are in the folder's name, because cargo notices only a new ROCKSDB_LIB_DIR, not a new library in it.
  inputs=$({ echo "$gcc $GLIBC $level"; grep -A1 '^name = "librocksdb-sys"' Cargo.lock; cat .ci/compile-rocksdb; } | sha256sum)
  rocksdb=$RELEASE_CACHE/rocksdb-$arch-${inputs:0:12}
  if ! is_ready "$rocksdb" "$inputs"; then
    echo "release: compiling RocksDB for $arch" >&2
    CC=$tools-gcc CXX=$tools-g++ .ci/compile-rocksdb "$rocksdb/build" "$level"
    "$tools-ar" rcs "$rocksdb/librocksdb.a" "$rocksdb"/build/*.cc.o
    # The linker searches this folder first, and so never finds the shared libstdc++.
    ln -s "$("$tools-g++" -print-file-name=libstdc++.a)" "$rocksdb"
    rm -r "$rocksdb/build"
    echo "$inputs" >"$rocksdb/ready"
  fi
  ROCKSDB_LIB_DIR=$rocksdb ROCKSDB_STATIC=1 cargo build --locked --release --target "$target" "${programs[@]/#/--package=}"
  install -D -t "$out/$arch" "${programs[@]/#/$CARGO_TARGET_DIR/$target/release/}"
done
