#!/usr/bin/env bash
# node.sh COMMAND...: runs a command beside a Kubernetes cluster with one real node: kubelet, containerd, runc, CNI plugins, kube-proxy
# and CoreDNS. The command gets kubectl, helm and ctr, an empty working directory, and three local volumes.
#
# The cluster has its own namespaces and cgroups, keeps its files in memory, and ends with the command. It changes no setting of the
# host's kernel: /sys and /proc/sys are read-only, except for its own cgroups and network. It needs root and cgroup v1.
set -euo pipefail
here=$(dirname "$(realpath "$0")")
export NODE_IP=10.42.0.1

fail() { echo "$*" >&2 && exit 1; }
eventually() {
  local deadline=$((SECONDS + 300))
  until "$@" &>attempt.out; do
    ((SECONDS < deadline)) || fail "never true: $*: $(cat attempt.out)"
    sleep 1
  done
}
export -f fail eventually

# Prints the controllers and this process's cgroup for each hierarchy of cgroup v1.
hierarchies() { awk -F: '$2 != "" { print $2, $3 }' /proc/self/cgroup; }

# The new cgroups are children of the caller's, so the caller's limits also apply to the pods.
run_in_namespaces() {
  [ "$(id -u)" = 0 ] || fail "a Kubernetes node needs root"
  [ -d /sys/fs/cgroup/cpuset ] || fail "this test needs cgroup v1, and this machine has only cgroup v2"
  for tool in containerd runc /usr/lib/cni/bridge openssl; do
    command -v $tool >/dev/null || fail "$tool is missing: apt-get install containerd runc containernetworking-plugins openssl"
  done
  for package in kubernetes coredns; do PATH=$(sh "$here/../servers/get.sh" $package)/root/bin:$PATH; done

  cgroups=()
  trap remove_cgroups EXIT
  while read -r controllers path; do
    local parent=/sys/fs/cgroup/${controllers#name=}$path
    mkdir "$parent/dm-node-$$"
    cgroups+=("$parent/dm-node-$$")
    [ "$controllers" != cpuset ] || cp "$parent"/cpuset.{cpus,mems} "$parent/dm-node-$$"
  done < <(hierarchies)
  (
    for cgroup in "${cgroups[@]}"; do echo $BASHPID >"$cgroup/cgroup.procs"; done
    exec env -i PATH="$PATH" IN_NAMESPACES=yes unshare --cgroup --ipc --uts --net --pid --mount-proc --kill-child "$here/node.sh" "$@"
  ) &
  wait $!
}

remove_cgroups() {
  jobs -pr | xargs -r kill -KILL
  # A cgroup is busy until the kernel has ended its processes.
  for cgroup in "${cgroups[@]}"; do
    for _ in $(seq 100); do find "$cgroup" -depth -type d -delete 2>/dev/null && continue 2; sleep 0.1; done
    echo "cannot remove $cgroup" >&2
  done
}

isolate() {
  for folder in /run /var/lib /var/log; do mount -t tmpfs -o mode=755 none $folder; done
  export HOME=/run/node TMPDIR=/run/node
  mkdir $HOME && cd $HOME

  mount -t sysfs -o ro none /sys
  mount -t tmpfs none /sys/fs/cgroup
  while read -r controllers _; do
    mkdir "/sys/fs/cgroup/${controllers#name=}"
    mount -t cgroup -o "${controllers/#name=/none,name=}" none "/sys/fs/cgroup/${controllers#name=}"
  done < <(hierarchies)

  for folder in /proc/sys/*; do [ "$folder" = /proc/sys/net ] || mount --bind -o ro "$folder" "$folder"; done
  # The kubelet starts only if it reads these values, so it gets private copies.
  for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    local copy
    copy=$(mktemp)
    echo "${setting#*=}" >"$copy"
    mount --bind -o ro "$copy" "/proc/sys/${setting%=*}"
  done
  # The kubelet requires shared mounts. Those of the host are no peers, because unshare has made all mounts private.
  mount --make-rshared /

  hostname node
  ip link set lo up
  ip link add name pods address 02:00:00:00:00:01 up type bridge
  ip address add $NODE_IP/24 dev pods
  ip route add 10.43.0.0/24 dev pods
}

start() { "$@" &>>"/var/log/$1.log" & }

start_control_plane() {
  openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:$NODE_IP -keyout api.key -out api.crt 2>/dev/null
  echo secret,admin,1,system:masters >tokens.csv
  export KUBECONFIG=$HOME/kubeconfig
  {
    kubectl config set-cluster test --server=https://$NODE_IP:6443 --certificate-authority=api.crt
    kubectl config set-credentials admin --token=secret
    kubectl config set-context test --cluster=test --user=admin
    kubectl config use-context test
  } >/dev/null
  start etcd
  start kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$NODE_IP --service-cluster-ip-range=10.43.0.0/24 \
    --tls-cert-file=api.crt --tls-private-key-file=api.key --token-auth-file=tokens.csv --kubelet-preferred-address-types=InternalIP \
    --service-account-key-file=api.crt --service-account-signing-key-file=api.key --service-account-issuer=https://test
  eventually kubectl get --raw /readyz
  start kube-controller-manager --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0 --flex-volume-plugin-dir=/var/lib/volume-plugins
  start kube-scheduler --kubeconfig="$KUBECONFIG" --leader-elect=false --secure-port=0
}

start_node() {
  start containerd --config "$here/node/containerd.toml"
  mkdir /run/cni && cp "$here/node/pods.conflist" /run/cni
  eventually ctr version
  "$here/node/image.sh" localhost/pause:1 sleep
  start kubelet --config "$here/node/kubelet.yaml" --kubeconfig "$KUBECONFIG" --node-ip $NODE_IP
  # Zero leaves the size of the host's connection tracking table alone.
  start kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode nftables --cluster-cidr 10.42.0.0/24 --conntrack-max-per-core 0 --oom-score-adj 0
  start coredns -conf "$here/node/Corefile"
  eventually kubectl wait --for=condition=Ready node/node
  eventually kubectl get serviceaccount default
}

# The kubelet applies `fsGroup` to local volumes, but not to those of the type hostPath.
create_volumes() {
  for name in volume-{1..3}; do
    mkdir -m 700 "/var/lib/$name"
    sed "s/NAME/$name/" "$here/node/volume.yaml" | kubectl create -f - >/dev/null
  done
}

report() {
  tail -n 5 /var/log/*.log | cut -c -300
  tail -n 15 /var/log/pods/*/*/*.log | cut -c -400
  kubectl --request-timeout 10s get events -A --field-selector type=Warning
  kubectl --request-timeout 10s get pods -A -o wide
}

if [ -z "${IN_NAMESPACES:-}" ]; then
  PATH=$PATH:/usr/sbin
  run_in_namespaces "$(realpath "$(command -v "$1")")" "${@:2}"
  exit
fi
[ $$ = 1 ] || fail "IN_NAMESPACES is set, but this process is not the first of a PID namespace"
isolate
trap '[ $? -eq 0 ] || report >&2' EXIT
start_control_plane
start_node
create_volumes
cd "$(mktemp -d)"
"$@"
