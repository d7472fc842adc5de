#!/bin/sh
# This script runs in a container before the other services start. It unpacks each archive once, with its owners and
# modes. It never replaces files that it has not begun to unpack itself.
set -eu
cd "$(dirname "$0")"

fail() {
  printf '%s\n' "$1" >&2
  exit 1
}

# missing PART keeps the services from starting without a part that could not be exported.
missing() {
  fail "The export lacks $1. Supply it or do without it, delete its line in unpack.sh, and start again."
}

# unpack ARCHIVE DIRECTORY [with-deletions] records its progress beside the directory, so that both are deleted or
# copied together.
unpack() {
  record=$(dirname "$2")/.unpacked/$(basename "$2")
  [ ! -e "$record.done" ] || return 0
  [ -f "$1" ] || fail "$1 is missing."
  mkdir -p "$2" "$(dirname "$record")"
  if [ ! -e "$record.begun" ]; then
    [ -z "$(find "$2" ! -type d -print -quit)" ] || fail "$2 already has files, so $1 was not unpacked."
    : >"$record.begun"
    sync -f "$record.begun"
  fi
  echo "Unpacking $1"
  tar -x -p -f "$1" -C "$2" --numeric-owner --xattrs --xattrs-include='*' --ignore-zeros
  # Such an archive ends with a list of the files that were deleted while it was written.
  [ $# -lt 3 ] || (cd "$2" && xargs -0 rm -rf <.piccolo-deleted)
  sync -f "$2"
  mv "$record.begun" "$record.done"
  sync -f "$record.done"
}

# set_mode MODE FILE [OWNER]
set_mode() {
  [ -f "$2" ] || return 0
  [ $# -lt 3 ] || chown "$3" "$2"
  chmod "$1" "$2"
}

# give OWNER PATH changes the owner of the files that not everyone may read.
give() {
  [ ! -e "$2" ] || find "$2" ! -perm -o=r -exec chown -h "$1" {} +
}

# refuse_link PATH keeps Docker from following a link that a service has made to a path of the host.
refuse_link() {
  [ "$(realpath -m "$1")" = "$(pwd -P)/$1" ] || fail "$1 is a symbolic link, or is below one."
}

# directory PATH creates a part of a volume that a service mounts.
directory() {
  refuse_link "$1"
  [ -e "$1" ] || { mkdir -p "$1" && chown --reference="$(dirname "$1")" "$1"; }
}

