#!/usr/bin/env bash
# dist.sh OUT PROGRAMS...: writes a release into a new folder. Each PROGRAMS is a folder with the programs of one architecture, and
# gives two archives (everything, and only dmctl), the Debian packages and TiUP's archives.
set -euo pipefail
umask 022
out=$(realpath -m "$1")
mapfile -t folders < <(realpath -m "${2:?a folder of programs}" "${@:3}")
cd "$(dirname "$0")/../.."
. deploy/release/platform.sh
[ ! -e "$out" ] || fail "$out exists; remove it first"
for programs in "${folders[@]}"; do deploy/release/check-abi.sh "$programs"/{dm-master,dm-worker,dm-proxy,dmctl}; done
version=$(run "${folders[0]}/dmctl" -V)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work/out"

for programs in "${folders[@]}"; do
  arch=$(arch_of "$programs/dmctl")
  suffix=$(sed -n 's/^Release Version: v//p' <<<"$version")-linux-$arch
  install -D -t "$work/dm-$suffix/bin" "$programs"/{dm-master,dm-worker,dm-proxy,dmctl}
  install -D -t "$work/dmctl-$suffix/bin" "$programs/dmctl"
  mkdir "$work/dm-$suffix/deploy" "$work/unpacked"
  cp -r deploy/{grafana,helm,prometheus,systemd} "$work/dm-$suffix/deploy"
  for name in {dm,dmctl}-"$suffix"; do
    cp LICENSE CHANGELOG.md SECURITY.md "$work/$name"
    tar -C "$work" --sort=name --owner=0 --group=0 --remove-files -czf "$work/out/$name.tar.gz" "$name"
    tar -C "$work/unpacked" -xf "$work/out/$name.tar.gz"
  done
  deploy/release/tiup.sh "$programs" "$work/out"
  deploy/debian/build.sh "$programs" "$work/out" >/dev/null
  for package in "$work"/out/*_"$arch".deb; do dpkg-deb --extract "$package" "$work/unpacked"; done

  # Every packed program must start, and come from the same commit.
  for program in "$work"/unpacked/*/bin/*; do
    [ "$(arch_of "$program")" = "$arch" ] || fail "$programs/${program##*/} is not for $arch"
    [ "$(run "$program" -V)" = "$version" ] || fail "$programs/${program##*/} is not of dmctl's version"
  done
  rm -r "$work/unpacked"
done
(cd "$work/out" && sha256sum -- *.tar.gz *.deb | tee SHA256SUMS)
mkdir -p "$(dirname "$out")"
mv "$work/out" "$out"
