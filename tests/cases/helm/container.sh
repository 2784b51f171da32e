#!/bin/sh
# container.sh POD USER WORKDIR PROGRAM [ARGUMENT…]: becomes PROGRAM, in a read-only root that has only the program, its
# libraries, and the mounts in POD/mounts (lines of `ro|rw TARGET SOURCE`). Needs a mount namespace of its own.
set -eu
pod=$1 user=$2 workdir=$3 program=$4
shift 4
root=$pod/root

bind() {
    if [ -d "$3" ]; then mkdir -p "$root$2"; else install -D /dev/null "$root$2"; fi
    mount --rbind "$3" "$root$2"
    [ "$1" = rw ] || mount -o remount,bind,ro "$root$2"
}

mkdir -p "$root"
mount -t tmpfs image "$root"
for file in "$program" $(ldd "$program" | grep -o '/[^ ]*'); do bind ro "$file" "$file"; done
# Without its cache, the loader searches only the standard folders, and a compiler may keep libgcc elsewhere.
[ ! -e /etc/ld.so.cache ] || bind ro /etc/ld.so.cache /etc/ld.so.cache
for file in /proc /dev/null /dev/urandom; do bind rw "$file" "$file"; done
ln -s /proc/self/fd/0 "$root/dev/stdin"
while read -r mode target source; do bind "$mode" "$target" "$source"; done <"$pod/mounts"
mount -o remount,bind,ro "$root"
exec unshare --map-user="$user" --map-group="$user" --root="$root" --wd="$workdir" "$program" "$@"
