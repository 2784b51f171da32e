# The functions that run the code blocks of a tutorial. tutorial.rs appends the calls.
set -euo pipefail
exec 2>&1
ip link set lo up

once() {
  echo "\$ $1"
  eval "$1"
}

fails() {
  if once "$1"; then
    echo "expected a failure"
    exit 1
  fi
}

# Job control gives the command its own process group and leaves SIGINT enabled, as in a terminal.
terminal() {
  echo "\$ $1"
  set -m
  bash -ec "$1" &
  second_terminal=$!
  set +m
}

interrupt() {
  kill -INT -- "-$second_terminal"
  wait "$second_terminal" || [ $? -eq 130 ]
  second_terminal=
}

contains() { [[ $1 == *"$2"* ]]; }
equals() { [[ $1 == "$2" ]]; }

poll() { # comparison, expected text, commands
  local deadline=$((SECONDS + 180)) output
  echo "\$ $3"
  until output=$(eval "$3" 2>"$HOME/stderr") && "$1" "$output" "$2"; do
    if [ $SECONDS -gt $deadline ] || ! kill -0 "${second_terminal:-$$}"; then
      printf 'expected:\n%s\nfound:\n%s\n' "$2" "$output"
      cat "$HOME/stderr"
      exit 1
    fi
    sleep 0.3
  done
  echo "$output"
}

