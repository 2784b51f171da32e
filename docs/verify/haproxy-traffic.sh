#!/bin/sh
# The pause, switch and resume commands of `dmctl cutover` for HAProxy: haproxy-traffic.sh pause|switch|resume
#
# It needs socat, and the configuration in cutover.md: the server app/db, and a backup that holds new connections.
set -eu

send() { echo "$1" | socat stdio "unix-connect:${HAPROXY_SOCKET:-/run/haproxy/admin.sock}"; }

# HAProxy reports an error only as text, so each command checks its effect: address, port, and 1 for maintenance.
state() { send "show servers state app" | awk '$4 == "db" { print $5, $19, $7 % 2 }'; }

case ${1:-} in
pause)
    send "set server app/db state maint; shutdown sessions server app/db"
    state | grep -q ' 1$'
    ;;
switch)
    address=$(getent ahostsv4 "$DM_TARGET_HOST" | awk 'NR == 1 { print $1 }')
    send "set server app/db addr $address port $DM_TARGET_PORT"
    [ "$(state | cut -d ' ' -f 1,2)" = "$address $DM_TARGET_PORT" ]
    ;;
resume)
    send "set server app/db state ready"
    state | grep -q ' 0$'
    ;;
*)
    echo "usage: $0 pause|switch|resume" >&2
    exit 2
    ;;
esac
