package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/host/release/pack"
)

// licenses collects the licence texts of all that is linked into the program in the working
// directory: a folder for each module and for Go, and a list of them. A module without a
// licence is an error, since what may not be passed on must not reach a release.
func licenses(t target) (pack.Files, error) {
	modules, err := linked(t)
	if err != nil {
		return nil, fmt.Errorf("collect the licences for %s: %w", t, err)
	}
	files := pack.Files{}
	index := []byte("Piccolo contains the following, each on the terms in the folder of its name.\n" +
		"`go mod download MODULE@VERSION` fetches the unchanged source of a module.\n\n")
	for _, m := range modules {
		index = fmt.Appendln(index, m.path, m.version)
		for rel, path := range m.files {
			if files["licenses/"+m.path+"/"+filepath.ToSlash(rel)], err = os.ReadFile(path); err != nil {
				return nil, err
			}
		}
	}
	scripts, _ := filepath.Glob("node/api/console/web/vendor/*.LICENSE") // only a bad pattern fails
	for _, path := range scripts {
		name := "console/" + strings.TrimSuffix(filepath.Base(path), ".LICENSE")
		index = fmt.Appendln(index, name, "(JavaScript of the web console)")
		if files["licenses/"+name+"/LICENSE"], err = os.ReadFile(path); err != nil {
			return nil, err
		}
	}
	files["licenses/modules.txt"] = index
	return files, nil
}

// module is what one folder of the output is about.
type module struct {
	path, version string
	// files by their path in the module, absolute path as the value.
	files map[string]string
}

// goPackage is the part of `go list -json` that is needed.
type goPackage struct {
	Dir      string
	Standard bool
	Module   *struct {
		Path, Version, Dir string
		Main               bool
	}
}

// linked returns the modules of a program in the order of their paths, Go
// itself included and the program's own module left out.
func linked(t target) ([]module, error) {
	packages, err := list(t)
	if err != nil {
		return nil, err
	}
	goVersion, err := output(nil, "go", "env", "GOVERSION")
	if err != nil {
		return nil, err
	}
	found := map[string]module{}
	for _, p := range packages {
		if p.Standard || p.Module == nil || p.Module.Main {
			continue
		}
		m, ok := found[p.Module.Path]
		if !ok {
			m = module{path: p.Module.Path, version: p.Module.Version, files: map[string]string{}}
			found[m.path] = m
		}
		if err := m.collect(p.Dir, p.Module.Dir); err != nil {
			return nil, err
		}
	}
	// Homebrew and Debian take Go's licence out of GOROOT. Go's own module x/sys has the same files.
	found["go"] = module{path: "go", version: strings.TrimSpace(string(goVersion)), files: found["golang.org/x/sys"].files}
	sorted := slices.SortedFunc(maps.Values(found), func(a, b module) int { return cmp.Compare(a.path, b.path) })
	for _, m := range sorted {
		if !slices.ContainsFunc(slices.Collect(maps.Keys(m.files)), func(rel string) bool { return license.MatchString(filepath.Base(rel)) }) {
			return nil, fmt.Errorf("%s %s has no licence file", m.path, m.version)
		}
	}
	return sorted, nil
}

func list(t target) ([]goPackage, error) {
	text, err := output(t.env(), "go", "list", "-deps", "-json=Dir,Standard,Module", ".")
	if err != nil {
		return nil, err
	}
	var out []goPackage
	for in := json.NewDecoder(bytes.NewReader(text)); ; {
		var p goPackage
		switch err := in.Decode(&p); {
		case errors.Is(err, io.EOF):
			return out, nil
		case err != nil:
			return nil, fmt.Errorf("read the answer of go list: %w", err)
		}
		out = append(out, p)
	}
}

var (
	// license matches the files that say on what terms code is given.
	license = regexp.MustCompile(`(?i)^(licen[cs]e|copying|unlicense)([-._].*)?$`)
	// notice matches those that must be passed on with it.
	notice = regexp.MustCompile(`(?i)^(copyright|notice|patents|authors)([-._].*)?$`)
)

// collect takes the licence files from dir up to the module's root: a package
// that came from elsewhere often brings its own.
func (m module) collect(dir, root string) error {
	for ; ; dir = filepath.Dir(dir) {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return err
		}
		for _, e := range entries {
			name := e.Name()
			if !e.Type().IsRegular() || filepath.Ext(name) == ".go" || !license.MatchString(name) && !notice.MatchString(name) {
				continue
			}
			path := filepath.Join(dir, name)
			rel, err := filepath.Rel(root, path)
			if err != nil {
				return err
			}
			m.files[rel] = path
		}
		if dir == root {
			return nil
		}
		if !strings.HasPrefix(dir, root+string(filepath.Separator)) {
			return fmt.Errorf("%s is not below %s", dir, root)
		}
	}
}
