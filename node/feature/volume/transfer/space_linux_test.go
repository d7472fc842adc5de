package transfer

import (
	"errors"
	"os"
	"testing"
)

func TestSmallFilesTakeWholeBlocksAndHardLinksNone(t *testing.T) {
	dir := t.TempDir()
	err := errors.Join(
		os.WriteFile(dir+"/a", []byte("a"), 0o600),
		os.WriteFile(dir+"/b", []byte("b"), 0o600),
		os.Link(dir+"/b", dir+"/link"),
		os.WriteFile(dir+"/hole", nil, 0o600),
		os.Truncate(dir+"/hole", 1<<20),
	)
	if err != nil {
		t.Fatal(err)
	}
	u, err := stat(t.Context(), dir)
	want := Space{Bytes: 3 * block, Files: 4} // with the directory
	if u.Needs() != want || err != nil {
		t.Errorf("the directory needs %v (%v), want %v", u.Needs(), err, want)
	}
}

func TestRoomRequiresBlocksAndInodes(t *testing.T) {
	for name, c := range map[string]struct {
		disk Usage
		fits bool
	}{
		"just enough":            {disk: Usage{Free: 150, FreeFiles: new(int64(10))}, fits: true},
		"no reserve is left":     {disk: Usage{Free: 149, FreeFiles: new(int64(10))}},
		"no inode is free":       {disk: Usage{Free: 150, FreeFiles: new(int64(0))}},
		"the inodes are unknown": {disk: Usage{Free: 150}, fits: true},
	} {
		err := c.disk.CheckRoom("here", Space{Bytes: 100, Files: 10}, 50)
		if (err == nil) != c.fits {
			t.Errorf("%s: got %v, want fits = %t", name, err, c.fits)
		}
	}
}
