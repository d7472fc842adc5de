package release

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/unit"
)

// What install.sh puts on a machine, apart from the licences.
var installed = []string{
	"usr/local/bin/piccolo",
	"etc/systemd/system/piccolo.service",
	"etc/systemd/system/podman.service.d/10-piccolo.conf",
	"etc/NetworkManager/conf.d/90-piccolo.conf",
	"etc/piccolo/piccolo.yaml",
	"usr/local/share/bash-completion/completions/piccolo",
	"usr/local/share/zsh/site-functions/_piccolo",
	"usr/local/share/fish/vendor_completions.d/piccolo.fish",
	"usr/local/share/man/man1/piccolo.1",
	"usr/local/share/piccolo/LICENSE",
	"usr/local/share/piccolo/RELEASE",
	"usr/local/share/piccolo/docs/install.md",
	"usr/local/share/piccolo/install.sh",
	"usr/local/share/piccolo/piccolo.yaml",
	"usr/local/share/piccolo/licenses/modules.txt",
}

// tree makes what a tarball for arch holds, with a script for a program.
func tree(t *testing.T, arch string) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "piccolo-v1-linux-"+arch)
	script, err := os.ReadFile("install.sh")
	if err != nil {
		t.Fatal(err)
	}
	sums := ""
	for name, text := range map[string]string{
		"piccolo": "#!/bin/sh\necho piccolo v1\n", "install.sh": string(script), "RELEASE": "version=v1\narch=" + arch + "\n",
		"piccolo.service": "[Service]\n", "podman.service.conf": "[Service]\n", "networkmanager.conf": "[keyfile]\n",
		"piccolo.yaml": "# nothing\n", "LICENSE": "free\n", "docs/install.md": "# Installing\n", "man/piccolo.1": ".TH\n",
		"completions/piccolo.bash": "b\n", "completions/_piccolo": "z\n", "completions/piccolo.fish": "f\n", "licenses/modules.txt": "go\n",
	} {
		write(t, filepath.Join(dir, name), text, 0o644)
		sums += fmt.Sprintf("%x  %s\n", sha256.Sum256([]byte(text)), name)
	}
	write(t, filepath.Join(dir, "SHA256SUMS"), sums, 0o644)
	return dir
}

// pack makes the tarball and the SHA256SUMS beside it.
func pack(t *testing.T, dir string) string {
	t.Helper()
	tarball := dir + ".tar.gz"
	command{args: []string{"tar", "-czf", tarball, "-C", filepath.Dir(dir), filepath.Base(dir)}}.must(t)
	text, err := os.ReadFile(tarball)
	if err != nil {
		t.Fatal(err)
	}
	write(t, filepath.Join(filepath.Dir(dir), "SHA256SUMS"), fmt.Sprintf("%x  %s\n", sha256.Sum256(text), filepath.Base(tarball)), 0o644)
	return tarball
}

// onMachine is the environment of a machine whose `uname -m` says this.
func onMachine(t *testing.T, machine string) []string {
	t.Helper()
	dir := t.TempDir()
	write(t, filepath.Join(dir, "uname"), "#!/bin/sh\necho "+machine+"\n", 0o755)
	write(t, filepath.Join(dir, "sync"), "#!/bin/sh\n", 0o755) // it waits for whatever other tests write; replace_test.go has the real one
	return []string{"PATH=" + dir + ":" + os.Getenv("PATH")}
}

// files of a directory: path below it, mode and content.
func files(t *testing.T, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		text, err := os.ReadFile(path)
		rel, _ := filepath.Rel(dir, path)
		out[rel] = info.Mode().String() + " " + string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

func TestInstallerKeepsUserDataUntilPurge(t *testing.T) {
	amd64 := onMachine(t, "x86_64")
	dir, root := tree(t, "amd64"), t.TempDir()
	install := func(args ...string) string {
		t.Helper()
		return command{env: amd64, args: append([]string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}, args...)}.must(t)
	}
	expect(t, "install", install(), "installed piccolo v1 (amd64)")
	first := files(t, root)
	if len(first) != len(installed) {
		t.Errorf("%d files are installed, want %d: %v", len(first), len(installed), first)
	}
	for _, path := range installed {
		mode, _, ok := strings.Cut(first[path], " ")
		want := "-rw-r--r--"
		if path == "usr/local/bin/piccolo" {
			want = "-rwxr-xr-x"
		}
		if !ok || mode != want {
			t.Errorf("%s: mode %q, want %s", path, mode, want)
		}
	}

	expect(t, "install again", install(), "kept "+root+"/etc/piccolo/piccolo.yaml")
	if again := files(t, root); fmt.Sprint(again) != fmt.Sprint(first) {
		t.Errorf("a second install changed something: %v, before %v", again, first)
	}

	// What a person and the node wrote stays, until it is purged.
	write(t, filepath.Join(root, "etc/piccolo/piccolo.yaml"), "log_level: debug\n", 0o644)
	write(t, filepath.Join(root, "var/lib/piccolo/node.key"), "key\n", 0o600)
	write(t, filepath.Join(root, "etc/systemd/system/piccolo.service.d/machine.conf"), "[Service]\n", 0o644)
	install(pack(t, dir))
	said := install("--uninstall")
	expect(t, "uninstall", said, "kept the node's identity and data in "+root+"/var/lib/piccolo")
	expect(t, "uninstall", said, "kept "+root+"/etc/piccolo/piccolo.yaml")
	left := files(t, root)
	if len(left) != 3 || !strings.Contains(left["etc/piccolo/piccolo.yaml"], "debug") || left["var/lib/piccolo/node.key"] == "" || left["etc/systemd/system/piccolo.service.d/machine.conf"] == "" {
		t.Errorf("after the removal there are %v", left)
	}
	// Without its recovery key no backup of the cluster opens.
	write(t, filepath.Join(root, "var/lib/piccolo/recovery.key"), "secret\n", 0o600)
	expect(t, "purge", install("--uninstall", "--purge"), "kept the recovery key as "+root+"/root/piccolo-recovery-")
	if key, err := filepath.Glob(filepath.Join(root, "root/piccolo-recovery-*.key")); err != nil || len(key) != 1 {
		t.Errorf("recovery keys after the purge: %q, %v", key, err)
	} else if text, err := os.ReadFile(key[0]); err != nil || string(text) != "secret\n" {
		t.Errorf("the recovery key is %q, %v", text, err)
	} else if err := os.RemoveAll(filepath.Join(root, "root")); err != nil {
		t.Fatal(err)
	}
	install("--uninstall")
	if left := files(t, root); len(left) != 0 {
		t.Errorf("after the purge there are %v", left)
	}
	if _, err := os.Stat(filepath.Join(root, "var/lib/piccolo")); err == nil {
		t.Error("the data directory is there after the purge")
	}
}

// An upgrade waits for a clock that has reached the build; a first installation does not
// need one.
func TestUpgradeNeedsTheClock(t *testing.T) {
	dir, root := tree(t, "amd64"), t.TempDir()
	built := time.Now().Add(time.Hour)
	if err := os.Chtimes(filepath.Join(dir, "RELEASE"), built, built); err != nil {
		t.Fatal(err)
	}
	install := command{env: onMachine(t, "x86_64"), args: []string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root, pack(t, dir)}}
	install.must(t)
	program := write(t, filepath.Join(root, "usr/local/bin/piccolo"), "an older one", 0o755)
	r := install.run(t)
	expect(t, "upgrade", r.stderr, "is earlier than this release's build time")
	if text, err := os.ReadFile(program); r.code != 1 || err != nil || string(text) != "an older one" {
		t.Errorf("exit code %d, program %q, %v", r.code, text, err)
	}
}

// The service starts the program that was installed, also where the node was made with one
// at another path; the rest of what systemd knows of this machine stays.
func TestInstallIsWhatTheServiceStarts(t *testing.T) {
	dir, root := tree(t, "amd64"), t.TempDir()
	options := unit.Options{Program: "/root/my piccolo/piccolo", DataDir: "/srv/p1"}
	dropIn := write(t, filepath.Join(root, "etc/systemd/system/piccolo.service.d/machine.conf"), options.DropIn(), 0o644)
	install := command{env: onMachine(t, "x86_64"), args: []string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}}
	expect(t, "install", install.must(t), `instead of "/root/my piccolo/piccolo"`)
	options.Program = unit.DefaultProgram
	for range 2 {
		if text, err := os.ReadFile(dropIn); err != nil || string(text) != options.DropIn() {
			t.Errorf("%v: the drop-in is %q, want %q", err, text, options.DropIn())
		}
		if said := install.must(t); strings.Contains(said, "instead of") {
			t.Errorf("a second install says %s", said)
		}
	}
}

// An unedited configuration is removed too.
func TestUninstallRemovesTemplate(t *testing.T) {
	dir, root := tree(t, "amd64"), t.TempDir()
	for _, args := range [][]string{{}, {"--uninstall"}} {
		command{env: onMachine(t, "x86_64"), args: append([]string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}, args...)}.must(t)
	}
	if left := files(t, root); len(left) != 0 {
		t.Errorf("after the removal there are %v", left)
	}
}

func TestInstallAcceptsOnlyCompatibleArchitecture(t *testing.T) {
	for _, test := range []struct {
		machine, loader, arch string
		refusal               string
	}{
		{machine: "x86_64", arch: "amd64"},
		{machine: "aarch64", arch: "arm64"},
		{machine: "aarch64", loader: "ld-linux-aarch64.so.1", arch: "arm64"},
		{machine: "aarch64", loader: "ld-linux-armhf.so.3", arch: "armv7"},
		{machine: "aarch64", loader: "ld-linux-armhf.so.3", arch: "armv6"},
		{machine: "armv7l", arch: "armv7"},
		{machine: "armv8l", arch: "armv7"},
		{machine: "armv7l", arch: "armv6"},
		{machine: "armv6l", arch: "armv6"},
		{machine: "armv6l", arch: "armv7", refusal: "this is the armv7 tarball, but armv6l needs the armv6 one"},
		{machine: "aarch64", loader: "ld-linux-armhf.so.3", arch: "arm64", refusal: "needs the armv7 one"},
		{machine: "aarch64", arch: "armv7", refusal: "needs the arm64 one"},
		{machine: "x86_64", arch: "arm64", refusal: "needs the amd64 one"},
		{machine: "x86_64", loader: "ld-linux-aarch64.so.1", arch: "arm64"},
		{machine: "x86_64", loader: "ld-linux-armhf.so.3", arch: "armv6"},
		{machine: "x86_64", loader: "ld-linux-aarch64.so.1", arch: "amd64", refusal: "aarch64 needs the arm64 one"},
		{machine: "mips", arch: "arm64", refusal: "unsupported architecture mips"},
	} {
		t.Run(test.arch+" on "+test.machine+" "+test.loader, func(t *testing.T) {
			dir, root := tree(t, test.arch), t.TempDir()
			if test.loader != "" {
				write(t, filepath.Join(root, "lib", test.loader), "", 0o755)
			}
			r := command{env: onMachine(t, test.machine), args: []string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}}.run(t)
			_, err := os.Stat(filepath.Join(root, "usr/local/bin/piccolo"))
			if test.refusal == "" {
				if r.code != 0 || err != nil {
					t.Errorf("exit code %d, program %v: %s", r.code, err, r.stderr)
				}
				return
			}
			expect(t, "refusal", r.stderr, test.refusal)
			if r.code != 1 || err == nil {
				t.Errorf("exit code %d, want 1; program: %v", r.code, err)
			}
		})
	}
}

func TestRefusedInstallWritesNothing(t *testing.T) {
	damage := func(t *testing.T, path string) {
		write(t, path, "damaged\n", 0o644)
	}
	for name, test := range map[string]struct {
		prepare func(t *testing.T, dir, tarball string)
		args    func(dir, tarball string) []string
		code    int
		says    string
	}{
		"damaged tarball": {
			prepare: func(t *testing.T, _, tarball string) { damage(t, tarball) },
			code:    1, says: "checksum mismatch, download the release again: piccolo-v1-linux-amd64.tar.gz: FAILED",
		},
		"damaged tarball without checksums": {
			prepare: func(t *testing.T, dir, tarball string) {
				damage(t, tarball)
				if err := os.Remove(filepath.Join(filepath.Dir(dir), "SHA256SUMS")); err != nil {
					t.Fatal(err)
				}
			},
			code: 1, says: "is not a tarball",
		},
		"tarball without a checksum": {
			prepare: func(t *testing.T, dir, _ string) {
				write(t, filepath.Join(filepath.Dir(dir), "SHA256SUMS"), "00  other\n", 0o644)
			},
			code: 1, says: "does not list piccolo-v1-linux-amd64.tar.gz",
		},
		"damaged program": {
			prepare: func(t *testing.T, dir, _ string) { damage(t, filepath.Join(dir, "piccolo")) },
			args:    func(string, string) []string { return nil },
			code:    1, says: "piccolo: FAILED",
		},
		"not unpacked": {
			prepare: func(t *testing.T, dir, _ string) {
				if err := os.Remove(filepath.Join(dir, "RELEASE")); err != nil {
					t.Fatal(err)
				}
			},
			args: func(string, string) []string { return nil },
			code: 2, says: "pass the tarball as an argument",
		},
		"no such tarball":        {args: func(dir, _ string) []string { return []string{dir + "/none"} }, code: 2, says: "no such file"},
		"unknown option":         {args: func(string, string) []string { return []string{"--fast"} }, code: 2, says: `unknown option "--fast"`},
		"purge alone":            {args: func(string, string) []string { return []string{"--purge"} }, code: 2, says: "--purge requires --uninstall"},
		"two tarballs":           {args: func(_, tarball string) []string { return []string{tarball, tarball} }, code: 2, says: "only one tarball can be given"},
		"uninstall of a tarball": {args: func(_, tarball string) []string { return []string{"--uninstall", tarball} }, code: 2, says: "takes no tarball"},
	} {
		t.Run(name, func(t *testing.T) {
			dir, root := tree(t, "amd64"), t.TempDir()
			tarball := pack(t, dir)
			if test.prepare != nil {
				test.prepare(t, dir, tarball)
			}
			args := []string{tarball}
			if test.args != nil {
				args = test.args(dir, tarball)
			}
			r := command{env: onMachine(t, "x86_64"), args: append([]string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}, args...)}.run(t)
			if r.code != test.code {
				t.Errorf("exit code %d, want %d", r.code, test.code)
			}
			expect(t, "message", r.stderr, test.says)
			if found := files(t, root); len(found) != 0 {
				t.Errorf("something was installed: %v", found)
			}
		})
	}
}

// Every page to which the program or its service refers is installed at the stated path.
func TestNamedPagesAreInstalled(t *testing.T) {
	named := 0
	page := regexp.MustCompile(`/usr/local/share/piccolo/([a-z/-]+\.md)`)
	err := filepath.WalkDir("../../node", func(path string, d fs.DirEntry, err error) error {
		if err != nil || filepath.Ext(path) != ".go" && filepath.Ext(path) != ".service" {
			return err
		}
		text, err := os.ReadFile(path)
		for _, m := range page.FindAllStringSubmatch(string(text), -1) {
			named++
			if _, err := os.Stat(filepath.Join("../..", m[1])); err != nil {
				t.Errorf("%s names a page that the tarball lacks: %v", path, err)
			}
		}
		return err
	})
	if err != nil || named == 0 {
		t.Errorf("%d pages are named, %v", named, err)
	}
}

func TestInstallOpensOlderNetworks(t *testing.T) {
	dir, root := tree(t, "amd64"), t.TempDir()
	type values = map[string]string
	own := values{"io.piccolo.cluster": "c"}
	networks := map[string]struct {
		Driver  string `json:"driver"`
		Labels  values `json:"labels,omitempty"`
		Options values `json:"options,omitempty"`
		IPAM    values `json:"ipam_options,omitempty"`
		want    string
	}{
		"cluster": {"bridge", own, values{"mtu": "1420"}, nil, "map[isolate:false mtu:1420]"},
		"local":   {"bridge", own, nil, values{"driver": "host-local"}, "map[isolate:false]"},
		"chosen":  {"bridge", own, values{"isolate": "true"}, nil, "map[isolate:true]"},
		"macvlan": {"macvlan", own, nil, nil, "map[]"},
		"foreign": {"bridge", nil, nil, nil, "map[]"},
	}
	path := func(name string) string { return filepath.Join(root, "etc/containers/networks", name+".json") }
	for name, n := range networks {
		text, _ := json.MarshalIndent(n, "", "     ") // as Podman does
		write(t, path(name), string(text), 0o644)
	}
	command{env: onMachine(t, "x86_64"), args: []string{"sh", filepath.Join(dir, "install.sh"), "--destdir", root}}.must(t)
	for name, n := range networks {
		var got struct{ Options values }
		text, _ := os.ReadFile(path(name))
		if err := json.Unmarshal(text, &got); err != nil || fmt.Sprint(got.Options) != n.want {
			t.Errorf("network %s = %s (%v), want the options %s", name, text, err, n.want)
		}
	}
}
