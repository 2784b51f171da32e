#!/usr/bin/env bash
# tiup.sh PROGRAMS OUT: writes TiUP's components dm-master, dm-worker and dmctl. The entry of each is NAME/NAME.
set -euo pipefail
umask 022
programs=$(realpath "$1") out=$(realpath "${2:?a folder for the archives}")
cd "$(dirname "$0")/../.."
. deploy/release/platform.sh
version=$(run "$programs/dmctl" -V | sed -n 's/^Release Version: v//p')
arch=$(arch_of "$programs/dmctl")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# TiUP takes rules and dashboards from dm-master's archive. Its Prometheus loads only a file of this name.
install -D -m 644 deploy/prometheus/alerts.yml "$work/dm-master/conf/dm_worker.rules.yml"
mkdir "$work/dm-master/scripts"
for dashboard in deploy/grafana/*.json; do
  # TiUP deploys Grafana 7.5, where a data source is a string, and which has no state timeline.
  sed -e 's/{"type": "prometheus", "uid": \("[^"]*"\)}/\1/g' -e 's/"state-timeline"/"timeseries"/' \
    -e 's/"color": {"mode": "fixed"}, //' "$dashboard" >"$work/dm-master/scripts/${dashboard##*/}"
done
for name in dm-master dm-worker dmctl; do
  install -D -t "$work/$name" "$programs/$name"
  cp LICENSE "$work/$name"
  tar -C "$work" --sort=name --owner=0 --group=0 --remove-files -czf "$out/tiup-$name-$version-linux-$arch.tar.gz" "$name"
done
