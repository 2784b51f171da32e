#!/usr/bin/env bash
# kubernetes.sh PROGRAMS: installs the Helm chart on the real node of node.sh, as docs/run/kubernetes.md says, and migrates a database
# under writes through the deletion of the leader's pod, a rolling upgrade and a cutover.
set -euo pipefail
here=$(dirname "$(realpath "$0")") programs=$(realpath "${1:?the folder with dm-master, dm-worker, dm-proxy and dmctl}")
[ -n "${NODE_IP:-}" ] || exec "$here/node.sh" "$0" "$programs"
chart=$here/../../deploy/helm/dm source=3306 target=4000 n_written=0

step() { echo "[${SECONDS} s] $*"; }
sql() { mariadb --no-defaults -S "$PWD/$1.sock" -uroot -Ne "$2"; }
dmctl() { kubectl exec -i statefulset/dm-master -- dmctl --config /etc/dm/config/dmctl.toml "$@"; }
pods() { kubectl get pods -l "app.kubernetes.io/component in ($1)" -o jsonpath="{range .items[*]}$2{'\n'}{end}" | sort; }
expect() { [ "$2" = "$3" ] || fail "$1: expected $2, got $3"; }
leader() { dmctl list-member --leader | grep -oP '"name": "\K[^"]+'; }
leader_is_not() { name=$(leader) && [ "$name" != "$1" ]; }
upgrade() { helm upgrade dm "$chart" --reuse-values --wait --timeout 10m --set "$1" >/dev/null; }

# Waits until DM's members are exactly the pods. The kubelet must not have restarted a container.
members_are_pods() { diff <(pods master,worker,proxy '{.metadata.name}') <(dmctl list-member | grep -oP '"name": "\K[^"]+' | sort -u); }
settle() {
  eventually members_are_pods
  kubectl wait --for=condition=Ready --timeout 5m pods --all >/dev/null
  expect "restarts of containers" 0 "$(pods master,worker,proxy '{.status.containerStatuses[0].restartCount}' | uniq)"
}

# The application is a pod with one connection, and exits at its first error. The table `sales` has no key, so a transaction that is
# applied twice leaves a second row.
start_application() {
  rm -f stop
  {
    until [ -e stop ]; do
      n=$((++n_written))
      echo "BEGIN; INSERT INTO sales VALUES ($n, @@port); UPDATE stock SET sold = sold + 1 WHERE id = $((n % 1000 + 1)); COMMIT;"
      sleep 0.1
    done
    echo "$n_written" >n_written
  } | kubectl -n default exec -i application -- mariadb --no-defaults -h "$1" -uapp -psecret --skip-reconnect shop &
  application=$!
}
stop_application() {
  touch stop
  wait $application || fail "the application has seen an error"
  n_written=$(<n_written)
}

n_sales() { sql "$1" "SELECT COUNT(*) FROM shop.sales WHERE port = $2"; }
has_more_sales() { (($(n_sales "$1" "$2") > $3)); }
# advances FROM TO: waits until TO has a row that the application has yet to write to FROM.
advances() { eventually has_more_sales "$2" "$1" "$(n_sales "$1" "$1")"; }
rows() { sql "$1" 'SELECT * FROM shop.stock ORDER BY id; SELECT * FROM shop.sales ORDER BY n'; }
rows_are_equal() { cmp <(rows $source) <(rows $target); }

step "Start two MariaDB servers and the application"
for port in $source $target; do
  mariadb-install-db --no-defaults --datadir="$PWD/$port" --auth-root-authentication-method=normal --skip-test-db &>"/var/log/$port.log"
  mariadbd --no-defaults --user=root --datadir="$PWD/$port" --socket="$PWD/$port.sock" --port="$port" --skip-name-resolve \
    --log-bin=bin --binlog-format=ROW --server-id="$port" 2>"/var/log/$port.log" &
  eventually sql "$port" 'DO 1'
  sql "$port" "CREATE USER dm IDENTIFIED BY 'dm'; GRANT ALL ON *.* TO dm WITH GRANT OPTION;
    CREATE USER app IDENTIFIED BY 'secret'; GRANT ALL ON shop.* TO app"
done
sql $source "CREATE DATABASE shop; USE shop; CREATE TABLE sales (n INT NOT NULL, port INT NOT NULL);
  CREATE TABLE stock (id INT PRIMARY KEY, name TEXT, sold INT); INSERT INTO stock SELECT seq, MD5(seq), 0 FROM seq_1_to_20000"
"$here/node/image.sh" localhost/application:1 sleep mariadb
kubectl run application --image localhost/application:1 >/dev/null
kubectl wait --for=condition=Ready --timeout 5m pod/application >/dev/null
start_application "$NODE_IP"

step "Install the chart"
"$here/node/image.sh" localhost/dm:1 "$programs"/{dm-master,dm-worker,dm-proxy,dmctl} sleep id stat
ctr --namespace k8s.io images tag localhost/dm:{1,2} >/dev/null
{
  kubectl create namespace dm
  kubectl label namespace dm pod-security.kubernetes.io/enforce=restricted
  kubectl config set-context --current --namespace dm
  kubectl create secret generic dm-passwords --from-literal=db=dm
  # The default requests exceed a node with two cores.
  helm install dm "$chart" --wait --timeout 10m --set image.repository=localhost/dm,image.tag=1,master.antiAffinity=preferred \
    --set passwordSecret=dm-passwords \
    --set={master,worker,proxy}.resources.requests.cpu=100m
} >/dev/null
settle
expect "addresses of pods" 5 "$(pods master,worker '{.status.podIP}' | uniq | wc -l)"
expect "the user" 10001 "$(kubectl exec dm-master-0 -- id -u)"
expect "the owner of the volume" 0:10001 "$(kubectl exec dm-master-0 -- stat -c %u:%g /var/lib/dm)"

step "Start the task"
server() { echo "{host: $NODE_IP, port: $1, user: dm, password-file: /etc/dm/passwords/db, ssl-mode: DISABLED}"; }
dmctl operate-source create /dev/stdin <<<"{source-id: db, enable-gtid: true, from: $(server $source)}" >/var/log/dmctl.log
dmctl start-task /dev/stdin <<<"{name: shop, task-mode: all, target-database: $(server $target),
  mysql-instances: [{source-id: db, block-allow-list: shop}], block-allow-list: {shop: {do-dbs: [shop]}}}" >/var/log/dmctl.log
advances $source $target

step "Start a proxy, and connect the application to its Service"
token=$(dmctl access create-token web --role proxy --task shop | grep -oP '"token": "\K[^"]+')
kubectl create secret generic dm-proxy-token --from-literal=token="$token" >/dev/null
upgrade proxy.task=shop,proxy.tokenSecret=dm-proxy-token,proxy.replicas=1
settle
port_through_proxy() { kubectl -n default exec application -- mariadb --no-defaults -h dm-proxy.dm.svc -uapp -psecret -Ne 'SELECT @@port'; }
eventually port_through_proxy
stop_application
start_application dm-proxy.dm.svc
advances $source $target

step "Delete the leader's pod"
deleted=$(leader)
kubectl delete pod "$deleted" >/dev/null
eventually leader_is_not "$deleted"
settle
advances $source $target

step "Upgrade the masters and workers"
upgrade image.tag=2
kubectl rollout status --timeout 10m statefulset/dm-master deployment/dm-worker >/dev/null
settle
expect "the image of masters and workers" localhost/dm:2 "$(pods master,worker '{.spec.containers[0].image}' | uniq)"
expect "the image of the proxy" localhost/dm:1 "$(pods proxy '{.spec.containers[0].image}')"
advances $source $target

step "Cut over"
dmctl cutover shop >/var/log/dmctl.log
advances $target $source
stop_application

step "Replace the proxy's pod, which must forward to the target"
kubectl delete pod dm-proxy-0 >/dev/null
settle
eventually port_through_proxy
expect "the server behind the proxy" $target "$(port_through_proxy)"

eventually rows_are_equal
expect "sales, distinct sales and sold items" "$n_written $n_written $n_written" \
  "$(sql $target "SELECT CONCAT_WS(' ', COUNT(*), COUNT(DISTINCT n), (SELECT SUM(sold) FROM shop.stock)) FROM shop.sales")"
step "Passed: $(rows $target | wc -l) rows are equal, and each of $n_written transactions was applied once"
