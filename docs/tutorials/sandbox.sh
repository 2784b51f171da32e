#!/bin/sh
# Throwaway MariaDB servers for the tutorials, on 127.0.0.1, with a passwordless root account and a row-format binlog.
#
#   sandbox.sh start PORT...   starts an empty server on each port
#   sandbox.sh stop            stops all of them and deletes their data
set -eu
PATH=${DM_CACHE:-$HOME/.cache/dm}/bin:$PATH:/usr/sbin
sandbox=${XDG_STATE_HOME:-$HOME/.local/state}/dm/sandbox

fail() {
    tail -n 20 "$dir/log" >&2
    rm -rf "$dir"
    echo "MariaDB did not start on port $port." >&2
    exit 1
}

start() {
    dir=$sandbox/$port
    if [ -e "$dir" ]; then
        echo "The sandbox already has a server for port $port. Run: $0 stop" >&2
        exit 1
    fi
    mkdir -p "$dir"
    set -- --no-defaults --datadir="$dir/data" --innodb-log-file-size=8M
    mariadb-install-db "$@" --auth-root-authentication-method=normal --skip-test-db --skip-name-resolve >"$dir/log" 2>&1 || fail
    setsid mariadbd "$@" --user="$(id -un)" --bind-address=127.0.0.1 --port="$port" --socket="$dir/socket" \
        --character-set-server=utf8mb4 --server-id="$port" --log-bin=binlog --binlog-format=ROW >"$dir/log" 2>&1 &
    until mariadb-admin --no-defaults -u root -S "$dir/socket" ping >/dev/null 2>&1; do
        kill -0 $! 2>/dev/null || fail
        sleep 0.2
    done
    echo "MariaDB is listening on 127.0.0.1:$port"
}

case ${1:-} in
start)
    shift
    for port; do start; done
    ;;
stop)
    for socket in "$sandbox"/*/socket; do
        [ ! -S "$socket" ] || mariadb-admin --no-defaults -u root -S "$socket" shutdown || true
    done
    rm -rf "$sandbox"
    ;;
*)
    echo "usage: $0 start PORT... | stop" >&2
    exit 2
    ;;
esac
