#!/bin/bash
# Runs the test suites of two drivers directly and through dm-proxy, and prints the tests whose result differs:
#
#   compare.sh SERVER_PORT PROXY_PORT [mysql2] [mariadb-client-test]
#
# Both ports are on 127.0.0.1, and lead to one throwaway MariaDB whose root has no password. The suites drop databases and change
# global variables there. The output of each test stays in CACHE/driver-suites/logs. docs/reference/dm-proxy.md explains each
# difference. MYSQL2_REPOSITORY replaces GitHub, because mysql2's package has no tests.
set -eu
PATH=${DM_CACHE:-$HOME/.cache/dm}/bin:$PATH
UNPACK=$(dirname "$(readlink -f "$0")")/../../.ci/unpack

DIRECT=${1:?which port has the server?}
PROXIED=${2:?which port has the proxy?}
shift 2
[ $# -gt 0 ] || set -- mysql2 mariadb-client-test
FOLDER=${DM_CACHE:-$HOME/.cache/dm}/driver-suites
LIMIT_SECONDS=30
mkdir -p "$FOLDER/logs"
cd "$FOLDER"

get_mysql2() {
    [ ! -e mysql2/complete ] || return 0
    rm -rf mysql2
    git -c advice.detachedHead=false clone -q --depth 1 --branch v3.23.4 "${MYSQL2_REPOSITORY:-https://github.com/sidorares/node-mysql2}" mysql2
    npm install --silent --no-audit --ignore-scripts --prefix . mysql2@3.23.4 poku@4 assert-diff@3 error-stack-parser@2 esbuild@0.25
    find mysql2/test -name '*.mts' -not -path '*/tsc-build/*' -print0 |
        xargs -0 node_modules/.bin/esbuild --log-level=error --outdir=mysql2/test --out-extension:.js=.mjs
    touch mysql2/complete
}

list_mysql2() {
    (cd mysql2/test && find integration global -name '*.test.mjs' | sort)
}

run_mysql2() {
    (cd mysql2 && MYSQL_HOST=127.0.0.1 MYSQL_PORT=$1 timeout $LIMIT_SECONDS node "test/$2")
}

get_mariadb-client-test() {
    [ ! -e mariadb-test/usr/bin/mariadb-client-test ] || return 0
    "$UNPACK" --only mariadb-test mariadb-test
}

list_mariadb-client-test() {
    mariadb-test/usr/bin/mariadb-client-test --no-defaults --show-tests | grep -E '^[a-z_0-9]+$'
}

run_mariadb-client-test() {
    timeout $LIMIT_SECONDS mariadb-test/usr/bin/mariadb-client-test --no-defaults -h 127.0.0.1 -P "$1" -u root --vardir="$FOLDER" "$2"
}

# result SUITE PORT TEST: a test that has failed may have left its tables behind.
result() {
    mariadb --no-defaults -h 127.0.0.1 -P "$DIRECT" -u root \
        -e 'DROP DATABASE IF EXISTS client_test_db; DROP DATABASE IF EXISTS test; CREATE DATABASE test'
    if "run_$1" "$2" "$3" >"logs/${3//\//-}.$2" 2>&1 </dev/null; then echo passes; else echo fails; fi
}

echo '| Suite | Test | Directly | Through dm-proxy |'
echo '|---|---|---|---|'
for suite; do
    "get_$suite" >&2
    n_tests=0 n_passed=0 n_different=0
    for name in $("list_$suite"); do
        direct=$(result "$suite" "$DIRECT" "$name")
        proxied=$(result "$suite" "$PROXIED" "$name")
        n_tests=$((n_tests + 1))
        [ "$direct" = fails ] || n_passed=$((n_passed + 1))
        if [ "$direct" != "$proxied" ]; then
            n_different=$((n_different + 1))
            echo "| $suite | \`$name\` | $direct | $proxied |"
        fi
    done
    echo "| $suite | all $n_tests | $n_passed pass | $n_different differ |"
done
