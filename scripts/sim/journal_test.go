//go:build sim

package sim

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/chaos/witness"
)

// writer appends to one piece of a journal's data, as life's journal.sh does.
type writer struct {
	witness *witness.Witness
	name    string
	dir     *os.Root // like a mount, it follows a renamed directory
}

// startJournal begins to write records. mounts has the source of each of the container's mounts, by target.
func (s *service) startJournal(env, mounts map[string]string) error {
	for piece := range strings.FieldsSeq(env["PIECES"]) {
		dir, err := s.openDir("/app/"+piece, mounts)
		if err != nil {
			return err
		}
		w := &writer{witness: s.on.witnesses.Of(env["JOURNAL"] + "-" + piece), dir: dir}
		w.name = w.witness.Begin(env["LABEL"], s.on.Name)
		if err := w.append("start"); err != nil {
			return err
		}
		found, err := dir.ReadFile(witness.FileName)
		if err != nil {
			return err
		}
		note("    %s finds %d lines in %s", w.name, strings.Count(string(found), " "), dir.Name())
		w.witness.Started(w.name, string(found))
		s.writers = append(s.writers, w)
	}
	go s.writeRecords()
	return nil
}

// openDir opens a directory of the container. It is in the innermost mount, or else in the container's own layer.
func (s *service) openDir(dir string, mounts map[string]string) (*os.Root, error) {
	for target := dir; target != "/"; target = path.Dir(target) {
		if source, mounted := mounts[target]; mounted {
			if _, err := os.Stat(source); err != nil {
				return nil, err
			}
			return openCreated(source + strings.TrimPrefix(dir, target))
		}
	}
	return openCreated(s.on.host.Path(filepath.Join("/var/lib/layers", s.ID, dir)))
}

func openCreated(dir string) (*os.Root, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	return os.OpenRoot(dir)
}

// writeRecords writes a record every second until the container ends.
func (s *service) writeRecords() {
	time.Sleep(time.Until(s.serves))
	for number := 1; s.on.running(s.ID) == s; number++ {
		for _, w := range s.writers {
			if w.append(number) == nil {
				w.witness.Acknowledge(w.name, number)
			}
		}
		time.Sleep(time.Second)
	}
	for _, w := range s.writers {
		w.dir.Close()
	}
}

// terminate is what the service does when it is asked to stop.
func (s *service) terminate() {
	for _, w := range s.writers {
		_ = w.append("stop") // the directory may have been deleted
	}
}

func (w *writer) append(what any) error {
	return appendTo(w.dir, witness.FileName, witness.Line(w.name, what))
}

// appendTo gives the file the simulated time, because the real kernel stamps it with the real one.
func appendTo(dir *os.Root, name, text string) error {
	file, err := dir.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	_, err = file.WriteString(text)
	now := time.Now()
	return errors.Join(err, file.Close(), dir.Chtimes(name, now, now))
}

func (c *cluster) ReadData(board, place, file string) (string, error) {
	b := c.board(board)
	if !filepath.IsAbs(place) {
		place = b.volumeDir(place)
	}
	below, _ := filepath.Glob(b.host.Path(filepath.Join(place, "*", file))) // an image's VOLUME may be the parent
	var all []byte
	for _, name := range append(below, b.host.Path(filepath.Join(place, file))) {
		content, err := os.ReadFile(name)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		all = append(all, content...)
	}
	return string(all), nil
}
