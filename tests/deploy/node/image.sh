#!/usr/bin/env bash
# image.sh NAME PROGRAM...: assembles an image from programs of this machine and their libraries, and imports it into containerd.
# Its user is that of deploy/docker/Dockerfile, and its default command is `sleep infinity`.
set -euo pipefail
name=$1
shift
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for program; do
  path=$(command -v "$program")
  # A wrapper of .ci/tools sets the path of the libraries, and ends with `exec PROGRAM`.
  if [ "$(head -c 2 "$path")" = '#!' ]; then eval "$(sed 's/^exec \(.*\) "$@"$/path=\1/' "$path")"; fi
  install -D -t "$work/root/usr/bin" "$path"
  for library in $(ldd "$path" | awk '{ print $2 == "=>" ? $3 : $1 }' | grep ^/); do
    install -D "$library" "$work/root${library#*/tools/"$program"}"
  done
done
cd "$work"
tar -C root -cf layer.tar .
cat >config.json <<END
{"os": "linux", "architecture": "$(dpkg --print-architecture)",
 "config": {"User": "10001", "Env": ["PATH=/usr/bin"], "Cmd": ["sleep", "infinity"]},
 "rootfs": {"type": "layers", "diff_ids": ["sha256:$(sha256sum layer.tar | cut -d ' ' -f 1)"]}}
END
echo "[{\"Config\": \"config.json\", \"RepoTags\": [\"$name\"], \"Layers\": [\"layer.tar\"]}]" >manifest.json
tar -c manifest.json config.json layer.tar | ctr --namespace k8s.io images import - >/dev/null
