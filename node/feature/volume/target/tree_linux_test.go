package target

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
)

func TestDeletionFromADirectoryIsSynced(t *testing.T) {
	usb, err := openDirectory(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer usb.Close()
	if err := usb.Put(t.Context(), "shop/backup", strings.NewReader("data")); err != nil {
		t.Fatal(err)
	}
	runtest.WantSync(t, "Delete", func() error { return usb.Delete(t.Context(), "shop/backup") })
}
