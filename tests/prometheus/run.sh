#!/usr/bin/env bash
# Runs the tests of the alerts, and fails if an alert fires in none of them. `make monitoring` and `make test-all` call it.
set -euo pipefail
cd "$(dirname "$0")"

defined() { sed -n 's/^ *- alert: //p' ../../deploy/prometheus/alerts.yml | sort; }
fired() { awk '$1 == "alertname:" { name = $2 } $2 == "exp_labels:" { print name }' alerts.yml | sort -u; }
untested=$(comm -23 <(defined) <(fired))
if [ -n "$untested" ]; then
  printf 'These alerts fire in no test of tests/prometheus/alerts.yml:\n%s\n' "$untested" >&2
  exit 1
fi
promtool test rules alerts.yml
