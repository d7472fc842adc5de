package tree

import (
	"archive/tar"
	"bytes"
	"cmp"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"path"
)

type member struct {
	header  *tar.Header
	content []byte
}

// Merge combines two tar.gz archives of a directory. The result has the entries of edits, which may be empty, and the
// other entries of base that are not deleted. A replaced file keeps its owner, and a directory also its mode.
// The archives may have at most limit bytes each, once they are decompressed.
func Merge(base, edits []byte, deleted []string, limit int64) ([]byte, error) {
	members, baseErr := readMembers(base, limit)
	edited, err := readMembers(edits, limit)
	if err := cmp.Or(baseErr, err); err != nil {
		return nil, err
	}
	for _, name := range deleted {
		delete(members, name)
	}
	for name, m := range edited {
		if old, ok := members[name]; ok && old.header.Typeflag == m.header.Typeflag {
			if m.header.Typeflag == tar.TypeDir || m.same(old) {
				continue
			}
			m.header.Uid, m.header.Gid = old.header.Uid, old.header.Gid
		}
		members[name] = m
	}
	return writeMembers(members)
}

// same is like Entry.Same, for the members of archives.
func (m member) same(o member) bool {
	sameMode := m.header.Mode&significantMode == o.header.Mode&significantMode
	return sameMode && m.header.Linkname == o.header.Linkname && bytes.Equal(m.content, o.content)
}

func readMembers(archive []byte, limit int64) (map[string]member, error) {
	members := map[string]member{}
	if len(archive) == 0 {
		return members, nil
	}
	plain, err := gzip.NewReader(bytes.NewReader(archive))
	if err != nil {
		return nil, err
	}
	for r := tar.NewReader(io.LimitReader(plain, limit)); ; {
		h, err := r.Next()
		if err == io.EOF {
			return members, nil
		} else if err != nil {
			return nil, err
		}
		if h.Size < 0 || h.Size > limit {
			return nil, errors.New("the archive is too large")
		}
		limit -= h.Size // a sparse file is larger than its part of the archive
		content := make([]byte, h.Size)
		if _, err := io.ReadFull(r, content); err != nil {
			return nil, err
		}
		members[path.Clean(h.Name)] = member{header: h, content: content}
	}
}

func writeMembers(members map[string]member) ([]byte, error) {
	names := Tree{}
	for name := range members {
		names[name] = Entry{}
	}
	var out bytes.Buffer
	compressed, _ := gzip.NewWriterLevel(&out, gzip.BestCompression) // a secret is small; the level is valid
	w := tar.NewWriter(compressed)
	for _, name := range names.Paths() {
		if parent, ok := members[path.Dir(name)]; ok && parent.header.Typeflag != tar.TypeDir {
			return nil, fmt.Errorf("%.200q would replace a directory that has other files", path.Dir(name))
		}
		if err := w.WriteHeader(members[name].header); err != nil {
			return nil, err
		}
		if _, err := w.Write(members[name].content); err != nil {
			return nil, err
		}
	}
	err := cmp.Or(w.Close(), compressed.Close())
	return out.Bytes(), err
}
