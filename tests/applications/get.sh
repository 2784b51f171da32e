#!/bin/sh
# Downloads an application into CACHE/applications and prints its folder: get.sh wordpress | django
# Safe to run again and from several processes at once. Installing PHP or pip needs root.
set -eu

NAME=${1:?which application?}
FOLDER=${DM_CACHE:-$HOME/.cache/dm}/applications/$NAME
mkdir -p "$FOLDER"
exec 9>"$FOLDER.lock"
flock 9

install() {
    echo "$NAME: installing $*"
    apt-get -qq update
    DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends "$@"
}

# Unpacked instead of installed, because the package depends on a web server.
wordpress() {
    php -r 'exit((int) !extension_loaded("mysqli"));' || install php-cli php-mysql
    [ ! -e complete ] || return 0
    apt-get -qq update
    apt-get -qq -o APT::Sandbox::User=root download wordpress
    dpkg-deb -x wordpress_*.deb .
    rm wordpress_*.deb
}

# Two long-term releases of Wagtail. Django uses MariaDB's UUID type since 5.0.
django() {
    [ ! -e complete ] || return 0
    python3 -m pip --version || install python3-pip
    python3 -m pip install --quiet --no-compile --upgrade --target old 'wagtail==5.2.*' 'django==5.0.*' 'pymysql[rsa]==1.1.*'
    python3 -m pip install --quiet --no-compile --upgrade --target new 'wagtail==7.0.*' 'django==5.2.*' 'pymysql[rsa]==1.1.*'
}

cd "$FOLDER"
case $NAME in
wordpress | django) "$NAME" >&2 ;;
*) echo "$NAME is neither wordpress nor django" >&2; exit 2 ;;
esac
touch complete
echo "$FOLDER"
