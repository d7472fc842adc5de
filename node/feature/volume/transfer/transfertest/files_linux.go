package transfertest

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Fill creates links, a FIFO, a sparse file, odd names and extended attributes in dir. As root, it also sets owners,
// ACLs and a capability.
func Fill(t testing.TB, dir string) {
	t.Helper()
	at := func(name string) string { return filepath.Join(dir, name) }
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	must(os.MkdirAll(at("sub/empty"), 0o750), os.Mkdir(at("shared"), 0o755))
	names := []string{
		"file",
		"sub/tool",
		"shared/plain",
		"--help",
		"a b\nc\\n",
		"\xff\xfe",
		"sub/" + strings.Repeat("long", 60),
	}
	for _, name := range names {
		must(os.WriteFile(at(name), []byte("content of "+name), 0o640))
	}
	must(os.WriteFile(at("zeros"), make([]byte, 1<<20), 0o600))
	sparse, err := os.Create(at("sparse"))
	must(err)
	_, err = sparse.WriteAt([]byte("middle"), 4<<20)
	must(err, sparse.Truncate(8<<20), sparse.Close())
	must(
		os.Link(at("file"), at("sub/hard")),
		os.Symlink("../file", at("sub/relative")),
		os.Symlink("/usr/bin/python", at("absolute")),
	)
	must(unix.Mkfifo(at("fifo"), 0o620), os.Chtimes(at("file"), time.Time{}, time.Unix(1e9, 123456789)))
	for name, value := range map[string]string{"user.binary": "\x00\xff\n", "user.a=b%": "x", "user.empty": ""} {
		if err := unix.Setxattr(at("file"), name, []byte(value), 0); !errors.Is(err, unix.EOPNOTSUPP) {
			must(err)
		}
	}
	if os.Geteuid() != 0 {
		return
	}
	must(os.Chown(at("sub"), 999, 70), os.Lchown(at("absolute"), 3_000_000, 5), os.Chown(at("sub/tool"), 1000, 1000))
	const anyone = 0xffffffff
	// User 1234 may read.
	acl := words(2, 7<<16|0x01, anyone, 5<<16|0x02, 1234, 5<<16|0x04, anyone, 5<<16|0x10, anyone, 0x20, anyone)
	capability := words(0x02000001, 1<<unix.CAP_NET_BIND_SERVICE, 0, 0, 0)
	must(unix.Chmod(at("sub/tool"), 0o6755), unix.Chmod(at("sub/empty"), 0o1777),
		unix.Setxattr(at("sub/tool"), "security.capability", capability, 0),
		unix.Setxattr(at("zeros"), "system.posix_acl_access", acl, 0),
		unix.Setxattr(at("shared"), "system.posix_acl_default", acl, 0))
}

func words(values ...uint32) (b []byte) {
	for _, v := range values {
		b = binary.LittleEndian.AppendUint32(b, v)
	}
	return b
}

// Describe returns a line for dir and for each file in it, with everything that a copy must preserve.
func Describe(t testing.TB, dir string) string {
	t.Helper()
	var text strings.Builder
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err := errors.Join(err, unix.Lstat(path, &st)); err != nil {
			return err
		}
		target, _ := os.Readlink(path) // empty for other types
		fmt.Fprintf(&text, "%q %o %d:%d links=%d %v %q",
			path[len(dir):], st.Mode, st.Uid, st.Gid, st.Nlink, st.Mtim, target)
		if d.Type().IsRegular() {
			content, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			fmt.Fprintf(&text, " %.8x holes=%t", sha256.Sum256(content), st.Blocks*512 < st.Size/2)
		}
		buffer := make([]byte, 4096)
		n, _ := unix.Llistxattr(path, buffer) // not every file system has attributes
		for _, name := range slices.Sorted(strings.SplitSeq(string(buffer[:max(n, 0)]), "\x00")) {
			keep := name != "security.selinux" && name != "user.piccolo.created"
			if n, err := unix.Lgetxattr(path, name, buffer); err == nil && keep {
				fmt.Fprintf(&text, " %s=%x", name, buffer[:n])
			}
		}
		text.WriteByte('\n')
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return text.String()
}
