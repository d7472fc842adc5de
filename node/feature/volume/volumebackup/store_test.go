package volumebackup

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/elliptic"
	"crypto/rsa"
	"encoding/pem"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/crypto/ssh"

	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/pki"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCA(t *testing.T) *pki.CA {
	clock, err := pki.NewClock(pki.ClockOptions{})
	must(t, err)
	ca, err := pki.NewCA("home", clock)
	must(t, err)
	return ca
}

func newIdentity(t *testing.T, ca *pki.CA, role topology.Role) *pki.Identity {
	id, err := pki.CreateKey(t.TempDir())
	must(t, err)
	csr, err := id.CSR()
	must(t, err)
	chain, err := ca.SignNode(csr, pki.NodeProfile{ID: id.ID(), Role: role})
	must(t, err)
	must(t, id.SaveCertificate(chain, ca.PEM()))
	return id
}

func newKey(t *testing.T, ca *pki.CA) clusterbackup.Key {
	key, err := clusterbackup.NewKey("home", ca.Fingerprint(), time.Now())
	must(t, err)
	return key
}

func put(t *testing.T, st *Store, name string, data []byte) {
	_, err := st.Put(t.Context(), name, nil, func(w io.Writer) error { _, err := w.Write(data); return err })
	must(t, err)
}

// TestStoreDetectsChanges checks that a reader never gets io.EOF from an object that the cluster's masters did not store.
func TestStoreDetectsChanges(t *testing.T) {
	dir, ca, ctx := t.TempDir(), newCA(t), t.Context()
	key := newKey(t, ca)
	directory, err := target.Open(ctx, target.Config{URL: dir})
	must(t, err)
	signedBy := func(ca *pki.CA, role topology.Role) *Store {
		return NewStore(directory, "c-1", key.Recipient(), newIdentity(t, ca, role))
	}
	st, file := signedBy(ca, topology.RoleMaster), filepath.Join(dir, "c-1/a/x")
	defer st.Close()
	data := make([]byte, 128<<10) // ends exactly with a chunk of age
	rand.NewChaCha8([32]byte{}).Read(data)
	edit := func(file string, change func([]byte) []byte) func() {
		return func() {
			b, err := os.ReadFile(file)
			must(t, errors.Join(err, os.WriteFile(file, change(b), 0o600)))
		}
	}
	for name, damage := range map[string]func(){
		"intact":    nil,
		"empty":     edit(file, func([]byte) []byte { return nil }),
		"truncated": edit(file, func(b []byte) []byte { return b[:len(b)-1] }),
		"extended":  edit(file, func(b []byte) []byte { return append(b, 0) }),
		"flipped":   edit(file, func(b []byte) []byte { b[1000] ^= 1; return b }),
		"manifest":  edit(file+".json", func(b []byte) []byte { return bytes.Replace(b, []byte(`"bytes":`), []byte(`"bytes":1`), 1) }),
		"encrypted by someone else": func() {
			put(t, st, "a/y", make([]byte, len(data)))
			must(t, os.Rename(filepath.Join(dir, "c-1/a/y"), file))
		},
		"renamed": func() {
			put(t, st, "a/y", data)
			must(t, errors.Join(os.Rename(filepath.Join(dir, "c-1/a/y"), file), os.Rename(filepath.Join(dir, "c-1/a/y.json"), file+".json")))
		},
		"signed by a sub":           func() { put(t, signedBy(ca, topology.RoleSub), "a/x", data) },
		"signed by another cluster": func() { put(t, signedBy(newCA(t), topology.RoleMaster), "a/x", data) },
	} {
		var want error
		if put(t, st, "a/x", data); damage != nil {
			damage()
			want = ErrDamaged
		}
		whole := false
		err := st.Get(ctx, "a/x", key, func(r io.Reader) error {
			got, err := io.ReadAll(r)
			if whole = err == nil; whole && !bytes.Equal(got, data) {
				t.Errorf("%s: read other data without an error", name)
			}
			return err
		})
		if verified := st.Verify(ctx, "a/x"); !errors.Is(err, want) || !errors.Is(verified, want) || whole != (want == nil) {
			t.Errorf("%s: Get: %v, Verify: %v, read to the end: %v", name, err, verified, whole)
		}
	}
	put(t, st, "a/x", data)
	if err := st.Get(ctx, "a/x", newKey(t, ca), nil); err == nil || !strings.Contains(err.Error(), "cannot decrypt") {
		t.Errorf("with another key: got %v, want ErrWrongKey", err)
	}
	_, err = st.Put(ctx, "b/x", nil, func(w io.Writer) error { w.Write(data); return context.DeadlineExceeded })
	if left, _ := directory.List(ctx, "c-1/b"); !errors.Is(err, context.DeadlineExceeded) || len(left) > 0 {
		t.Errorf("after a failed source: error %v, objects %v; want an error and nothing stored", err, left)
	}
}

func TestArchivesExpireByAgeAndCount(t *testing.T) {
	today := time.Date(2026, 6, 1, 0, 0, 0, 0, time.UTC)
	for name, c := range map[string]struct {
		daysAgo []int // of the archives a, b, c and so on
		now     time.Time
		every   time.Duration
		want    string
	}{
		"daily":               {[]int{5, 4, 3, 2, 1, 0}, today, day, "ab"},
		"several in a day":    {[]int{0, 0, 0, 0, 0}, today, day, ""},
		"only the newest":     {[]int{90, 80}, today, 7 * day, "a"},
		"clock in 1970":       {[]int{3, 2, 1, 0}, time.Unix(0, 0), day, "a"},
		"clock a decade on":   {[]int{3, 2, 1, 0}, today.AddDate(10, 0, 0), day, "a"},
		"dated in the future": {[]int{-3650, 2, 1, 0}, today, day, "a"},
	} {
		var list []Archive
		for i, n := range c.daysAgo {
			list = append(list, Archive{Name: string(rune('a' + i)), Number: i + 1, Time: today.Add(-time.Duration(n) * day)})
		}
		if got := strings.Join((&Series{Keep: 3 * day}).expired(list, c.now, c.every), ""); got != c.want {
			t.Errorf("%s: expired %q, want %q", name, got, c.want)
		}
	}
}

func TestScheduleFollowsDataAndDeploys(t *testing.T) {
	db := taskOf(workload.Data{App: "shop", Name: "db"})
	now := time.Now()
	st := &state{listed: true, current: now.Add(-db.every())}
	check := func(when string, after time.Duration, outline string, wait time.Duration, late bool) {
		t.Helper()
		now = now.Add(after)
		if st.observe(db, outline, now); st.untilDue(db, now) != wait || st.late(db, now) != late {
			t.Errorf("%s: wait %s, late %v; want %s, %v", when, st.untilDue(db, now), st.late(db, now), wait, late)
		}
	}
	check("no data yet", 100*time.Hour, "", settle, false)
	check("the data appears", time.Minute, "n-1", settle, false)
	check("it has settled", settle, "n-1", 0, false)
	st.current, st.Archive.Name = now, "first"
	check("after a backup", time.Hour, "n-1", 23*time.Hour, false)
	check("its node is lost", 23*time.Hour, "", 0, false)
	st.failures, st.failed = 20, now.Add(maxGrace)
	check("it keeps failing", maxGrace+time.Minute, "", 63*time.Minute, true)
	check("its node returns", time.Minute, "n-1", settle, true)

	db = task{name: clusterName, BackupPolicy: workload.BackupPolicy{Every: topology.Duration(clusterEvery)}}
	st = &state{listed: true, current: now}
	check("after a backup of the cluster", 0, "shop@1", clusterEvery, false)
	check("a deploy", time.Minute, "shop@2", settle, false)
	check("another deploy", time.Minute, "shop@3", settle-time.Minute, false)
}

func TestVolumesOfAServiceAreGrouped(t *testing.T) {
	volume := func(name string, policy workload.BackupPolicy, services ...string) task {
		return taskOf(workload.Data{Key: name, App: "shop", Name: name, Services: services, Protection: workload.Protection{Backup: policy}})
	}
	daily := workload.BackupPolicy{To: "nas"}
	all := []task{
		volume("data", daily, "db"), volume("dumps", daily, "cron"), volume("mail", daily, "smtp"),
		volume("hourly", workload.BackupPolicy{To: "nas", Every: topology.Duration(time.Hour)}, "db"),
		volume("usb", workload.BackupPolicy{To: "usb"}, "db"), volume("missing", daily, "db"),
		volume("wal", workload.BackupPolicy{To: "nas", Stop: true}, "cron", "db"),
	}
	nodeOf := func(t task) string { return map[bool]string{false: "n-1"}[t.data.Name == "missing"] }
	for i, want := range [][]string{{"data", "wal", "dumps"}, {"dumps", "wal", "data"}, {"mail"}, {"hourly"}, {"usb"}, {"missing"}} {
		if got := all[i].group(all, nodeOf); !slices.EqualFunc(got, want, func(t task, name string) bool { return t.data.Name == name }) {
			t.Errorf("group of %s: got %v, want %v", all[i].name, got, want)
		}
	}
}

func TestParseTimeAcceptsLocalDatesAndTimes(t *testing.T) {
	now := time.Date(2026, 5, 17, 20, 0, 0, 0, time.FixedZone("", 7200))
	for text, want := range map[string]string{
		"14:03:20": "2026-05-17T12:03:20Z", "14:03": "2026-05-17T12:03:00Z", "2026-05-01": "2026-05-01T21:59:59Z",
		"2026-05-01 03:00": "2026-05-01T01:00:00Z", "2026-05-01T03:00:01": "2026-05-01T01:00:01Z", "2026-05-01T03:00:00Z": "2026-05-01T03:00:00Z",
		"yesterday": "2026-05-16T21:59:59Z", "Yesterday 14:03": "2026-05-16T12:03:00Z",
		"2h ago": "2026-05-17T16:00:00Z", "1h30m ago": "2026-05-17T16:30:00Z", "10 minutes ago": "2026-05-17T17:50:00Z",
		"3d ago": "2026-05-14T18:00:00Z", "1 week ago": "2026-05-10T18:00:00Z",
		"25:00": "", "2h": "", "-2h ago": "", "2 months ago": "", "ago": "", "tomorrow": "", " ": "",
	} {
		if got, err := ParseTime(text, now); (err != nil) != (want == "") || err == nil && formatTime(got) != want {
			t.Errorf("%s: got %s, %v, want %s", text, formatTime(got), err, want)
		}
	}
}

func TestCredentialsAreParsedAndNeverShownInErrors(t *testing.T) {
	read := func(url, text string) (target.Config, error) {
		return Access{Credentials: "-"}.Config(url, strings.NewReader(text))
	}
	if c, err := read("s3://b", "[default]\nAWS_ACCESS_KEY_ID=a\r\naws_secret_access_key = \"s/=\"\n"); c.AccessKey != "a" || c.SecretKey != "s/=" || err != nil {
		t.Errorf("credentials = %v, %v, want those in the file", c, err)
	}
	if c, err := read("sftp://me@nas/x", " hunter2\n"); c.Password != " hunter2" || err != nil {
		t.Errorf("credentials = %v, %v, want those in the file", c, err)
	}
	_, twoProfiles := read("s3://b", strings.Repeat("aws_access_key_id=a\naws_secret_access_key=hunter2\n", 2))
	_, notAFile := Access{Credentials: "hunter2"}.Config("sftp://me@nas/x", nil)
	for _, err := range []error{twoProfiles, notAFile} {
		if err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %v, want an error without the secret", err)
		}
	}
}

// sshKey returns a new key and the content of its file.
func sshKey(t *testing.T) (ssh.Signer, string) {
	_, private, _ := ed25519.GenerateKey(nil)
	signer, err := ssh.NewSignerFromKey(private)
	must(t, err)
	block, err := ssh.MarshalPrivateKey(private, "")
	must(t, err)
	return signer, string(pem.EncodeToMemory(block))
}

func TestCredentialsInAnyEncoding(t *testing.T) {
	_, private := sshKey(t)
	for name, encode := range map[string]func(string) string{
		"CRLF":     func(s string) string { return s },
		"BOM":      func(s string) string { return "\ufeff" + s },
		"UTF-16LE": func(s string) string { return "\xff\xfe" + strings.Join(strings.Split(s, ""), "\x00") + "\x00" },
		"UTF-16BE": func(s string) string { return "\xfe\xff\x00" + strings.Join(strings.Split(s, ""), "\x00") },
	} {
		read := func(url, text string) target.Config {
			c, err := Access{Credentials: "-"}.Config(url, strings.NewReader(encode(strings.ReplaceAll(text, "\n", "\r\n"))))
			if err != nil {
				t.Errorf("credentials encoded as %s: got %v, want no error", name, err)
			}
			return c
		}
		if read("sftp://me@nas/x", "hunter2\n").Password != "hunter2" || read("sftp://me@nas/x", private).PrivateKey == "" ||
			read("s3://b", "aws_access_key_id=a\naws_secret_access_key=s\n").AccessKey != "a" {
			t.Errorf("%s: wrong credentials", name)
		}
	}
}

func TestPinAnyHostKey(t *testing.T) {
	curve, _ := ecdsa.GenerateKey(elliptic.P256(), nil)
	primes, _ := rsa.GenerateKey(nil, 2048)
	first, _ := sshKey(t)
	second, _ := ssh.NewSignerFromKey(curve)
	third, _ := ssh.NewSignerFromKey(primes)
	keys, server := []ssh.Signer{first, second, third}, &ssh.ServerConfig{NoClientAuth: true}
	for _, key := range keys {
		server.AddHostKey(key)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			if _, _, _, err := ssh.NewServerConn(conn, server); err == nil {
				t.Error("the client logged in")
			}
		}
	}()
	pin := func(want, line string) (string, error) {
		c := target.Config{URL: "sftp://me@" + l.Addr().String() + "/x", Password: "x", HostKey: line}
		_, err := PinHostKey(t.Context(), &c, want)
		return c.HostKey + "\n", err
	}
	other, _ := sshKey(t)
	_, refused := pin(ssh.FingerprintSHA256(other.PublicKey()), "")
	for _, key := range keys {
		fingerprint, line := ssh.FingerprintSHA256(key.PublicKey()), string(ssh.MarshalAuthorizedKey(key.PublicKey()))
		for _, given := range [][2]string{{fingerprint, ""}, {"", line}} {
			if got, err := pin(given[0], given[1]); got != line || err != nil {
				t.Errorf("%s: pinned %q, %v", key.PublicKey().Type(), got, err)
			}
		}
		if refused == nil || !strings.Contains(refused.Error(), fingerprint) {
			t.Errorf("with another fingerprint: %v", refused)
		}
	}
}

func TestWrongCredentialsFileIsExplained(t *testing.T) {
	key, private := sshKey(t)
	for text, want := range map[string]string{
		string(ssh.MarshalAuthorizedKey(key.PublicKey())): "is a public key",
		private[:200]: "copy the whole file",
		private[100:]: "neither a private key",
		"PuTTY-User-Key-File-3: ssh-ed25519\nEncryption: none\n": "neither a private key",
	} {
		if _, err := (Access{Credentials: "-"}).Config("sftp://me@nas/x", strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
