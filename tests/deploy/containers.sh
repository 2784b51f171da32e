# Runs the instructions of the Dockerfile and the commands of the compose file without a container runtime.
: "${IN_OVERLAY:?only run.sh may start this}"
trap 'echo "failed: $BASH_COMMAND" >&2; tail /tmp/*.log >&2' ERR
files=/repository/deploy/docker

# There is no network here, so packages are only resolved.
apt-get() { [ "$1" = update ] || command apt-get --simulate -qq "$@"; }
# The command must be that of `make release`, whose programs are taken.
cargo() {
  grep -q -- "target-package cargo $*\$" Makefile
  mkdir -p target/release
  cp /programs/{dm-master,dm-worker,dm-proxy,dmctl} target/release
}
while read -r -u 3 instruction rest; do
  case "$instruction $rest" in
    RUN*) eval "$rest" ;;
    WORKDIR*) mkdir -p "$rest" && cd "$rest" ;;
    'COPY . .') tar -C /repository --exclude=./.git --exclude=./target -c . | tar -x ;;
    'COPY --from=build '*) cp ${rest#* } ;;
    USER*) user=$(id -nu "$rest") ;;
    CMD*) runuser -u "$user" -- $(tr -d '[",]' <<<"$rest") >/dev/null ;;
    FROM* | EXPOSE* | '#'* | ' ') ;;
    *) echo "unknown instruction: $instruction" >&2; exit 1 ;;
  esac
done 3<$files/Dockerfile
runuser -u "$user" -- /usr/bin/dm-proxy -V >/dev/null
# What TiDB Operator's start scripts need.
runuser -u "$user" -- /bin/sh -c 'set -euo pipefail; source /dev/null; [[ $RANDOM ]]; /dm-master -V; /dm-worker -V' >/dev/null

# Each service gets an address of its own.
sed -n '/^services:/,/^volumes:/s/^  \([a-z0-9]*\):$/\1/p' $files/compose.yaml | awk '{ print "127.0.1." NR, $0 }' >/etc/hosts
DM_TOKEN_FILE=$(sed -n 's/^ *DM_TOKEN_FILE: //p' $files/compose.yaml)
export DM_TOKEN_FILE
while read -r command; do
  runuser -u "$user" -- $command >>/tmp/members.log 2>&1 &
done < <(sed -n 's/^ *command: //p' $files/compose.yaml)
DM_MASTER_ADDR=$(sed -n 's/^ *DM_MASTER_ADDR: //p' $files/compose.yaml)
export DM_MASTER_ADDR
has() {
  answer=$(dmctl "${@:3}" 2>&1) || true
  [ "$(grep -c "$2" <<<"$answer")" = "$1" ] || { echo "dmctl ${*:3}: $answer" >&2 && false; }
}
eventually has 3 '"alive": true' list-member
eventually has 2 '"stage": "free"' list-member
(unset DM_TOKEN_FILE && has 1 61030 list-member)
for name in master1 master2 master3 worker1 worker2; do
  # A master tells its address a moment after its start.
  eventually has 1 "advertise-addr = ..$name:" config "${name%?}" $name
done
