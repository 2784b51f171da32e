#!/usr/bin/env bash
# check-abi.sh accepts a plain program, and names each kind of defect. Needs the compilers of `make dist-programs`.
set -euo pipefail
release=$(realpath "$(dirname "$0")/../../deploy/release")
# shellcheck source=deploy/release/platform.sh
. "$release/platform.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
cc=$TOOLCHAIN/bin/aarch64-conda-linux-gnu-gcc
echo 'int f(void); int main(void) { return f(); }' >main.c
echo 'int f(void) { return 0; }' >f.c

# expect RESULT LIBRARY VERSION LINKER_FLAG...: checks a program that needs this symbol version of the library.
expect() {
  local result
  echo "$3 { f; };" >versions
  "$cc" -shared -nostdlib -Wl,-soname,"$2",--version-script,versions f.c -o f.so
  "$cc" main.c f.so "${@:4}" -o program
  result=$("$release/check-abi.sh" program 2>&1) && result=accepted
  [[ $result == *"$1"* ]] || fail "${*:2}: expected \"$1\", got: $result"
}
expect accepted libm.so.6 GLIBC_2.28
expect accepted libm.so.6 GLIBC_2.9
expect accepted libgcc_s.so.1 GCC_7.0.0
expect 'version GLIBC_2.29' libm.so.6 GLIBC_2.29
expect 'version GLIBC_ABI_DT_RELR' libm.so.6 GLIBC_ABI_DT_RELR
expect 'version GCC_12.0.0' libgcc_s.so.1 GCC_12.0.0
expect 'library libstdc++.so.6' libstdc++.so.6 GLIBCXX_3.4
expect 'library /opt/ld.so' libm.so.6 GLIBC_2.28 -Wl,--dynamic-linker,/opt/ld.so
expect 'run path /opt' libm.so.6 GLIBC_2.28 -Wl,-rpath,/opt
expect '64 KiB' libm.so.6 GLIBC_2.28 -Wl,-z,max-page-size=4096
! "$release/check-abi.sh" main.c 2>/dev/null || fail "a text file was accepted"
echo "abi: passed"
