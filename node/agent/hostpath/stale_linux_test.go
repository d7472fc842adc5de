package hostpath

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestUnmountedOrRepluggedDiskIsStale(t *testing.T) {
	for name, c := range map[string]struct {
		binds string
		// held and mounted are the minor numbers of the container's disk and of the host's /mnt/usb. 1 is the root.
		held, mounted   int
		stale, returned bool
	}{
		"unchanged":                  {"mnt/usb/media", 2, 2, false, false},
		"unmounted":                  {"mnt/usb/media", 2, 0, true, false},
		"replugged":                  {"mnt/usb/media", 2, 3, true, true},
		"replugged below the source": {"mnt", 2, 3, true, true},
		"mounted over the source":    {"mnt/usb", 1, 3, false, false},
		"another disk is replugged":  {"srv", 1, 3, false, false},
	} {
		b := newBoard(t)
		point := filepath.Join(b.dir, "mnt/usb")
		b.write("etc/fstab", "UUID=1 "+point+" ext4 nofail 0 2\n")
		runtest.OK(t, os.Mkdir(filepath.Join(b.dir, "7"), 0o755))
		b.write("7/mountinfo", fmt.Sprintf("8 1 0:40 / / rw - overlay overlay rw\n9 8 8:%d /x /data rw - ext4 a rw\n10 8 0:41 / /dev rw - tmpfs tmpfs rw\n", c.held))
		p := b.start()
		p.opts.Proc = b.dir
		var got []Stale
		for _, minor := range []int{c.held, c.mounted} {
			text := "1 1 8:1 / / rw - ext4 a rw\n"
			if minor > 1 {
				text += fmt.Sprintf("2 1 8:%d / %s rw - ext4 b rw\n", minor, point)
			}
			b.write("mountinfo", text)
			stale, err := p.Stale([]Running{{b.binds(c.binds), 7}})
			runtest.OK(t, err)
			got = append(got, stale...)
		}
		var want []Stale
		if c.stale {
			want = []Stale{{Point: point, Returned: c.returned}}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: got %+v, want %+v", name, got, want)
		}
	}
}
