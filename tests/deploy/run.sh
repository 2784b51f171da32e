#!/usr/bin/env bash
# run.sh PROGRAMS: runs packages.sh and containers.sh, each in a throw-away overlay of this machine's root file system, with its own
# network and processes. All of that ends with the script.
set -euo pipefail
programs=$(realpath "$1") repository=$(realpath "$(dirname "$0")/../..")

if [ $# -eq 1 ]; then
  for tool in logrotate systemd-analyze; do
    command -v $tool >/dev/null || { echo "$tool is missing: apt-get install logrotate systemd" >&2; exit 1; }
  done
  work=$(mktemp -d)
  trap 'rmdir "$work"' EXIT
  for script in packages containers; do
    unshare --mount --net --pid --fork --kill-child "$0" "$programs" "$work" $script
    echo "$script: passed"
  done
  exit
fi

mount -t tmpfs none "$2"
cd "$2"
mkdir upper work root
mount -t overlay none -o lowerdir=/,upperdir=upper,workdir=work root
mkdir -p root/{programs,repository}
mount --bind -o ro "$programs" root/programs
mount --bind -o ro "$repository" root/repository
mount --rbind /dev root/dev
mount -t proc none root/proc
mount -t tmpfs none root/tmp
mount -t tmpfs -o mode=755 none root/run
ip link set lo up
# A debug build loads RocksDB from root's cache.
chmod a+x root/root

eventually() {
  for _ in $(seq 120); do "$@" >/dev/null 2>&1 && return; sleep 0.5; done
  echo "never true: $*" >&2
  "$@"
}
export -f eventually
TMPDIR=/tmp IN_OVERLAY=yes chroot root bash -euo pipefail "/repository/tests/deploy/$3.sh"
