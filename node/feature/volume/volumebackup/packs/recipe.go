package packs

// Recipe is a Bash script that restores a backup into the current directory without Piccolo. It expects the paths of the
// recovery key and of the index in $key and $index, and that of the repository's directory "data" in $packs.
const Recipe = `export LC_ALL=C; chunks=$(mktemp -d -p ..)
grep -hv '^#' "$index".*.packs | while read -r pack _; do
  age -d -i "$key" "$packs/$pack" | zstd -d | tar xm -C "$chunks"
done
age -d -i "$key" "$index" | zstd -d | tar xO | while read -r kind mode owner time size name data attributes; do
  printf -v name %b "$name"; printf -v data %b "$data"
  case $kind in version) truncate -s "$size" "$chunks/0"; continue ;; pack|comment|char|block) continue ;; esac
  [[ $kind = dir && -d $name && ! -L $name ]] || rm -rf "$name"
  case $kind in
    dir) mkdir -p "$name" ;;
    file|sparse) tr , '\n' <<<"${data#-}" | cut -d: -f1 | (cd "$chunks" && xargs -r cat) >"$name" ;;
    symlink) ln -s -- "$data" "$name" ;;
    link) ln -P "$data" "$name" ;;
    pipe) mkfifo "$name" ;;
    *) continue ;;
  esac
  for acl in access default; do setfattr -hx system.posix_acl_$acl "$name" 2>/dev/null; done
  chown -h "$owner" "$name"; [ -L "$name" ] || chmod "00$mode" "$name"; touch -hd "@$time" "$name"
  tr , '\n' <<<"${attributes#-}" | while IFS== read -r attribute value; do
    [ -z "$attribute" ] || setfattr -h -n "$(printf %b "$attribute")" -v "0x$value" "$name"
  done
done
rm -r "$chunks"
`
