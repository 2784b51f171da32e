#!/usr/bin/env bash
# A release fails unless the advisories were checked. Runs .ci/deny with stand-ins for git and cargo.
set -euo pipefail
cd "$(dirname "$0")/../.."
fail() { echo "advisories: $*" >&2; exit 1; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Exported functions take precedence over programs, and need no folder in which files can be executed.
git() { [ "$DATABASE" != unreachable ]; }
cargo() { [[ $DATABASE != vulnerable || $* != *advisories ]]; }
cargo-deny() { :; }
timeout() { "${@:2}"; }
export -f git cargo cargo-deny timeout

# expect RESULT DATABASE ADVISORIES
expect() {
  local result=passes
  DATABASE=$2 ADVISORIES=$3 .ci/deny 2>"$work/errors" || result=fails
  [ "$result" = "$1" ] || fail "with a database that is $2 and ADVISORIES=$3, the check $result: $(cat "$work/errors")"
}
expect passes clean required
expect fails vulnerable required
expect fails vulnerable ''
expect passes unreachable ''
expect fails unreachable required
expect fails clean requird

job() { awk -v name="$1:" '/^  [a-z]+:$/ { inside = $1 == name } inside' .github/workflows/ci.yml; }
[[ $(job dist) == *'- run: make deny ADVISORIES=required'* ]] || fail "the job dist does not require the advisories"
[[ $(job publish) =~ needs:\ \[[a-z,\ ]*dist ]] || fail "the job publish does not wait for the job dist"
