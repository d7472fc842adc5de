package main

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/pack"
)

func main() {
	if err := run(os.Args[1:], os.Getenv, os.Stderr); err != nil {
		fmt.Fprintln(os.Stderr, "release:", err)
		os.Exit(1)
	}
}

// run checks all that it is given before it makes a key or a directory.
func run(args []string, getenv func(string) string, log io.Writer) error {
	b := builder{log: log, programs: map[target][]byte{}}
	flags := flag.NewFlagSet("release", flag.ContinueOnError)
	flags.SetOutput(log)
	version := flags.String("version", "", "`version` of the release")
	committed := flags.String("time", "", "`time` of the commit, RFC 3339")
	flags.StringVar(&b.ldflags, "ldflags", "", "`flags` of the linker")
	if err := flags.Parse(args); err != nil {
		return err
	}
	at, err := time.Parse(time.RFC3339, *committed)
	if err != nil {
		return errors.New("the commit time is unknown: outside a git checkout or a git archive, " +
			"run make release VERSION=1.2.0 BUILD_TIME=2026-01-31T12:00:00Z")
	}
	if b.manifest, err = pack.NewManifest(".", *version, at); err != nil {
		return err
	}
	targets, err := parseTargets(getenv("ARCH"))
	if err != nil {
		return err
	}
	dist := expandHome(cmp.Or(getenv("DIST"), "dist"), getenv)
	if b.keys, err = chooseKeys(getenv, log); err != nil {
		return err
	}
	if err := b.write(dist, targets); err != nil {
		return err
	}
	signed := "without a signature"
	if b.keys.private != nil {
		signed = fmt.Sprintf("signed with the key %016X", b.keys.private.ID())
	}
	fmt.Fprintf(log, "release: %s is in %s, %s\nrelease: the program for this machine is %s\n", *version, dist, signed, filepath.Join(dist, "piccolo"))
	return nil
}

// expandHome does what not every shell does to the value in `make NAME=~/file`.
func expandHome(path string, getenv func(string) string) string {
	if rest, ok := strings.CutPrefix(path, "~/"); ok {
		return filepath.Join(getenv("HOME"), rest)
	}
	return path
}

// write replaces the release in dist when the new one is complete. Other files there stay.
func (b *builder) write(dist string, targets []target) error {
	b.dir = filepath.Join(dist, ".unfinished")
	if err := errors.Join(os.RemoveAll(b.dir), os.MkdirAll(b.dir, 0o755)); err != nil {
		return err
	}
	defer os.RemoveAll(b.dir)
	if err := b.build(targets); err != nil {
		return err
	}
	before, err := os.ReadDir(dist)
	if err != nil {
		return err
	}
	for _, e := range before {
		if outdated(e.Name()) {
			if err := os.Remove(filepath.Join(dist, e.Name())); err != nil {
				return err
			}
		}
	}
	made, err := os.ReadDir(b.dir)
	if err != nil {
		return err
	}
	for _, e := range made {
		if err := os.Rename(filepath.Join(b.dir, e.Name()), filepath.Join(dist, e.Name())); err != nil {
			return err
		}
	}
	return nil
}

// outdated reports whether a file is of an earlier release, and may have no successor of its name.
func outdated(name string) bool {
	linux, _ := filepath.Match("piccolo-*-linux-*.tar.gz", name)
	darwin, _ := filepath.Match("piccolo-*-darwin-*.tar.gz", name)
	return linux || darwin || name == release.SignatureFile || name == pack.SumsSignatureFile
}
