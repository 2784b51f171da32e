#!/bin/sh
# Gets a database server of a given version into CACHE/servers/VERSION and prints that folder:
#
#   get.sh mariadb-10.5 | mariadb-10.11 | mariadb-11.8 | mysql-5.7 | mysql-8.0 | mysql-8.4 | mysql-9.7
#   get.sh mariadb-galera (mariadb-10.11 with Debian's Galera library)
#   get.sh kubernetes     (helm, kubectl, etcd, the control plane and the kubelet, in root/bin)
#   get.sh coredns        (the DNS server of Kubernetes, in root/bin)
#   get.sh seaweedfs      (the S3 server, as root/bin/weed)
#
# The folder has `server` and `binlog`, which run the server and the tool that prints binlogs, and `data`, an initialised data
# folder to copy. Safe to run again and from several processes at once. Exits with 3 and a reason where this machine cannot have
# that version.
#
# Nothing is installed. MariaDB 10.11 is the package of this machine's distribution, which .ci/tools
# provides. The other MariaDBs and MySQL 9.7 are unpacked from other releases of Debian with all
# libraries, and run through the loader that came along. The older MySQLs come from conda-forge.
set -eu

VERSION=${1:?which version?}
CACHE=${DM_CACHE:-$HOME/.cache/dm}
FOLDER=$CACHE/servers/$VERSION
OWN=$(dirname "$(readlink -f "$0")")
SCRIPTS=$OWN/../../.ci

if [ "$VERSION" = mysql-9.7 ] && [ -n "${DM_STABLE_SERVERS:-}" ]; then
    echo "$VERSION comes from Debian's unstable suite: its tests belong in \`make test-all\` only" >&2
    exit 3
fi
if [ -e "$FOLDER/complete" ]; then
    echo "$FOLDER"
    exit 0
fi
mkdir -p "$CACHE/servers"
exec 9>"$CACHE/servers/$VERSION.lock"
flock 9
if [ -e "$FOLDER/complete" ]; then
    echo "$FOLDER"
    exit 0
fi
rm -rf "$FOLDER"
mkdir -p "$FOLDER"

cannot() {
    echo "$VERSION: $*" >&2
    exit 3
}

# wrapper NAME PROGRAM [ARGUMENT…]: a command that may use $HERE, the folder it lies in, so that the folder may be moved.
wrapper() {
    name=$1
    shift
    {
        echo '#!/bin/sh'
        # shellcheck disable=SC2016  # expanded when the wrapper runs
        echo 'HERE=$(dirname "$(readlink -f "$0")")'
        echo "exec $* \"\$@\""
    } >"$FOLDER/$name"
    chmod +x "$FOLDER/$name"
}

distribution_mariadb() {
    "$SCRIPTS/tools" mariadb || exit 3
    PATH=$CACHE/bin:$PATH:/usr/sbin
    wrapper server "\"$(command -v mariadbd)\" --no-defaults"
    wrapper binlog "\"$(command -v mariadb-binlog)\" --no-defaults"

    found=$("$FOLDER/server" --version)
    case $found in
    *" 10.11."*) ;;
    *) echo "$VERSION: some tests may fail with this distribution's version: $found" >&2 ;;
    esac

    mariadb-install-db --no-defaults --datadir="$FOLDER/data" --skip-test-db --skip-name-resolve \
        --auth-root-authentication-method=normal --innodb-log-file-size=8M \
        >"$FOLDER/install.log" 2>&1 || { cat "$FOLDER/install.log" >&2; exit 1; }
}

# The server finds the script of its state transfer on the PATH.
galera_mariadb() {
    sh "$OWN/get.sh" mariadb-10.11 >/dev/null
    "$SCRIPTS/unpack" --only "$FOLDER/root" galera-4 || cannot "Debian did not give galera-4"
    cp -a "$CACHE/servers/mariadb-10.11/data" "$OWN/wsrep_sst_copy" "$FOLDER"
    wrapper server "env PATH=\"\$HERE:\$PATH\" \"\$HERE/../mariadb-10.11/server\"" \
        "--wsrep-provider=\"\$HERE/root/usr/lib/galera/libgalera_smm.so\" --wsrep-sst-method=copy"
    wrapper binlog "\"\$HERE/../mariadb-10.11/binlog\""
}

# unpacked SUITE PACKAGE…: into root/, and sets RUN to what a command line through the right loader begins with.
unpacked() {
    suite=$1
    shift
    "$SCRIPTS/unpack" --from "$suite" "$FOLDER/root" "$@" || cannot "Debian $suite did not give it"

    # The loader and the libraries sit in different places in merged and unmerged packages.
    loader=
    for candidate in usr/lib/x86_64-linux-gnu usr/lib64 lib/x86_64-linux-gnu lib64 usr/lib/aarch64-linux-gnu usr/lib lib; do
        for name in ld-linux-x86-64.so.2 ld-linux-aarch64.so.1; do
            if [ -z "$loader" ] && [ -e "$FOLDER/root/$candidate/$name" ]; then loader=$candidate/$name; fi
        done
    done
    [ -n "$loader" ] || { echo "no dynamic loader among the unpacked packages" >&2; exit 1; }
    libraries=
    for path in usr/lib/x86_64-linux-gnu lib/x86_64-linux-gnu usr/lib/aarch64-linux-gnu usr/lib/mysql/private usr/lib; do
        libraries="$libraries\$HERE/root/$path:"
    done
    RUN="\"\$HERE/root/$loader\" --library-path \"${libraries%:}\""
}

# unpacked_mariadb SUITE NAME: older packages have `mysql` in the names of their files, newer ones `mariadb`.
unpacked_mariadb() {
    # Only the whole server package has the plugins for logins.
    unpacked "$1" mariadb-server
    wrapper server "$RUN \"\$HERE/root/usr/sbin/mariadbd\" --no-defaults --basedir=\"\$HERE/root/usr\"" \
        "--lc-messages-dir=\"\$HERE/root/usr/share/$2\" --plugin-dir=\"\$HERE/root/usr/lib/mysql/plugin\"" \
        "--character-sets-dir=\"\$HERE/root/usr/share/$2/charsets\""
    wrapper binlog "$RUN \"\$HERE/root/usr/bin/mariadb-binlog\" --no-defaults"
    # What mariadb-install-db does, which would call the server without its loader.
    mkdir -p "$FOLDER/data/mysql"
    {
        echo "USE mysql;"
        echo "SET @auth_root_socket=NULL;"
        for part in "$2_system_tables" "$2_performance_tables" "$2_system_tables_data" fill_help_tables \
            maria_add_gis_sp_bootstrap "$2_sys_schema"; do
            # 10.5 has no schema `sys`.
            [ "$part" = mysql_sys_schema ] || cat "$FOLDER/root/usr/share/$2/$part.sql"
        done
    } >"$FOLDER/install.sql"
    "$FOLDER/server" --bootstrap --datadir="$FOLDER/data" --user="$(id -un)" --innodb-log-file-size=8M \
        --max-allowed-packet=8M --net-buffer-length=16K <"$FOLDER/install.sql" >"$FOLDER/install.log" 2>&1 ||
        { tail -n 30 "$FOLDER/install.log" >&2; exit 1; }
}

unpacked_mysql() {
    unpacked "$1" mysql-server-core mysql-client-core
    wrapper server "$RUN --argv0 mysqld \"\$HERE/root/usr/sbin/mysqld\" --no-defaults --basedir=\"\$HERE/root/usr\"" \
        "--lc-messages-dir=\"\$HERE/root/usr/share/mysql\" --plugin-dir=\"\$HERE/root/usr/lib/mysql/plugin\"" \
        "--character-sets-dir=\"\$HERE/root/usr/share/mysql/charsets\""
    wrapper binlog "$RUN --argv0 mysqlbinlog \"\$HERE/root/usr/bin/mysqlbinlog\" --no-defaults"
    initialised_mysql
}

from_conda() {
    conda=$(command -v micromamba || command -v mamba || command -v conda) ||
        cannot "comes from conda-forge, and this machine has neither micromamba nor conda"
    echo "$VERSION is not there yet: getting it from conda-forge into $FOLDER (about 100 MB to download)" >&2
    "$conda" create -y -p "$FOLDER/root" --override-channels -c conda-forge "$@" >"$FOLDER/conda.log" 2>&1 ||
        { tail -n 30 "$FOLDER/conda.log" >&2; cannot "conda-forge did not give it"; }
}

conda_mysql() {
    from_conda "$@"
    wrapper server "\"\$HERE/root/bin/mysqld\" --no-defaults --basedir=\"\$HERE/root\""
    wrapper binlog "\"\$HERE/root/bin/mysqlbinlog\" --no-defaults"
    initialised_mysql
}

initialised_mysql() {
    "$FOLDER/server" --initialize-insecure --secure-file-priv= --user="$(id -un)" --datadir="$FOLDER/data" \
        --loose-innodb-redo-log-capacity=8M --innodb-buffer-pool-size=64M >"$FOLDER/install.log" 2>&1 ||
        { tail -n 30 "$FOLDER/install.log" >&2; exit 1; }
    # Each copy makes an identity of its own.
    rm -f "$FOLDER/data/auto.cnf"
}

case $VERSION in
mariadb-10.5) unpacked_mariadb bullseye mysql ;;
mariadb-10.11) distribution_mariadb ;;
mariadb-galera) galera_mariadb ;;
mariadb-11.8) unpacked_mariadb trixie mariadb ;;
mysql-5.7) conda_mysql mysql=5.7.20 ;;
mysql-8.0) conda_mysql mysql-server=8.0.33 mysql-client=8.0.33 ;;
mysql-8.4) conda_mysql 'mysql-server=8.4' 'mysql-client=8.4' ;;
mysql-9.7) unpacked_mysql sid ;;
kubernetes) from_conda kubernetes-helm=4.2 kubernetes-server=1.34 kubernetes-client=1.34 etcd ;;
coredns) from_conda coredns ;;
seaweedfs) from_conda seaweedfs=4.18 ;;
*) cannot "is none of the versions at the top of $0" ;;
esac
# The data files are mostly zeros, and each server of a test gets a copy. Not every file system has holes.
[ ! -d "$FOLDER/data" ] || find "$FOLDER/data" -type f -size +1M -exec fallocate --dig-holes {} \; 2>/dev/null
touch "$FOLDER/complete"
echo "$FOLDER"
