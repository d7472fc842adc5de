#!/bin/sh
# Downloads a release from a web server, and installs its client for the current user, on Linux or macOS.
# Nothing runs before the last line, so a script that was cut off in a pipe has no effect.
set -eu

usage() {
  cat <<'HELP'
usage: curl -fsSL URL/get.sh | sh -s URL

URL is the directory of a Piccolo release on a web server. This script downloads
the release to ~/.local/share/piccolo/dist, verifies its checksums, and installs
the client as ~/.local/bin/piccolo. Run it again to get another release.
HELP
}

die() {
  echo "get.sh: $1" >&2
  exit 1
}

say() { echo "get.sh: $*"; }

# platform prints this machine's system and architecture, as the names of tarballs have them.
platform() {
  case $(uname -sm) in
    'Linux x86_64') echo linux-amd64 ;;
    'Linux aarch64') echo linux-arm64 ;;
    'Linux armv7l' | 'Linux armv8l') echo linux-armv7 ;;
    'Linux armv6l') echo linux-armv6 ;;
    'Darwin x86_64') echo darwin-amd64 ;;
    'Darwin arm64') echo darwin-arm64 ;;
    *) die "there is no client for $(uname -sm): use Linux, macOS or WSL" ;;
  esac
}

# download FILE saves a file of the release in the current directory.
download() {
  # Object stores read a plus sign as a space.
  encoded=$(echo "$1" | sed 's/+/%2B/g')
  curl -fsSL --proto-redir "=https,${url%%:*}" --connect-timeout 30 --speed-time 60 -o "$1" "$url/$encoded" ||
    die "could not download $url/$1, and nothing was changed: check the address and try again"
}

sha256() {
  if command -v sha256sum >/dev/null; then sha256sum "$1"; else shasum -a 256 "$1"; fi
}

# tarballs PATTERN prints the release's tarballs for the platforms that match.
tarballs() { sed -n "s/^[0-9a-f]*  \(piccolo-[0-9A-Za-z._+-]*-$1\.tar\.gz\)\$/\1/p" SHA256SUMS; }

# download_release fills the current directory with the client and with what `piccolo install` sends to boards.
download_release() {
  download SHA256SUMS
  boards=$(tarballs 'linux-[a-z0-9]*')
  [ -n "$boards" ] || die "$url is not a Piccolo release: its SHA256SUMS lists no tarballs"
  client=$(tarballs "$machine")
  [ -n "$client" ] || die "the release has no client for $machine: ask its publisher to add that to ARCH"
  download SHA256SUMS.minisig
  download RELEASE.json.minisig
  for file in RELEASE.json KEYS install.sh $client $boards; do
    [ ! -e "$file" ] || continue
    case $file in *.tar.gz) say "downloading $file" ;; esac
    download "$file"
    sum=$(sha256 "$file")
    grep -qxF "$sum" SHA256SUMS || die "$file does not match its checksum, and nothing was changed: try again"
  done
  top=${client%.tar.gz}
  tar -xzof "$client" --strip-components=1 "$top/piccolo" "$top/man" "$top/docs"
}

main() {
  case $#:${1:-} in
    1:http://* | 1:https://*) url=${1%/} ;;
    1:-h | 1:--help)
      usage
      exit 0
      ;;
    *)
      usage >&2
      exit 2
      ;;
  esac
  command -v curl >/dev/null || die "curl is missing: install it and try again"
  machine=$(platform)
  bin=$HOME/.local/bin
  man=$HOME/.local/share/man/man1
  dist=$HOME/.local/share/piccolo/dist

  mkdir -p "$bin" "$man" "${dist%/*}"
  staged=$(mktemp -d "$dist.XXXXXX")
  trap 'rm -rf "$staged"' EXIT
  trap 'exit 1' HUP INT TERM
  cd "$staged"
  download_release
  version=$(./piccolo version -o table) || die "the client does not run on this machine, and nothing was changed"

  rm -rf "$dist"
  mv "$staged" "$dist"
  # The client finds the release next to the link's target.
  ln -sf "$dist/piccolo" "$bin/piccolo"
  ln -sf "$dist/man/piccolo.1" "$man/piccolo.1"
  say "installed $version as $bin/piccolo"
  program=piccolo
  if [ "$(command -v piccolo)" != "$bin/piccolo" ]; then
    program=$bin/piccolo
    say "to run it as piccolo, put $bin first in your PATH"
  fi
  say "to create a cluster: $program install USER@BOARD..."
  say "to upgrade one: $program upgrade $dist"
}

main "$@"
