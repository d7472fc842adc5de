package card

import (
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/node/host/release/releasetest"
	"piccolo.io/piccolo/topology"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// absent as a file's content removes the file.
const absent = "\x01"

// newCard copies a partition of testdata to dir, with some files changed.
func newCard(t *testing.T, dir, base string, changes map[string]string) string {
	t.Helper()
	check(t, os.CopyFS(dir, os.DirFS(filepath.Join("testdata", base))))
	for name, text := range changes {
		if text == absent {
			check(t, os.Remove(filepath.Join(dir, name)))
		} else {
			check(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
	}
	return dir
}

func contents(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	check(t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(b)
		return err
	}))
	return files
}

func prepare(t *testing.T, dir string, set *release.Set, j Join) *Card {
	t.Helper()
	c, err := Inspect(dir)
	check(t, err)
	p, err := c.Plan(set)
	check(t, err)
	check(t, p.Write(j))
	return c
}

func TestEachSystemIsDetectedAndPrepared(t *testing.T) {
	t.Parallel()
	set := releasetest.Write(t, t.TempDir(), releasetest.Options{Arches: []string{"arm64", "armv7", "armv6"}})
	const fresh = "root=/dev/mmcblk0p2 init=/usr/lib/raspberrypi-sys-mods/firstboot\r\n"
	for name, c := range map[string]struct {
		base    string
		changes map[string]string
		system  string
		kind    Kind
		arches  string
	}{
		"Bookworm":                   {"bookworm", nil, "Bookworm", Firstrun, "arm64"},
		"Bookworm, 32-bit":           {"bookworm", map[string]string{"kernel.img": "", "kernel7.img": ""}, "Bookworm", Firstrun, "armv7 armv6"},
		"Bookworm without settings":  {"bookworm", map[string]string{"firstrun.sh": absent, "cmdline.txt": fresh}, "Bookworm", Cmdline, "arm64"},
		"Bookworm, stray user-data":  {"bookworm", map[string]string{"cmdline.txt": fresh, "user-data": "#cloud-config\n", "meta-data": ""}, "Bookworm", Cmdline, "arm64"},
		"Trixie":                     {"trixie", nil, "Trixie", CloudInit, "arm64"},
		"Trixie without settings":    {"trixie", map[string]string{"user-data": "#cloud-config\n\n# hostname: x\n"}, "Trixie", CloudInit, "arm64"},
		"Trixie, booted":             {"trixie", map[string]string{"cmdline.txt": "root=/dev/mmcblk0p2\n"}, "Trixie", Cmdline, "arm64"},
		"Trixie, user-data a script": {"trixie", map[string]string{"user-data": "#!/bin/sh\ntrue\n"}, "Trixie", Cmdline, "arm64"},
		"Trixie, preseed":            {"trixie", map[string]string{"user-data": absent, "meta-data": absent, "rpi-preseed.toml": ""}, "Trixie", Cmdline, "arm64"},
		"Ubuntu":                     {"trixie", map[string]string{"issue.txt": absent, "kernel8.img": absent, "kernel_2712.img": absent}, "cloud-init", CloudInit, "arm64"},
		"Debian":                     {"debian", nil, "Debian", Cmdline, "arm64"},
		"Debian, armhf":              {"debian", map[string]string{"vmlinuz-6.1.0-13-arm64": absent, "vmlinuz-6.1.0-13-armmp": ""}, "Debian", Cmdline, "armv7"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := newCard(t, filepath.Join(t.TempDir(), "boot [fs] *"), c.base, c.changes)
			before := contents(t, dir)
			j := Join{Token: "token", Name: "kitchen", Now: time.Now()}
			found := prepare(t, dir, set, j)
			if !strings.Contains(found.System, c.system) || found.Kind != c.kind || strings.Join(found.Arches, " ") != c.arches {
				t.Errorf("found %s, %s, %v", found.System, found.Kind, found.Arches)
			}
			once := contents(t, dir)
			if prepare(t, dir, set, j); !maps.Equal(once, contents(t, dir)) {
				t.Error("a second run has changed the card")
			}
			hooked := map[Kind]string{Firstrun: firstrunFile, CloudInit: userDataFile, Cmdline: cmdlineFile}[c.kind]
			if !strings.Contains(once[hooked], boardScript) {
				t.Errorf("%s does not run the script:\n%s", hooked, once[hooked])
			}
			once[hooked] = unhookCmdline(unhook(once[hooked]))
			maps.DeleteFunc(once, func(name, _ string) bool { return strings.HasPrefix(name, Folder+"/") })
			if diff := cmp.Diff(before, once); diff != "" {
				t.Errorf("more than the hook has changed:\n%s", diff)
			}
		})
	}
}

func TestBootCommandIsInsertedFirst(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		text     string
		commands int // 0: one line cannot do it
	}{
		"empty":            {"", 1},
		"no last newline":  {"#cloud-config\nhostname: x", 1},
		"from Notepad":     {"\ufeff#cloud-config\r\nhostname: x\r\nbootcmd:\r\n- a\r\n", 2},
		"indented list":    {"#cloud-config\nbootcmd: # mine\n  # first\n    - [a, b]\n    - c\nhostname: x\n", 3},
		"ends in a text":   {"#cloud-config\n---\nfinal_message: |\n  bootcmd:\n  - no\n", 1},
		"key twice":        {"#cloud-config\nbootcmd:\n- a\n- b\nbootcmd:\n- c\n", 2},
		"list in one line": {"#cloud-config\nbootcmd: [a]\n", 0},
		"no list":          {"#cloud-config\nbootcmd:\n", 1},
		"all in one line":  {"#cloud-config\n{hostname: x}\n", 0},
		"document ended":   {"#cloud-config\nhostname: x\n...\n", 0},
		"all indented":     {"#cloud-config\n  hostname: x\n", 0},
		"an archive":       {"#cloud-config-archive\n- a\n", 0},
	} {
		text, ok, err := hookUserData(c.text)
		if err != nil || ok != (c.commands > 0) {
			t.Errorf("%s: ok = %v, error = %v, want ok = %t:\n%s", name, ok, err, c.commands > 0, text)
		}
		if !ok {
			continue
		}
		_, list, err := bootcmd(text)
		check(t, err)
		var first []string
		check(t, list.Content[0].Decode(&first))
		if !strings.HasPrefix(text, "#cloud-config") || list.Kind != yaml.SequenceNode || len(list.Content) != c.commands || !strings.HasSuffix(first[2], boardScript) {
			t.Errorf("%s: user-data:\n%s\nwant a cloud-config with %d commands, starting with the board's script", name, text, c.commands)
		}
	}
}

func TestRefusedCardIsUnchanged(t *testing.T) {
	t.Parallel()
	good := releasetest.Write(t, t.TempDir(), releasetest.Options{Arches: []string{"arm64"}})
	cut := releasetest.Write(t, t.TempDir(), releasetest.Options{Arches: []string{"arm64"}})
	check(t, os.Truncate(filepath.Join(cut.Dir, cut.Manifest.Tarballs["arm64"].File), 100))
	for want, c := range map[string]struct {
		base    string
		changes map[string]string
		set     *release.Set
	}{
		"not the boot partition":       {"debian", map[string]string{"cmdline.txt": absent}, good},
		"root partition":               {"debian", map[string]string{"etc": "", "usr": ""}, good},
		"unsupported operating system": {"trixie", map[string]string{"issue.txt": absent, "user-data": absent}, good},
		"Bullseye":                     {"bookworm", map[string]string{"initramfs8": absent, "config.txt": ""}, good},
		"is Debian 11":                 {"debian", map[string]string{"vmlinuz-6.1.0-13-arm64": absent, "vmlinuz-5.10.0-26-arm64": ""}, good},
		"invalid user-data":            {"trixie", map[string]string{"user-data": "#cloud-config\nusers:\n\t- name: anna\n"}, good},
		"save it as UTF-8":             {"trixie", map[string]string{"user-data": "\xff\xfe#\x00c\x00"}, good},
		"not a shell script":           {"bookworm", map[string]string{"firstrun.sh": "#!/usr/bin/python3\n"}, good},
		"has a systemd.run":            {"bookworm", map[string]string{"firstrun.sh": absent}, good},
		"has no root=":                 {"debian", map[string]string{"cmdline.txt": ""}, good},
		"--arch":                       {"debian", map[string]string{"vmlinuz-6.1.0-13-arm64": absent, "config.txt": ""}, good},
		"no tarball for armv7":         {"bookworm", map[string]string{"kernel.img": ""}, good},
		"truncated":                    {"trixie", nil, cut},
	} {
		dir := newCard(t, t.TempDir(), c.base, c.changes)
		before := contents(t, dir)
		found, err := Inspect(dir)
		if err == nil {
			_, err = found.Plan(c.set)
		}
		if !errors.Is(err, topology.ErrInvalid) || !strings.Contains(err.Error(), want) || !maps.Equal(before, contents(t, dir)) {
			t.Errorf("error = %v, want ErrInvalid with %q and an unchanged card", err, want)
		}
	}
}

func TestChooseArchesFallsBackToCompatibleTarball(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"armv7 armv6", "arm64 armv7 armv6", "armv7 armv6"}, {"armv7 armv6", "armv7", "armv7"}, {"armv7", "armv6", "armv6"}, {"armv6", "armv7", "armv6"}, {"arm64", "armv6", "arm64"},
	} {
		m := release.Manifest{Tarballs: map[string]release.Tarball{}}
		for arch := range strings.FieldsSeq(c[1]) {
			m.Tarballs[arch] = release.Tarball{File: arch}
		}
		if got := chooseArches(strings.Fields(c[0]), m); !slices.Equal(got, strings.Fields(c[2])) {
			t.Errorf("%s from %s: %v", c[0], c[1], got)
		}
	}
}

func TestInspectFindsCmdlineUnderOSPrefix(t *testing.T) {
	dir := newCard(t, t.TempDir(), "debian", map[string]string{cmdlineFile: absent, "config.txt": "os_prefix=current/\n"})
	check(t, os.Mkdir(filepath.Join(dir, "current"), 0o755))
	check(t, os.WriteFile(filepath.Join(dir, "current", cmdlineFile), []byte("root=LABEL=writable\n"), 0o644))
	c, err := Inspect(dir)
	check(t, err)
	if len(c.edits) != 1 || !strings.Contains(c.edits["current/cmdline.txt"], "systemd.run=") {
		t.Errorf("got %q", c.edits)
	}
}
