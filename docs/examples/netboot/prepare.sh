#!/bin/sh
# Runs `piccolo card` with the given options on the boot partition of image/board.img. Needs mtools.
set -eu
image=image/board.img
sector=$(od -A n -t u4 -j 454 -N 4 "$image") # the start of the first partition
partition=$image@@$((sector * 512))
boot=$(mktemp -d)
trap 'rm -rf "$boot"' EXIT

mcopy -s -i "$partition" '::*' "$boot"
piccolo card "$boot" "$@"
mcopy -s -D o -i "$partition" "$boot"/* ::
