#!/usr/bin/env bash
# check-abi.sh PROGRAM...: fails, with the reasons, if a program needs anything that the oldest supported system lacks.
set -euo pipefail
shopt -s inherit_errexit
# shellcheck source=deploy/release/platform.sh
. "$(dirname "$0")/platform.sh"
: "${1:?a program}"

is_at_most() { printf '%s\n' "$1" "$2" | sort --check=quiet --version-sort; }

problems_of() {
  local arch elf name alignment
  arch=$(arch_of "$1")
  elf=$(LC_ALL=C readelf --wide --program-headers --dynamic --version-info "$1")
  [[ $elf == *'Name: GLIBC_'* ]] || echo "has no readable symbol versions"

  sed -nE 's/.*(Shared library: \[|program interpreter: )(.*)\]$/\2/p' <<<"$elf" | while read -r name; do
    case $name in
      libc.so.6 | libm.so.6 | libdl.so.2 | librt.so.1 | libpthread.so.0 | libutil.so.1 | libgcc_s.so.1) ;;
      ld-linux-x86-64.so.2 | /lib64/ld-linux-x86-64.so.2 | ld-linux-aarch64.so.1 | /lib/ld-linux-aarch64.so.1) ;;
      *) echo "needs the library $name" ;;
    esac
  done
  awk '$2 == "Name:" { print $3 }' <<<"$elf" | sort -uV | while read -r name; do
    case $name in
      GLIBC_[0-9]*) is_at_most "$name" "GLIBC_$GLIBC" ;;
      GCC_[0-9]*) is_at_most "$name" "GCC_$LIBGCC" ;;
      *) false ;;
    esac || echo "needs the symbol version $name"
  done
  sed -nE 's/.*Library r(un)?path: \[(.*)\]$/has the run path \2/p' <<<"$elf"

  # RHEL 8 on ARM64 has pages of 64 KiB.
  awk '$1 == "LOAD" { print $NF }' <<<"$elf" | sort -u | while read -r alignment; do
    [ "$arch" != arm64 ] || ((alignment >= 65536)) || echo "is not aligned for pages of 64 KiB"
  done
}

is_portable=true
for program; do
  problems=$(problems_of "$program")
  [ -n "$problems" ] || continue
  while read -r problem; do echo "$program $problem" >&2; done <<<"$problems"
  is_portable=false
done
$is_portable || fail "the programs must run on a minimal system with glibc $GLIBC; build them with: make dist-programs"
