#!/bin/sh
# Downloads an application into CACHE/applications and prints its folder: get.sh wordpress | django
# Safe to run again and from several processes at once. `make setup-clients` provides PHP and pip.
set -eu

HERE=$(dirname "$(readlink -f "$0")")
NAME=${1:?which application?}
FOLDER=${DM_CACHE:-$HOME/.cache/dm}/applications/$NAME
mkdir -p "$FOLDER"
exec 9>"$FOLDER.lock"
flock 9

# Unpacked instead of installed, because the package depends on a web server.
wordpress() {
    [ ! -e complete ] || return 0
    "$HERE/../../.ci/unpack" --only . wordpress
}

# Two long-term releases of Wagtail. Django uses MariaDB's UUID type since 5.0.
django() {
    [ ! -e complete ] || return 0
    # The one that runs the site. .python-version names the last that Wagtail 5.2 and Django 5.0 support.
    python=$(cd "$HERE" && python3 -c 'import sys; print(sys.executable)')
    "$python" -m pip install --quiet --no-compile --upgrade --target old 'wagtail==5.2.*' 'django==5.0.*' 'pymysql[rsa]==1.1.*'
    "$python" -m pip install --quiet --no-compile --upgrade --target new 'wagtail==7.0.*' 'django==5.2.*' 'pymysql[rsa]==1.1.*'
}

cd "$FOLDER"
case $NAME in
wordpress | django) "$NAME" >&2 ;;
*) echo "$NAME is neither wordpress nor django" >&2; exit 2 ;;
esac
touch complete
echo "$FOLDER"
