# Installs the packages, upgrades them while rows are replicated, rotates the logs, and purges the packages.
: "${IN_OVERLAY:?only run.sh may start this}"
trap 'echo "failed: $BASH_COMMAND" >&2; tail /var/log/dm-*/*.log >&2' ERR
cd /tmp
for revision in 1 2; do REVISION=$revision COMPRESSION=none /repository/deploy/debian/build.sh /programs $revision; done
install /repository/tests/deploy/systemctl /usr/bin/systemctl
rm -f /usr/sbin/policy-rc.d /etc/dpkg/dpkg.cfg.d/*
mkdir -p /run/systemd/system

dpkg --no-triggers -i 1/*.deb
[ ! -e /run/dm-master.pid ]
[ -s /usr/share/man/man1/dmctl.1.gz ]
systemd-analyze verify --recursive-errors=no /lib/systemd/system/dm-{master,worker,proxy}.service
echo 'name = "edited"' >>/etc/dm/dm-worker.toml
systemctl start dm-master
systemctl start dm-worker

sql() { mariadb --no-defaults -h127.0.0.1 -P"$1" -uroot -Ne "$2"; }
for port in 3306 4000; do
  mariadb-install-db --no-defaults --datadir=/tmp/$port --auth-root-authentication-method=normal >/dev/null
  mariadbd --no-defaults --user=root --datadir=/tmp/$port --socket=/tmp/$port.sock --bind-address=127.0.0.1 --port=$port \
    --log-bin=bin --binlog-format=ROW --server-id=$port 2>$port.log &
  eventually sql $port 'SELECT 1'
done
# Without a key, a repeated change would be a further row.
sql 3306 'CREATE DATABASE app; CREATE TABLE app.t (n INT); INSERT INTO app.t VALUES (0)'
echo '{source-id: one, from: {host: 127.0.0.1, port: 3306, user: root}}' >source.yaml
echo '{name: app, task-mode: all, target-database: {host: 127.0.0.1, port: 4000, user: root},
  mysql-instances: [{source-id: one}]}' >task.yaml
says() { [[ $(dmctl --master-addr=127.0.0.1:8261 "${@:2}") == *"$1"* ]]; }
is_equal() { [ "$(sql 3306 'SELECT n FROM app.t ORDER BY n')" = "$(sql 4000 'SELECT n FROM app.t ORDER BY n')" ]; }
eventually says edited list-member
# The group decides who may use the cluster.
useradd other
[[ $(runuser -u other -- dmctl list-member 2>&1) == *61030* ]]
usermod --append --groups dm-admin other
[[ $(runuser -u other -- dmctl list-member) == *edited* ]]
says '"result": true' operate-source create source.yaml
says '"result": true' start-task task.yaml
eventually says '"synced": true' query-status app
[ "$(stat -c %a /etc/dm/dm-proxy.env)" = 600 ]
echo DM_TASK=app >>/etc/dm/dm-proxy.env
systemctl start dm-proxy
eventually says forwarding list-member --proxy

(n=0; until [ -e enough ]; do sql 6033 "INSERT INTO app.t VALUES ($((++n)))"; sleep 0.05; done) &
writer=$!
cp /run/dm-*.pid .
# The units of a release without tokens do not name this file.
sed -i /members.env/d /lib/systemd/system/dm-{master,worker}.service
[[ $(dpkg --no-triggers -i 2/dm-{master,worker}_*.deb 2>&1) == *DM_TRUSTED_NETWORK=true* ]]
cmp dm-master.pid /run/dm-master.pid
cmp dm-worker.pid /run/dm-worker.pid
echo DM_TRUSTED_NETWORK=true >>/etc/dm/members.env
dpkg --no-triggers -i 2/*.deb
rm /etc/dm/members.env
touch enough
wait $writer
sql 3306 'INSERT INTO app.t VALUES (-1)'
eventually is_equal
says edited operate-source show
echo "$(sql 4000 'SELECT COUNT(*) FROM app.t') rows are equal after the upgrade"

cmp dm-proxy.pid /run/dm-proxy.pid
eventually says forwarding list-member --proxy
dpkg --no-triggers --purge dm-proxy
eventually says silent list-member --proxy
dmctl offline-member --proxy --name "$(cat /proc/sys/kernel/hostname)" >/dev/null
[[ $(dmctl list-member --proxy | tr -d ' \n') == *'"proxies":[]'* ]]

for name in dm-master dm-worker; do
  [ "$(cat $name.pid)" != "$(cat /run/$name.pid)" ]
  [ "$(stat -c %U "/proc/$(cat /run/$name.pid)")" = $name ]
  logrotate --force /etc/logrotate.d/$name
  zgrep -c "$name starts" /var/log/$name/$name.log.1.gz >/dev/null
done
dpkg --no-triggers --remove dm-worker dm-master
grep -Iq 'dm-worker ends' /var/log/dm-worker/dm-worker.log
grep -Iq 'dm-master has ended' /var/log/dm-master/dm-master.log
dpkg --no-triggers --purge dm-worker dm-master dmctl
[ ! -e /etc/dm ]
[ -d /var/lib/dm-master/data ]

# The paths that TiUP reads from its archives.
cd "$(mktemp -d)"
/repository/deploy/release/tiup.sh /programs .
for name in dm-master dm-worker dmctl; do
  tar -xf tiup-$name-*.tar.gz
  $name/$name -V >/dev/null
done
grep -q DM_master_all_down dm-master/conf/dm_worker.rules.yml
[ "$(grep -ho '"datasource": .' dm-master/scripts/*.json | sort -u)" = '"datasource": "' ]
