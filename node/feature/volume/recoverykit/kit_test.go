package recoverykit_test

import (
	"crypto/ed25519"
	"encoding/pem"
	"errors"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"golang.org/x/crypto/ssh"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
	"piccolo.io/piccolo/node/feature/volume/target"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newKey(t *testing.T) clusterbackup.Key {
	key, err := clusterbackup.NewKey("farm", "0123456789abcdef0123456789abcdef", time.Unix(1e9, 0))
	must(t, err)
	return key
}

func nasKit(key clusterbackup.Key, password string) recoverykit.Kit {
	config := target.Config{URL: "sftp://anna@nas/srv/backups", Password: password}
	return recoverykit.Kit{Key: key, Target: "nas", Config: config, HostKey: "SHA256:abc"}
}

func inUTF16(text string) string {
	encoded := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		encoded = append(encoded, byte(unit), byte(unit>>8))
	}
	return string(encoded)
}

func TestKitSurvivesEditors(t *testing.T) {
	key := newKey(t)
	_, private, err := ed25519.GenerateKey(nil)
	must(t, err)
	block, err := ssh.MarshalPrivateKey(private, "")
	must(t, err)
	withKey := nasKit(key, "")
	withKey.Config.PrivateKey = string(pem.EncodeToMemory(block))
	kits := map[string]recoverykit.Kit{
		"private key":   withKey,
		"password":      nasKit(key, "two words: #1"),
		"odd password":  nasKit(key, `"Käse\ `),
		"long password": nasKit(key, strings.Repeat("x", 15<<10)),
		"bucket": {Key: key, Target: "cloud", Config: target.Config{
			URL: "s3://backups/farm", Endpoint: "https://s3.example.com", Region: "eu", AccessKey: "A", SecretKey: "s/+",
		}},
		"directory": {Key: key, Target: "usb", Node: "pi2", Config: target.Config{URL: "/mnt/my disk"}},
	}
	windows := strings.NewReplacer("\n", "\r\n").Replace
	editors := map[string]func(string) string{
		"none":              func(text string) string { return text },
		"Notepad, UTF-8":    func(text string) string { return "\ufeff" + windows(text) },
		"Notepad, UTF-16":   func(text string) string { return inUTF16(windows(text)) },
		"trailing spaces":   strings.NewReplacer("\n", " \n").Replace,
		"no last line feed": strings.TrimSpace,
	}
	for name, want := range kits {
		text := string(want.Encode())
		if strings.ContainsFunc(text, func(r rune) bool { return r > '~' }) {
			t.Errorf("%s: the kit is not ASCII", name)
		}
		for editor, save := range editors {
			got, err := recoverykit.Parse([]byte(save(text)))
			if err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("%s, saved by %s: got %.300v, %v, want %.300v", name, editor, got, err, want)
			}
		}
	}
}

func TestDamagedKitIsRefusedWithoutItsSecrets(t *testing.T) {
	key := newKey(t)
	text := string(nasKit(key, "hunter2 ").Encode())
	edit := func(old, replacement string) string { return strings.Replace(text, old, replacement, 1) }
	for want, damaged := range map[string]string{
		"mistyped or incomplete":            text[:len(text)-5],
		"no key found":                      text[:len(text)/2],
		"lost its line breaks":              strings.ReplaceAll(text, "\n", " "),
		"only a recovery key":               string(key.Encode()),
		`"# target name:" is missing`:       edit("# target name", "#"),
		`"# target host key:" is missing`:   edit("# target host key", "#"),
		"needs a private key or a password": edit("# target password", "#"),
		"quotes of the target password":     edit(`2 "`, "2"),
		"target password appears twice":     text + "# target password: hunter2\n",
	} {
		_, err := recoverykit.Parse([]byte(damaged))
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %v, want %q and no password", err, want)
		}
	}
}

func TestKeyringReplacesOnlyOutdatedCredentials(t *testing.T) {
	ring := recoverykit.Keyring(filepath.Join(t.TempDir(), "new"))
	first, second := newKey(t), newKey(t)
	moved := nasKit(first, "a")
	moved.Config.URL += "/moved"
	for _, step := range []struct {
		kit  recoverykit.Kit
		file string
	}{
		{nasKit(first, "a"), "recovery-kit-farm-nas.txt"},
		{nasKit(second, "a"), "recovery-kit-farm-nas-2.txt"},
		{nasKit(first, "b"), "recovery-kit-farm-nas.txt"},
		{moved, "recovery-kit-farm-nas-3.txt"},
	} {
		file, err := ring.SaveKit(step.kit)
		must(t, err)
		got, err := recoverykit.Read(file)
		if err != nil || filepath.Base(file) != step.file || !reflect.DeepEqual(got, step.kit) {
			t.Errorf("got %v in %s (%v), want %v in %s", got, file, err, step.kit, step.file)
		}
		wantPrivate(t, file)
		must(t, os.Chmod(file, 0o644)) // a replacement must not keep this
	}
	if got, found := ring.Find(second.Recipient()); !found || got.Recipient() != second.Recipient() {
		t.Errorf("got %v, want the key of the second kit", got)
	}
	if got, found := ring.Find(newKey(t).Recipient()); found {
		t.Errorf("got %v for an unknown key, want none", got)
	}
}

func TestSaveKeyReplacesNothing(t *testing.T) {
	ring := recoverykit.Keyring(filepath.Join(t.TempDir(), "new"))
	keys := []clusterbackup.Key{newKey(t), newKey(t), newKey(t)}
	names := []string{"recovery-farm.key", "recovery-farm-2.key", "recovery-farm-3.key"}
	for _, i := range []int{0, 1, 0, 2, 1} {
		file, err := ring.SaveKey(keys[i])
		must(t, err)
		got, err := recoverykit.ReadKey(file)
		if err != nil || filepath.Base(file) != names[i] || got.Recipient() != keys[i].Recipient() {
			t.Errorf("got %v in %s (%v), want %v in %s", got, file, err, keys[i], names[i])
		}
		wantPrivate(t, file)
	}
}

func wantPrivate(t *testing.T, file string) {
	t.Helper()
	info, err := os.Stat(file)
	must(t, err)
	if info.Mode().Perm() != 0o600 {
		t.Errorf("mode of %s = %v, want 0600", file, info.Mode())
	}
}

func TestWriteKeepsOtherFiles(t *testing.T) {
	key := newKey(t)
	file := filepath.Join(t.TempDir(), "kit.txt")
	for _, content := range []string{"notes", string(key.Encode()), string(nasKit(newKey(t), "a").Encode())} {
		must(t, os.WriteFile(file, []byte(content), 0o600))
		refusal := nasKit(key, "a").Write(file)
		if got, err := os.ReadFile(file); refusal == nil || string(got) != content {
			t.Errorf("got %v and the content %.40q, want a refusal and %.40q", errors.Join(refusal, err), got, content)
		}
	}
	if err := clusterbackup.CheckOverwrite(file); err == nil {
		t.Error("a backup or an export may overwrite a kit")
	}
}
