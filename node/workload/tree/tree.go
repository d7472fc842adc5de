package tree

import (
	"archive/tar"
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Sums that are not those of a content. The Sum of a missing file is empty.
const (
	Dir = "dir"
	// Unknown equals no file.
	Unknown = "?"
)

// significantMode has the permissions that count as an edit: executable by the owner, and readable by others.
const significantMode = 0o104

// Entry describes a file, directory or symbolic link.
type Entry struct {
	Sum  string `json:"sum,omitempty"`
	Mode uint32 `json:"mode,omitempty"`
	Size int64  `json:"size,omitempty"`
	// Time is the modification time, in Unix seconds.
	Time   int64 `json:"time,omitempty"`
	UID    int   `json:"uid,omitempty"`
	GID    int   `json:"gid,omitempty"`
	Binary bool  `json:"binary,omitempty"`
}

// EntryOf describes an entry of an archive. It reads the content of a regular file.
func EntryOf(h *tar.Header, content io.Reader) (Entry, error) {
	e := Entry{Sum: Dir, Mode: uint32(h.Mode & 0o7777), Size: h.Size, Time: h.ModTime.Unix(), UID: h.Uid, GID: h.Gid}
	switch h.Typeflag {
	case tar.TypeDir:
	case tar.TypeSymlink:
		e.Sum = fmt.Sprintf("link%.16x", sha256.Sum256([]byte(h.Linkname)))
		e.Mode = 0
	case tar.TypeReg:
		withoutWriteTo := struct{ io.Reader }{content} // that method of a file would allocate another buffer
		buffered := bufio.NewReaderSize(withoutWriteTo, int(min(max(h.Size, 8<<10), 64<<10)))
		head, _ := buffered.Peek(8 << 10)        // an error recurs below
		e.Binary = bytes.IndexByte(head, 0) >= 0 // as Git decides
		sum := sha256.New()
		if _, err := buffered.WriteTo(sum); err != nil {
			return e, err
		}
		e.Sum = hex.EncodeToString(sum.Sum(nil)[:16])
	default:
		e.Sum = "special"
	}
	return e, nil
}

// IsFile reports whether the entry is a regular file. Only the Sum of a content has 32 characters.
func (e Entry) IsFile() bool { return len(e.Sum) == 32 }

// identity ignores what differs between checkouts: times, owners, and the permissions that a usual umask clears.
func (e Entry) identity() string {
	if e.Sum == Dir {
		return Dir
	}
	return e.Sum + " " + strconv.Itoa(int(e.Mode&significantMode))
}

// Same reports whether two entries have the same content, and are equally executable and private.
func (e Entry) Same(o Entry) bool {
	return e.Sum == o.Sum && (e.Sum == Dir || e.Mode&significantMode == o.Mode&significantMode)
}

// Tree has the entries of a directory by their relative path. "." is the directory itself, or else a single file.
type Tree map[string]Entry

// Empty returns the tree of an empty directory.
func Empty() Tree { return Tree{".": {Sum: Dir, Mode: 0o755}} }

// Add adds an entry of an archive. An archive that does not begin with a directory is that of a single file.
func (t Tree) Add(h *tar.Header, content io.Reader) (err error) {
	name := path.Clean(h.Name)
	if len(t) == 0 && h.Typeflag != tar.TypeDir {
		name = "."
	}
	t[name], err = EntryOf(h, content)
	return err
}

// Paths returns the paths with every directory before its contents.
func (t Tree) Paths() []string {
	paths := slices.Sorted(maps.Keys(t))
	if at := slices.Index(paths, "."); at > 0 {
		paths = slices.Insert(slices.Delete(paths, at, at+1), 0, ".")
	}
	return paths
}

// Has reports whether name or one of its parents is in the tree.
func (t Tree) Has(name string) bool {
	for ; name != "."; name = path.Dir(name) {
		if _, ok := t[name]; ok {
			return true
		}
	}
	_, ok := t[name]
	return ok
}

// Digest identifies the tree. It is the same for every checkout.
func (t Tree) Digest() string {
	sum := sha256.New()
	for _, name := range t.Paths() {
		fmt.Fprintf(sum, "%q %s\n", name, t[name].identity())
	}
	return fmt.Sprintf("%.12x", sum.Sum(nil))
}

// DigestOf returns the Digest of the files of a delivery; see workload.Mount.
func DigestOf(delivery string) string {
	digest, _, _ := strings.Cut(delivery, "-")
	return digest
}

// MarshalJSON quotes the paths, because JSON would replace bytes that are not UTF-8.
func (t Tree) MarshalJSON() ([]byte, error) {
	quoted := make(map[string]Entry, len(t))
	for name, e := range t {
		quoted[strconv.Quote(name)] = e
	}
	return json.Marshal(quoted)
}

// UnmarshalJSON refuses paths that leave the tree.
func (t *Tree) UnmarshalJSON(text []byte) error {
	var quoted map[string]Entry
	if err := json.Unmarshal(text, &quoted); err != nil {
		return err
	}
	*t = make(Tree, len(quoted))
	for key, e := range quoted {
		name, _ := strconv.Unquote(key) // empty on error
		if !filepath.IsLocal(name) || path.Clean(name) != name {
			return fmt.Errorf("invalid path %.200s", key)
		}
		(*t)[name] = e
	}
	return nil
}

// List names the first files of the tree for a message. dir is the path of ".", or empty.
func (t Tree) List(dir string) string {
	const most = 8
	names := t.Paths()
	names = names[:min(len(names), most)]
	for n, name := range names {
		if dir != "" {
			names[n] = strings.TrimSuffix(dir+"/"+name, "/.")
		} else if name == "." {
			names[n] = "that file"
		}
	}
	if len(t) > most {
		return fmt.Sprintf("%s and %d more", strings.Join(names, ", "), len(t)-most)
	}
	return strings.Join(names, ", ")
}
