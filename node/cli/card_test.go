package cli

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/install/card"
	"piccolo.io/piccolo/node/host/release/releasetest"
)

// Invalid input leaves the card unchanged, and --token-file needs no master.
func TestCardNeedsClusterOrTokenFile(t *testing.T) {
	boot, dist, key := t.TempDir(), t.TempDir(), releasetest.NewKey(t)
	if err := os.CopyFS(boot, os.DirFS("../feature/install/card/testdata/trixie")); err != nil {
		t.Fatal(err)
	}
	releasetest.Write(t, dist, releasetest.Options{Key: key, Arches: []string{"arm64"}})
	token, _, err := auth.NewJoinToken(auth.JoinOptions{Fingerprint: strings.Repeat("a", 32), Now: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	env := Environment{
		Build:  Build{Keys: []string{key.Public}},
		Lookup: from(map[string]string{"PICCOLO_CONFIG": writeFile(t, ""), "PICCOLO_RUN_DIR": t.TempDir(), "HOME": t.TempDir()}),
	}
	run := func(args ...string) (int, string) {
		var out bytes.Buffer
		characters := strings.Split(token.Reveal()+"\r\n", "")
		in := strings.NewReader("\xff\xfe" + strings.Join(characters, "\x00") + "\x00") // UTF-16, as PowerShell writes
		return Run(t.Context(), append([]string{"piccolo"}, args...), Streams{In: in, Out: &out, Err: &out}, env), out.String()
	}
	prepare := func(more ...string) []string { return append([]string{"card", boot, "--release", dist}, more...) }
	for want, args := range map[string][]string{
		"BOOT is missing":          {"card"},
		"reinsert it":              {"card", filepath.Join(boot, "gone")},
		"is not a directory":       {"card", filepath.Join(boot, "cmdline.txt")},
		"not the boot partition":   {"card", dist},
		"no release":               {"card", boot, "--release", boot},
		"public key with --key":    prepare("--key", releasetest.NewKey(t).Public),
		"no tarball for armv6":     prepare("--arch", "armv6"),
		"invalid architecture":     prepare("--arch", "aarch64"),
		"flag --name":              prepare("--name", "my kitchen"),
		"invalid value":            prepare("--label", "room=$(reboot)"),
		"must be an IP address":    prepare("--master", "a\nname=b"),
		"--expected and --name":    prepare("--expected", "--name", "kitchen"),
		"join as subs":             prepare("--expected", "--role", "master"),
		"out of range":             prepare("--ttl", "999d"),
		"either --serial or --mac": {"node", "expect", "--name", "kitchen"},
		"invalid MAC address":      {"node", "expect", "--name", "kitchen", "--mac", "dc:a6"},
		"invalid serial number":    {"node", "expect", "--name", "kitchen", "--serial", "000"},
	} {
		if code, printed := run(args...); code != 2 || !strings.Contains(printed, want) {
			t.Errorf("%v: exit code %d, %s", args, code, printed)
		}
	}
	if code, printed := run(prepare()...); code != 5 {
		t.Errorf("without a cluster: exit code %d, %s", code, printed)
	}
	if _, err := os.Stat(filepath.Join(boot, card.Folder)); err == nil {
		t.Fatal("the card was written")
	}

	code, printed := run(prepare("--token-file", "-")...)
	written, _ := os.ReadFile(filepath.Join(boot, card.Folder, "token"))
	if code != 0 || !strings.Contains(printed, "Trixie") || strings.Contains(printed, token.Secret.Reveal()) || string(written) != token.Reveal()+"\n" {
		t.Errorf("exit code %d, %s", code, printed)
	}
}
