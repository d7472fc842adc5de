#!/bin/sh
# Written by Piccolo. Moves this node's storage to a disk, and mounts it at every boot. The state is next to this script:
#
#   dirs     the directories, one on each line, starting with the data directory
#   current  the directory that holds them now; missing if they have never moved
#   next     the destination of a pending move; renaming it to current commits the move
#   tries    one character for each attempt at that move
#   failure  why the last move was abandoned
#   old      where the files from before the move are; / means .before-move below each mount
set -eu

state=${0%/*} run=/run/piccolo-storage aside=.before-move

get() { [ ! -e "$state/$1" ] || cat "$state/$1"; }

put() { printf '%s\n' "$2" >"$state/$1.new" && sync "$state/$1.new" && mv "$state/$1.new" "$state/$1" && sync "$state"; }

# each COMMAND runs COMMAND DIRECTORY for every directory, until one fails.
each() {
  while IFS= read -r dir <&3; do "$1" "$dir" || return; done 3<"$state/dirs"
}

# present STORAGE succeeds if the right disk is mounted: no other one has this directory.
present() { [ "$(stat -c %u:%a "$1" 2>/dev/null)" = 0:700 ]; }

# reach STORAGE SECONDS mounts the disk if necessary. systemd does not do that for a disk that appears late.
reach() {
  present "$1" || timeout "$2" systemctl start -- "$(systemd-escape --path --suffix=mount "$(dirname "$1")")" 2>/dev/null || :
  present "$1"
}

# cover makes a directory read-only, so that nothing starts empty, and nothing changes it while it is copied.
cover() {
  [ -e "$run/covered$1" ] || { mkdir -p "$1" && mount -o bind,ro "$1" "$1" && mkdir -p "$run/covered$1"; }
}

copy_one() { mkdir -p "$next$1" && cp -a --preserve=xattr "$current$1/." "$next$1"; }

# copy fills next, or prints why it cannot.
copy() {
  tries=$(get tries)
  # The load of the copy may itself cause the power cuts.
  [ ${#tries} -lt 2 ] || { echo "the copy was interrupted twice; check the power supply" && return 1; }
  put tries "x$tries" || return
  reach "$next" 90 || { echo "the disk was not mounted at boot" && return 1; }
  find "$next" -mindepth 1 -delete && each copy_one || return
  # Protected volumes reserve their space, but cp leaves holes.
  for image in "$next$data"/disks/*/image; do
    [ ! -s "$image" ] || fallocate -l "$(stat -c %s "$image")" "$image" || return
  done
  sync -f "$next" && put old "${current:-/}"
}

move() {
  echo "copying the storage to $next"
  if why=$(copy 2>&1); then
    mv "$state/next" "$state/current"
    current=$next
  else
    why=$(printf '%s\n' "${why:-the copy failed}" | head -n 1 | cut -c -300)
    echo "the storage stays where it is: $why"
    put failure "$why" || :
    if present "$next"; then rm -rf "$next" || :; fi
    rm "$state/next"
  fi
  sync "$state"
}

# set_aside hides the old files from programs that would start on them if the mounts were ever missing.
set_aside() {
  mkdir -p "$1/$aside" && chmod 700 "$1/$aside" &&
    find "$1/" -mindepth 1 -maxdepth 1 ! -name $aside ! -name lost+found -exec mv -n -t "$1/$aside" {} + && sync "$1"
}

attach() {
  if [ -e "$run/covered$1" ]; then umount -l "$1" && rmdir "$run/covered$1" || return; fi
  if [ -z "$current" ] || [ "$(stat -c %d:%i "$current$1")" = "$(stat -c %d:%i "$1")" ]; then return 0; fi
  if [ "$(get old)" = / ]; then set_aside "$1" || echo "cannot set the old files in $1 aside"; fi
  # A peer group of its own keeps the containers' mounts from also appearing below the disk's mount point.
  mount --bind --make-private "$current$1" "$1" && mount --make-shared "$1"
}

start() {
  while [ -n "$current" ] && ! reach "$current" 20; do
    [ -n "${said:-}" ] || echo "waiting for the disk at $(dirname "$current"), which holds this node's storage"
    said=1
    "$1" storage-step '{"do":"notify"}' >/dev/null 2>&1 || :
    sleep 5
  done
  if [ -n "$next" ]; then move; fi
  each attach
  [ -e "$data/node.json" ] || rm -rf "$state/identity" # the node has left its cluster
  touch "$run/done"
}

delete_aside() {
  # shellcheck disable=SC2016 # the inner shell expands them
  unshare --mount --propagation private sh -c 'umount -l "$1" && rm -rf --one-file-system "$1/$2" && sync -f "$1"' sh "$1" $aside
}

delete_old() {
  old=$(get old)
  if [ -z "$current" ] || [ "$old" = "$current" ]; then return 0; fi
  if [ "$old" = / ]; then
    each delete_aside
  elif present "$old"; then
    rm -rf --one-file-system "$old"
    sync -f "$(dirname "$old")"
  fi
  rm -f "$state/old"
  sync "$state"
}

current=$(get current)
next=$(get next)
data=$(head -n 1 "$state/dirs")
if [ "$1" = delete-old ]; then
  delete_old
# Starting Podman also starts these units, so without the marker a move could copy files that are in use.
elif [ ! -e "$run/done" ] && [ -n "$current$next" ]; then
  each cover
  [ "$1" = cover ] || start "$2"
fi
