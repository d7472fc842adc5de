package hostpath

import (
	"os"
	"path/filepath"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestSharesComeFromMountsAndFstab(t *testing.T) {
	etc := t.TempDir()
	runtest.OK(t, os.WriteFile(filepath.Join(etc, "mountinfo"), []byte(`1 1 8:1 / / rw - ext4 /dev/sda1 rw
2 1 0:2 / /mnt/media rw - nfs4 nas:/media rw
3 1 0:3 / /mnt/auto rw - autofs systemd-1 rw
4 1 8:2 / /mnt/swapped rw - ext4 /dev/sdb1 rw
`), 0o600))
	fstab := "//nas/auto /mnt/auto/ cifs x-systemd.automount\n#nas:/old /srv nfs\nnas:/x /mnt/swapped nfs\n"
	runtest.OK(t, os.WriteFile(filepath.Join(etc, "fstab"), []byte(fstab), 0o600))
	shares := New(Options{Memory: &Memory{}, Etc: etc, Mountinfo: filepath.Join(etc, "mountinfo")}).Shares()
	for path, want := range map[string]string{
		"/mnt/media/tv": "nas:/media/tv", "/mnt/auto": "//nas/auto", "/mnt/media2": "", "/mnt": "", "/srv/db": "", "/mnt/swapped": "",
	} {
		if got := shares.Locate(path); got != want {
			t.Errorf("%s is at %q, want %q", path, got, want)
		}
	}
}
