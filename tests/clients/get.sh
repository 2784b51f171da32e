#!/bin/sh
# Fetches the MySQL drivers, builds this folder's programs in CACHE/clients, and prints that folder.
# Safe to run again and from several processes at once.
set -eu

HERE=$(dirname "$(readlink -f "$0")")
FOLDER=${DM_CACHE:-$HOME/.cache/dm}/clients
mkdir -p "$FOLDER"
exec 9>"$FOLDER.lock"
flock 9
cd "$FOLDER"

for program in sysbench php javac mvn go python3 npm; do
    command -v $program >/dev/null || { echo "$program is missing: make setup-clients" >&2; exit 1; }
done

# build FILE FUNCTION: calls the function if the file or this script has changed.
build() {
    sum=$(cat "$HERE/get.sh" "$HERE/$1" | cksum)
    [ "$(cat "$1.sum" 2>/dev/null)" != "$sum" ] || return 0
    "$2"
    echo "$sum" >"$1.sum"
}

jdbc() {
    rm -rf jars
    for artifact in com.mysql:mysql-connector-j:9.4.0 com.zaxxer:HikariCP:6.3.0 org.slf4j:slf4j-api:2.0.17; do
        mvn -B -q -Dmaven.repo.local=maven org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy \
            -Dartifact=$artifact -DoutputDirectory="$FOLDER/jars"
    done
    javac -cp 'jars/*' -d . "$HERE/Jdbc.java"
}

golang() {
    cp "$HERE/driver.go" .
    printf 'module driver\ngo 1.19\nrequire github.com/go-sql-driver/mysql v1.9.3\n' >go.mod
    go build -mod=mod -o driver driver.go
}

pymysql() {
    python3 -m pip install --quiet --upgrade --target python 'pymysql[rsa]==1.1.*'
}

mysql2() {
    npm install --silent --no-audit --ignore-scripts --prefix . mysql2@3.15
}

{
    mysql=$(sh "$HERE/../servers/get.sh" mysql-8.4)
    ln -sf "$mysql/root/bin/mysql" .
    build Jdbc.java jdbc
    build driver.go golang
    build py_mysql.py pymysql
    build mysql2.js mysql2
} >&2
echo "$FOLDER"
