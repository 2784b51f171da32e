#!/usr/bin/env bash
# oldest-glibc.sh PROGRAMS: the four programs of a release migrate a table on the oldest supported glibc, under qemu-user if they are
# for another architecture. Runs in namespaces of its own, which free the default ports and end the processes.
set -euo pipefail
if [ $# -eq 1 ]; then
  work=$(mktemp -d)
  trap 'rm -rf "$work"' EXIT
  unshare --map-root-user --net --pid --mount-proc --kill-child "$0" "$(realpath "$1")" "$work"
  exit
fi
# shellcheck source=deploy/release/platform.sh
. "$(dirname "$0")/../../deploy/release/platform.sh"
programs=$1 PATH=$PATH:/usr/sbin
cd "$2"
trap '[ $? -eq 0 ] || tail -n 20 ./*.log >&2' EXIT
ip link set lo up

eventually() {
  local deadline=$((SECONDS + 300))
  until "$@" 2>attempt.log; do
    ((SECONDS < deadline)) || fail "never true: $*"
    sleep 1
  done
}
sql() { mariadb --no-defaults --default-character-set=utf8mb4 -h127.0.0.1 -P"$1" -uroot -Ne "$2"; }
start() { exec_on_oldest "$programs/$1" "${@:2}" &>>"$1.log" & }
says() { [[ $(exec_on_oldest "$programs/dmctl" --master-addr=:8261 "${@:2}" | tee dmctl.log) == *"$1"* ]]; }
rows() { sql "$1" 'SELECT * FROM app.t ORDER BY id'; }
is_equal() { [ "$(rows 4000 | wc -l)" = "$1" ] && cmp <(rows 3306) <(rows 4000) >&2; }

for port in 3306 4000; do
  mariadb-install-db --no-defaults --datadir="$PWD/$port" --auth-root-authentication-method=normal &>$port.log
  mariadbd --no-defaults --user=root --datadir="$PWD/$port" --socket="$PWD/$port.sock" --bind-address=127.0.0.1 --port=$port \
    --log-bin=bin --binlog-format=ROW --server-id=$port 2>$port.log &
  eventually sql $port 'DO 1'
done
sql 3306 "CREATE DATABASE app CHARSET utf8mb4; USE app;
  CREATE TABLE t (id INT PRIMARY KEY, tiny TINYINT, big BIGINT UNSIGNED, d DOUBLE, n DECIMAL(30, 9), at DATETIME(6), s TEXT);
  INSERT INTO t SELECT seq, -(seq % 129), ~seq, SQRT(seq), -seq / 7, NOW(6), REPEAT('é😀', seq % 50) FROM seq_1_to_1000"
echo '{source-id: one, from: {host: 127.0.0.1, port: 3306, user: root}}' >source.yaml
echo '{name: app, task-mode: all, target-database: {host: 127.0.0.1, port: 4000, user: root},
  mysql-instances: [{source-id: one}]}' >task.yaml

start dm-master
master=$!
start dm-worker
eventually says 127.0.0.1:8262 list-member --worker
grep -qF "/libc-$GLIBC.so" /proc/$master/maps || fail "dm-master did not load glibc $GLIBC"
says '"result": true' operate-source create source.yaml
says '"result": true' start-task task.yaml
eventually is_equal 1000
eventually says '"synced": true' query-status app

# The proxy needs the task, which the new master must recover from RocksDB.
kill -KILL $master
wait $master 2>/dev/null || true
start dm-master
eventually says '"synced": true' query-status app
start dm-proxy --master-addr 127.0.0.1:8261 --task app --listen 127.0.0.1:6033
eventually sql 6033 'DO 1'
sql 6033 "USE app; INSERT INTO t SELECT -id, tiny, big, d, n, at, s FROM t WHERE id <= 200;
  ALTER TABLE t ADD f FLOAT; UPDATE t SET f = d / 3 WHERE id % 5 = 0; DELETE FROM t WHERE id > 900"
eventually is_equal 1100
echo "$(arch_of "$programs/dmctl") on glibc $GLIBC: 1100 rows are equal"
