package pki

import (
	"errors"
	"fmt"
	"io"
	"os"

	"piccolo.io/piccolo/node/host/disk"
)

// File names in a data directory. node.crt contains the node certificate followed by the CA certificate, the order that
// TLS and etcd expect.
const (
	NodeKeyFile = "node.key"
	NodeCrtFile = "node.crt"
	CACrtFile   = "ca.crt"
	CAKeyFile   = "ca.key"
)

// maxPEMFile is the maximum size of a certificate or key file, in bytes.
const maxPEMFile = 64 << 10

var errTooLarge = errors.New("the file is too large")

func writeFile(path string, data []byte) error {
	if err := disk.WriteFile(path, data); err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return nil
}

func readBounded(path string, limit int64) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return readAll(f, limit)
}

func readAll(f *os.File, limit int64) ([]byte, error) {
	b, err := io.ReadAll(io.LimitReader(f, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(b)) > limit {
		return nil, fmt.Errorf("%s: %w (more than %d bytes)", f.Name(), errTooLarge, limit)
	}
	return b, nil
}

// readPrivate reads a file that must be accessible only to its owner. It checks the mode of the open file, so the file
// cannot be swapped between the check and the read.
func readPrivate(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return nil, err
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 {
		return nil, fmt.Errorf("%s: %w (mode %04o): run chmod 600 %s and treat the key as compromised",
			path, ErrPermissions, mode, path)
	}
	return readAll(f, maxPEMFile)
}
