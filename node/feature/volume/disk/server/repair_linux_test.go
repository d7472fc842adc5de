package server

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

func TestRepairLosesNoFileUnlessForced(t *testing.T) {
	t.Setenv("PATH", os.Getenv("PATH")+":/usr/sbin:/sbin")
	if _, err := exec.LookPath("debugfs"); err != nil {
		t.Skip("needs e2fsprogs")
	}
	for fault, harmless := range map[string]bool{
		"freei v/db": true, "ssv error_count 1": true, "zap_block 0": true,
		"clri v/db": false, "zap_block -f v 0": false, "zap_block -f <8> 0": false,
	} {
		t.Run(fault, func(t *testing.T) {
			files, path, ctx := t.TempDir(), filepath.Join(t.TempDir(), "image"), t.Context()
			must(0, os.Mkdir(files+"/v", 0o700))
			must(0, os.WriteFile(files+"/v/db", []byte("rows"), 0o600))
			must(0, command(ctx, "mkfs.ext4", "-q", "-b", "4096", "-O", features, "-d", files, path, "160M"))
			must(0, command(ctx, "debugfs", "-w", "-R", fault, path))
			image := must(os.Open(path))
			defer image.Close()
			if err := fsck(ctx, image, false); (err == nil) != harmless {
				t.Fatalf("the automatic repair returned %v", err)
			}
			if !harmless {
				must(0, fsck(ctx, image, true))
			} else if got := must(exec.Command("debugfs", "-R", "cat v/db", path).Output()); string(got) != "rows" {
				t.Errorf("the file has %q", got)
			}
			if err := command(ctx, "e2fsck", "-fn", path); err != nil || markedBad(image) {
				t.Errorf("errors are left: %v", err)
			}
		})
	}
}
