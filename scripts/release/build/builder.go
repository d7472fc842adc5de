package main

import (
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/pack"
)

// keysFile lists the public keys that the programs of a release trust.
const keysFile = "KEYS"

// builder writes one release into dir.
type builder struct {
	ldflags  string
	keys     keys
	manifest release.Manifest
	dir      string
	log      io.Writer
	// programs has this machine's, which is needed twice.
	programs map[target][]byte
}

func (b *builder) build(targets []target) error {
	common, err := pack.Source(".")
	if err != nil {
		return err
	}
	own, err := b.compile(thisMachine())
	if err != nil {
		return err
	}
	b.programs[thisMachine()] = own
	for shell, name := range map[string]string{"bash": "piccolo.bash", "zsh": "_piccolo", "fish": "piccolo.fish"} {
		if common["completions/"+name], err = output(nil, b.programPath(), "completion", shell); err != nil {
			return err
		}
	}
	if common["man/piccolo.1"], err = manPage(b.manifest, b.help); err != nil {
		return err
	}
	getScript, err := os.ReadFile("scripts/release/get.sh")
	if err != nil {
		return err
	}
	for _, t := range targets {
		if err := b.tarball(t, common); err != nil {
			return err
		}
	}
	// This machine's program is no part of the checksums, which are the same wherever they are made.
	if err := errors.Join(
		os.Remove(b.programPath()),
		os.WriteFile(filepath.Join(b.dir, "install.sh"), common["install.sh"], 0o755),
		os.WriteFile(filepath.Join(b.dir, "get.sh"), getScript, 0o755),
		os.WriteFile(filepath.Join(b.dir, keysFile), b.keys.list(), 0o644),
	); err != nil {
		return err
	}
	if err := pack.Finish(b.dir, b.manifest, b.keys.private); err != nil {
		return err
	}
	return os.WriteFile(b.programPath(), own, 0o755)
}

func (b *builder) programPath() string { return filepath.Join(b.dir, "piccolo") }

// help returns the help of a command. The environment is empty, so that the builder's settings cannot appear in it.
func (b *builder) help(command string) (string, error) {
	cmd := exec.Command(b.programPath(), strings.Fields(command+" --help")...)
	cmd.Env = []string{}
	text, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("piccolo %s --help: %w: %s", command, err, text)
	}
	return string(text), nil
}

func (b *builder) compile(t target) ([]byte, error) {
	if program, ok := b.programs[t]; ok {
		return program, nil
	}
	fmt.Fprintf(b.log, "release: compiling for %s\n", t)
	ldflags := b.ldflags + " -X main.releaseKeys=" + strings.Join(b.keys.public, ",")
	if _, err := output(t.env(), "go", "build", "-ldflags", ldflags, "-o", b.programPath(), "."); err != nil {
		return nil, err
	}
	return os.ReadFile(b.programPath())
}

func (b *builder) tarball(t target, common pack.Files) error {
	files, err := licenses(t)
	if err != nil {
		return err
	}
	maps.Copy(files, common)
	if files["piccolo"], err = b.compile(t); err != nil {
		return err
	}
	if t.system == "linux" {
		return pack.Tarball(b.dir, &b.manifest, t.arch, files, gzip.DefaultCompression)
	}
	maps.DeleteFunc(files, func(name string, _ []byte) bool { // what only a board needs
		return name != "piccolo" && name != "LICENSE" && !strings.Contains(name, "/")
	})
	_, err = pack.Archive(b.dir, "piccolo-"+b.manifest.Version+"-"+t.String(), files, b.manifest.Time, gzip.DefaultCompression)
	return err
}

// output runs a program with more variables in its environment, and returns what it prints.
func output(env []string, program string, args ...string) ([]byte, error) {
	var said bytes.Buffer
	cmd := exec.Command(program, args...)
	cmd.Env, cmd.Stderr = append(cmd.Environ(), env...), &said
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w: %s", program, args[0], err, strings.TrimSpace(said.String()))
	}
	return out, nil
}
