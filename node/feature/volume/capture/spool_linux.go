package capture

import (
	"io"
	"os"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/host/disk"
)

const (
	// spoolReserve is the space that a Spool leaves free, in bytes. It keeps the node clear of DiskPressure.
	spoolReserve = 400 << 20
	// spoolStep is the number of bytes between checks of the free space.
	spoolStep = 4 << 20
)

// Spool passes what is written to Out. Between Hold and Drain, it keeps that in a local file for as long as there is
// room, so that a pause does not wait for the network.
type Spool struct {
	Out io.Writer

	// file has no name, so nothing is left of it after a crash. It is nil while writes go to Out.
	file *os.File
	dir  string
	// allowed is the number of bytes that may be written before the next check of the free space.
	allowed int
}

// Hold begins to keep the writes, on the disk of the directory that has the most free space.
func (s *Spool) Hold(dirs []string) {
	most := int64(0)
	for _, dir := range dirs {
		free, _, err := disk.Space(dir)
		if err != nil || free <= most {
			continue
		}
		if f, err := os.OpenFile(dir, os.O_RDWR|unix.O_TMPFILE, 0o600); err == nil {
			s.Close()
			s.file = f
			s.dir = dir
			most = free
		}
	}
}

func (s *Spool) Write(b []byte) (int, error) {
	kept := 0
	if s.file != nil && s.hasRoom(len(b)) {
		kept, _ = s.file.Write(b) // after a failure, the rest goes to Out
	}
	if kept == len(b) {
		return kept, nil
	}
	if err := s.Drain(); err != nil {
		return kept, err
	}
	n, err := s.Out.Write(b[kept:])
	return kept + n, err
}

func (s *Spool) hasRoom(n int) bool {
	if s.allowed < n {
		free, _, err := disk.Space(s.dir)
		if err != nil || free < spoolReserve+spoolStep+int64(n) {
			return false
		}
		s.allowed = spoolStep + n
	}
	s.allowed -= n
	return true
}

// Drain passes on what was kept, and all later writes.
func (s *Spool) Drain() error {
	if s.file == nil {
		return nil
	}
	defer s.Close()
	if _, err := s.file.Seek(0, io.SeekStart); err != nil {
		return err
	}
	_, err := io.Copy(s.Out, s.file)
	return err
}

// Close discards what was kept.
func (s *Spool) Close() {
	if s.file != nil {
		s.file.Close()
		s.file = nil
	}
}
