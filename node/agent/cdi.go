package agent

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"

	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/topology/lean"
)

// Limits on the number of reported CDI names and on the size of a CDI file.
const (
	maxCDINames = 100
	maxCDIFile  = 1 << 20
)

// cdiName matches the names that are safe to report. The masters reject a whole report if one name is too long.
var cdiName = lean.Regexp(`^[\w.-]{1,64}/[\w.-]{1,64}=[\w.:-]{1,120}$`)

// scanCDI returns the device names in the Container Device Interface files, and the paths to watch for changes.
func (d *devices) scanCDI() (names, watch []string) {
	for _, dir := range d.cdiDirs {
		watch = append(watch, filepath.Dir(dir), dir)
		entries, _ := os.ReadDir(dir) // most nodes have no such directory
		for _, e := range entries {
			if ext := filepath.Ext(e.Name()); ext != ".json" && ext != ".yaml" {
				continue
			}
			path := filepath.Join(dir, e.Name())
			found, err := readCDI(path)
			if err != nil {
				d.logger.Warn("cannot read a CDI file", "path", path, "error", err)
			}
			names = append(names, found...)
			watch = append(watch, path)
		}
	}
	slices.Sort(names)
	names = slices.Compact(names)
	return names[:min(len(names), maxCDINames)], watch
}

// readCDI returns the valid device names in a CDI file.
func readCDI(path string) (names []string, err error) {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() || info.Size() > maxCDIFile {
		return nil, errors.New("it must be a regular file of at most 1 MiB")
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	var spec struct {
		Kind    string
		Devices []struct{ Name string }
	}
	if err := yaml.NewDecoder(f).Decode(&spec); err != nil && !errors.Is(err, io.EOF) { // a new file is empty at first
		return nil, err
	}
	for _, device := range spec.Devices {
		if name := spec.Kind + "=" + device.Name; cdiName.MatchString(name) {
			names = append(names, name)
		}
	}
	return names, nil
}
