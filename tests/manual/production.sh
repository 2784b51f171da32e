# shellcheck shell=bash
# What the reader of docs/move/migrate.md already has: three servers, a database and an application.
# The guide's test sources this file inside its own namespaces.
cd "$HOME" || exit
printf '127.0.0.1 localhost\n127.0.0.11 db1\n127.0.0.12 db1-replica\n127.0.0.13 db2\n' >hosts
mount --bind hosts /etc/hosts

mysql() { mariadb --no-defaults -u root "$@"; }

options=(--no-defaults --innodb-log-file-size=8M --skip-name-resolve)
mariadb-install-db "${options[@]}" --datadir="$HOME/empty" --auth-root-authentication-method=normal --skip-test-db >install.log
for id in 11 12 13; do
  cp -r empty $id
  # DM takes servers with the same host name and port for one server.
  unshare --uts sh -c "hostname host$id && exec \"\$@\"" sh \
    mariadbd "${options[@]}" --datadir="$HOME/$id" --user=root --bind-address=127.0.0.$id --socket="$HOME/$id/socket" \
    --character-set-server=utf8mb4 --server-id=$id --log-bin=binlog --binlog-format=ROW --log-slave-updates >$id.log 2>&1 &
done
for host in db1 db1-replica db2; do poll equals 1 "mysql -h $host -Ne 'SELECT 1'"; done

mysql -h db1-replica -e "CHANGE MASTER TO MASTER_HOST = 'db1', MASTER_USER = 'root', MASTER_USE_GTID = slave_pos; START SLAVE"
mysql -h db1 -e "
  CREATE DATABASE shop; USE shop;
  CREATE TABLE customers (id INT PRIMARY KEY, name VARCHAR(40)) SELECT seq AS id, MD5(seq) AS name FROM seq_1_to_20000;
  CREATE TABLE orders (id INT AUTO_INCREMENT PRIMARY KEY, number INT, server INT);
  CREATE USER app IDENTIFIED BY 'secret'; GRANT ALL ON shop.* TO app"

wait_for_replica() {
  poll equals "$(mysql -h db1 -Ne 'SELECT @@gtid_binlog_pos')" "mysql -h db1-replica -Ne 'SELECT @@gtid_slave_pos'"
}

# Runs the statements that `dmctl migrate` has printed into precheck.txt, each on the server that it names.
grant_as_printed() {
  for host in db1 db2; do
    awk -v host="$host:" '/^Run this on/ { is_meant = index($0, host) } is_meant && /^ *GRANT/' precheck.txt | mysql -h $host
  done
  wait_for_replica
}

# One connection through the proxy, which exits at its first error.
start_application() {
  local number=0
  until [ -e stop ]; do
    echo "SELECT name FROM customers WHERE id = 7; INSERT INTO orders (number, server) VALUES ($((++number)), @@server_id);"
    sleep 0.2
  done | mysql -h 127.0.0.1 -P 6033 -u app -psecret --skip-reconnect shop >/dev/null &
  application=$!
  expect_orders_from db1
}

# Waits until the newest order on both servers is one that the given server has taken.
expect_orders_from() {
  for host in db1 db2; do
    poll equals "$(mysql -h "$1" -Ne 'SELECT @@server_id')" "mysql -h $host -Ne 'SELECT server FROM shop.orders ORDER BY number DESC LIMIT 1'"
  done
}

# Fails if the application has had an error, or if a server lacks an order or has one twice.
stop_application() {
  touch stop
  wait $application
  local last
  last=$(mysql -h db2 -Ne 'SELECT MAX(number) FROM shop.orders')
  for host in db1 db2; do
    poll equals "$last $last" "mysql -h $host -Ne \"SELECT CONCAT(COUNT(*), ' ', COUNT(DISTINCT number)) FROM shop.orders\""
  done
}
