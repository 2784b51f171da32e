#!/usr/bin/env bash
# build.sh PROGRAMS OUT: makes the packages dm-master, dm-worker, dm-proxy and dmctl from the programs in a folder.
# REVISION (1), MAINTAINER and COMPRESSION (xz) may be set.
set -euo pipefail
umask 022
command -v dpkg-shlibdeps >/dev/null || { echo "dpkg-shlibdeps is missing: apt-get install dpkg-dev" >&2; exit 1; }
mkdir -p "$2"
programs=$(realpath "$1") out=$(realpath "$2") deploy=$(realpath "$(dirname "$0")/..")
. "$deploy/release/platform.sh"
arch=$(arch_of "$programs/dmctl")
version=$(run "$programs/dmctl" -V | sed -n 's/^Release Version: v//p')-${REVISION:-1}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
# dpkg-shlibdeps needs this file.
mkdir debian && touch debian/control

add_service() {
  local name=$1 script
  install -D -m 644 -t "$name/lib/systemd/system" "$deploy/systemd/$name.service"
  mkdir -p "$name/DEBIAN"
  for script in postinst prerm postrm; do
    sed "s/@NAME@/$name/g" "$deploy/debian/$script" >"$name/DEBIAN/$script"
    chmod 755 "$name/DEBIAN/$script"
  done
}

add_config() {
  local name=$1
  install -D -m 644 -t "$name/etc/dm" "$deploy/debian/$name.toml"
  sed "s/@NAME@/$name/g" "$deploy/debian/preinst" >"$name/DEBIAN/preinst"
  chmod 755 "$name/DEBIAN/preinst"
  mkdir -p "$name/etc/logrotate.d"
  sed "s/@NAME@/$name/g" "$deploy/debian/logrotate" >"$name/etc/logrotate.d/$name"
}

pack() { # name, description, further dependencies
  local name=$1 libraries
  install -D -t "$name/usr/bin" "$programs/$name"
  install -D -m 644 "$deploy/../LICENSE" "$name/usr/share/doc/$name/copyright"
  mkdir -p "$name/DEBIAN"
  [ ! -d "$name/etc" ] || find "$name/etc" -type f -printf '/etc/%P\n' | sort >"$name/DEBIAN/conffiles"
  if "$deploy/release/check-abi.sh" "$programs/$name" 2>/dev/null; then
    # dpkg-shlibdeps knows only this machine's architecture and libraries.
    libraries="libc6 (>= $GLIBC), libgcc-s1 | libgcc1"
  elif [[ $(ldd "$programs/$name") == *librocksdb* ]]; then
    echo "warning: $name needs the RocksDB in this machine's cache, so its package is only good for tests" >&2
    libraries=libc6
  else
    libraries=$(dpkg-shlibdeps -O "$name/usr/bin/$name" | sed 's/^shlibs:Depends=//')
  fi
  cat >"$name/DEBIAN/control" <<END
Package: $name
Version: $version
Architecture: $arch
Maintainer: ${MAINTAINER:-DM maintainers <root@localhost>}
Section: database
Priority: optional
Installed-Size: $(du -sk "$name" | cut -f1)
Depends: $libraries${3:+, $3}
Description: $2
 DM copies MySQL and MariaDB databases into TiDB, MySQL or MariaDB,
 and then replicates their changes.
END
  dpkg-deb --root-owner-group -Z"${COMPRESSION:-xz}" --build "$name" "$out"
}

add_service dm-master
add_config dm-master
mkdir -p dm-master/usr/share/dm
cp -r --no-preserve=mode "$deploy/grafana" "$deploy/prometheus" dm-master/usr/share/dm
pack dm-master "master of a DM cluster" "passwd, logrotate"

add_service dm-worker
add_config dm-worker
pack dm-worker "worker of a DM cluster" "passwd, logrotate"

add_service dm-proxy
install "$deploy/debian/dm-proxy.postinst" dm-proxy/DEBIAN/postinst
install -D -m 600 -t dm-proxy/etc/dm "$deploy/debian/dm-proxy.env"
pack dm-proxy "proxy that moves open connections at a DM cutover" passwd

share=dmctl/usr/share
mkdir -p $share/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
run "$programs/dmctl" man $share/man/man1 >/dev/null
gzip -9n $share/man/man1/*
run "$programs/dmctl" completion bash >$share/bash-completion/completions/dmctl
run "$programs/dmctl" completion zsh >$share/zsh/vendor-completions/_dmctl
run "$programs/dmctl" completion fish >$share/fish/vendor_completions.d/dmctl.fish
pack dmctl "command line client of a DM cluster"
