#!/bin/bash
# Runs one client of tests/cases/proxy/clients.rs until the file `stop` exists: run.sh NAME
#
# Environment: INSTALLED (what get.sh prints), PORT, ACCOUNT, MYSQL_PWD, CLIENT (a number), and TLS and PREPARED (empty for no).
# The current folder has cacert.pem. A client sets @client once. In round n, it commits INSERT with n and UPDATE with CLIENT,
# pauses, and prints `round` and the two columns of SELECT with CLIENT. It never retries: an error ends it.
set -eu

HERE=$(dirname "$(readlink -f "$0")")
export INSERT='INSERT INTO orders (client, n) VALUES (@client, ?)'
export UPDATE='UPDATE totals SET n = n + 1 WHERE client = ?'
export SELECT='SELECT n, @@port FROM orders WHERE id = LAST_INSERT_ID() AND client = ?'
export PAUSE_MS=1000

# The command-line client has only SQL's PREPARE.
script() {
    SELECT=${SELECT/n,/\'round\', n,}
    echo "SET @client = $CLIENT;"
    for name in ${PREPARED:+INSERT UPDATE SELECT}; do echo "PREPARE s_$name FROM \"${!name}\";"; done
    for ((n = 1; ; n++)); do
        [ ! -e stop ] || return 0
        echo 'BEGIN;'
        statement INSERT $n
        statement UPDATE "$CLIENT"
        echo 'COMMIT;'
        sleep "${PAUSE_MS}e-3"
        statement SELECT "$CLIENT"
    done
}

statement() {
    if [ -n "$PREPARED" ]; then echo "SET @value = $2; EXECUTE s_$1 USING @value;"; else echo "${!1/\?/$2};"; fi
}

case $1 in
sysbench)
    mode=${PREPARED:+auto}
    exec sysbench "$HERE/oltp.lua" --mysql-host=127.0.0.1 --mysql-port="$PORT" --mysql-user="$ACCOUNT" \
        --mysql-password="$MYSQL_PWD" --mysql-db=shop ${TLS:+--mysql-ssl=on} --db-ps-mode="${mode:-disable}" \
        --table-size=100 --time=0 --verbosity=2 "${2:-run}"
    ;;
mysql)
    mode=${TLS:+VERIFY_IDENTITY}
    exec "$INSTALLED/mysql" --no-defaults -h 127.0.0.1 -P "$PORT" -u "$ACCOUNT" --ssl-mode="${mode:-DISABLED}" \
        ${TLS:+--ssl-ca=cacert.pem} --get-server-public-key --unbuffered --skip-column-names shop < <(script)
    ;;
jdbc) exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -cp "$INSTALLED:$INSTALLED/jars/*" Jdbc ;;
go) SSL_CERT_FILE=cacert.pem exec "$INSTALLED/driver" ;;
pdo) exec php "$HERE/pdo.php" ;;
pymysql) PYTHONPATH=$INSTALLED/python exec python3 -u "$HERE/py_mysql.py" ;;
mysql2) NODE_PATH=$INSTALLED/node_modules exec node "$HERE/mysql2.js" ;;
*) echo "unknown client $1" >&2; exit 2 ;;
esac
