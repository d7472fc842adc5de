package storage

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/host/disk"
	"piccolo.io/piccolo/node/host/unit"
)

// tmpDropIn makes Podman's service stage downloads and exports in its storage. The default, /var/tmp,
// stays on the card.
const tmpDropIn = "/etc/systemd/system/podman.service.d/piccolo-storage.conf"

// tmpSettings takes the quoted assignment of TMPDIR.
const tmpSettings = `# Written by Piccolo, so that Podman's temporary files are on the disk that holds its storage.
[Service]
Environment=%s
ExecStartPre=-/bin/mkdir -p ${TMPDIR}
# A power cut leaves a download behind.
ExecStartPre=-/usr/bin/find ${TMPDIR} -maxdepth 1 -name container_images_* -mtime +0 -exec rm -rf {} +
`

// tmpOnCard reports whether the storage has moved, but Podman's temporary files have not.
func (s state) tmpOnCard() bool { return s.current != "" && read(tmpDropIn) == "" }

// moveTmp takes effect when Podman's service starts again, which it does after a few idle seconds.
func moveTmp(ctx context.Context) error {
	root, err := podmanRoot(ctx)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(tmpDropIn), 0o755); err != nil {
		return err
	}
	settings := fmt.Appendf(nil, tmpSettings, unit.Quote("TMPDIR="+root+"/tmp", false))
	if err := disk.WriteFile(tmpDropIn, settings); err != nil {
		return err
	}
	if err := os.Chmod(tmpDropIn, 0o644); err != nil { // systemd warns about a private file
		return err
	}
	return unit.Reload(ctx)
}

func podmanRoot(ctx context.Context) (string, error) {
	return run(ctx, "podman", "info", "--format", "{{.Store.GraphRoot}}")
}
