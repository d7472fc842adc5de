#!/usr/bin/busybox sh
# shellcheck shell=sh
# The program of a journal's services. It keeps the file "records" in /app/PIECE for each of PIECES, and reports to the
# witnesses at WITNESSES, as package witness describes.

# append PIECE WRITER WHAT returns once the line is on the disk.
append() {
  printf '\n%s %s\n' "$2" "$3" | busybox dd conv=fsync status=none >>"/app/$1/records"
}

# report PIECE PATH OPTION...
report() {
  url=$WITNESSES/$JOURNAL-$1/$2
  shift 2
  busybox timeout 5 busybox wget -qO- "$@" "$url"
}

# begin PIECE leaves the writer's name in /dev/shm/PIECE.
begin() {
  busybox mkdir -p "/app/$1" &&
    writer=$(report "$1" "begin/$LABEL") &&
    append "$1" "$writer" start &&
    busybox tr -d '\000' <"/app/$1/records" >/dev/shm/found &&
    report "$1" "started/$writer" --post-file /dev/shm/found &&
    echo "$writer" >"/dev/shm/$1"
}

busybox rm -f /dev/shm/*
trap 'stopping=yes' TERM
for piece in $PIECES; do
  until begin "$piece"; do
    [ -z "$stopping" ] || exit 0
    busybox sleep 1
  done
done
: >/dev/shm/ready

number=0
while [ -z "$stopping" ]; do
  number=$((number + 1))
  for piece in $PIECES; do
    read -r writer <"/dev/shm/$piece"
    append "$piece" "$writer" $number && report "$piece" "acknowledge/$writer/$number"
  done
  busybox sleep 1 &
  wait
done

for piece in $PIECES; do
  read -r writer <"/dev/shm/$piece"
  append "$piece" "$writer" stop
done
