#!/bin/sh
# Upgrades a node using the binary in the tarball read from stdin. $1 is the tarball's name, $2 the manifest and $3 its
# signature. The remaining arguments are flags for `piccolo upgrade board`.
set -e
state=/var/lib/piccolo-upgrade
dir=$state/release
if [ -e $state/watcher ]; then
  echo "another upgrade of this node is in progress" >&2
  exit 1
fi
rm -rf $dir
mkdir -p $dir
cat >"$dir/$1"
printf %s "$2" >$dir/RELEASE.json
printf %s "$3" >$dir/RELEASE.json.minisig
tar -xzf "$dir/$1" -C $dir --strip-components=1 "${1%.tar.gz}/piccolo"
shift 3
code=0
env -i PATH="$PATH" $dir/piccolo -o json upgrade board --release $dir "$@" </dev/null || code=$?
rm -rf $dir
exit $code
