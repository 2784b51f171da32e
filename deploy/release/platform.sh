# shellcheck shell=bash disable=SC2034
# Sourced: the systems that a release supports, and how to run their programs on the build machine.

# RHEL 8 has the oldest glibc and libgcc.
GLIBC=2.28
LIBGCC=7.0.0
RELEASE_CACHE=${DM_CACHE:-$HOME/.cache/dm}/release
TOOLCHAIN=$RELEASE_CACHE/toolchain

fail() { echo "release: $*" >&2; exit 1; }

# cpu_of ARCH: the name that compilers and qemu have for Debian's architecture.
cpu_of() {
  case $1 in
    amd64) echo x86_64 ;;
    arm64) echo aarch64 ;;
    *) fail "unknown architecture $1; use amd64 or arm64" ;;
  esac
}

# arch_of PROGRAM: amd64 or arm64.
arch_of() {
  case $(LC_ALL=C readelf --file-header "$1") in
    *X86-64*) echo amd64 ;;
    *AArch64*) echo arm64 ;;
    *) fail "$1 is not a program for x86-64 or ARM64" ;;
  esac
}

# exec_on_oldest PROGRAM ARGUMENT...: replaces the shell with the program, on the oldest supported glibc, under qemu if necessary.
exec_on_oldest() {
  local cpu root libgcc emulator=()
  cpu=$(cpu_of "$(arch_of "$1")") || exit
  root=$TOOLCHAIN/$cpu-conda-linux-gnu
  [ -d "$root" ] || fail "glibc $GLIBC for $cpu is missing; run: make dist-programs"
  [ "$cpu" = "$(uname -m)" ] || emulator=("qemu-$cpu")
  libgcc=$("$TOOLCHAIN/bin/${root##*/}-gcc" -print-file-name=libgcc_s.so.1)
  exec "${emulator[@]}" "$root"/sysroot/lib64/ld-linux-*.so.? --inhibit-cache --library-path "$root/sysroot/lib64:${libgcc%/*}" "$@"
}

# run PROGRAM ARGUMENT...: runs a program of either architecture.
run() {
  if [ "$(cpu_of "$(arch_of "$1")")" = "$(uname -m)" ]; then "$@"; else (exec_on_oldest "$@"); fi
}
