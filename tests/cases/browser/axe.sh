#!/bin/sh
# Prints the source of the accessibility checker axe-core (MPL-2.0). The first call fetches it with npm into the cache.
set -eu
version=4.14.1
sha256=e6b0ce02b84d892e2e33e403485e7f3d6c29e2be6df65daf44d89ba564139745
cache=${DM_CACHE:-$HOME/.cache/dm}
archive=axe-core-$version.tgz
if [ ! -e "$cache/$archive" ]; then
  mkdir -p "$cache"
  folder=$(mktemp -d "$cache/axe.XXXXXX")
  trap 'rm -rf "$folder"' EXIT
  (cd "$folder" && npm pack --loglevel=error "axe-core@$version" && echo "$sha256  $archive" | sha256sum --check --quiet) >&2
  mv "$folder/$archive" "$cache/"
fi
tar -xzOf "$cache/$archive" package/axe.min.js
