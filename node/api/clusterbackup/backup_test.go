package clusterbackup_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/api/clusterbackup"
)

const fingerprint = "0123456789abcdef0123456789abcdef"

var at = time.Date(2026, 7, 1, 12, 0, 0, 123456789, time.UTC)

func newKey(t testing.TB) clusterbackup.Key {
	t.Helper()
	k, err := clusterbackup.NewKey("home", fingerprint, at)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

func manifest(k clusterbackup.Key, bytes int) clusterbackup.Manifest {
	return clusterbackup.Manifest{
		ClusterID: k.ClusterID, Cluster: k.Cluster, Fingerprint: k.Fingerprint, Epoch: 3, Revision: 42, Time: at,
		Node: "board-1", Version: "v1", Recipient: k.Recipient(), SnapshotBytes: int64(bytes),
	}
}

func bundle(t testing.TB, k clusterbackup.Key, snapshot []byte) []byte {
	t.Helper()
	var out bytes.Buffer
	info, err := clusterbackup.Write(&out, manifest(k, len(snapshot)), clusterbackup.Parts{
		CACert: []byte("cert"), CAKey: []byte("key of the CA"), StoreKey: []byte("key of the store"), GossipKeys: []byte("keys"), Snapshot: bytes.NewReader(snapshot),
	})
	if err != nil {
		t.Fatal(err)
	}
	if info.Bytes != int64(out.Len()) {
		t.Fatalf("Write reports %d bytes, but wrote %d", info.Bytes, out.Len())
	}
	return out.Bytes()
}

// parts opens a bundle.
func parts(r io.Reader, k clusterbackup.Key) (map[string]string, clusterbackup.Info, error) {
	got := map[string]string{}
	info, err := clusterbackup.Open(r, k, func(_ clusterbackup.Manifest, name string, part io.Reader) error {
		b, err := io.ReadAll(part)
		got[name] = string(b)
		return err
	})
	return got, info, err
}

// The result does not depend on the bundle's size, or on the size of each read.
func TestOpenReturnsWhatWasWritten(t *testing.T) {
	k := newKey(t)
	rapid.Check(t, func(rt *rapid.T) {
		size := rapid.OneOf(rapid.IntRange(1, 2000), rapid.SampledFrom([]int{64 << 10, 64<<10 - 1, 64<<10 + 1, 300_000})).Draw(rt, "size")
		snapshot := make([]byte, size)
		r := rand.New(rand.NewPCG(1, uint64(size)))
		for i := range snapshot {
			snapshot[i] = byte(r.Uint32())
		}
		b := bundle(t, k, snapshot)
		var in io.Reader = bytes.NewReader(b)
		switch rapid.IntRange(0, 3).Draw(rt, "reader") {
		case 1:
			in = iotest.HalfReader(in)
		case 2:
			in = iotest.DataErrReader(in)
		case 3:
			if size < 2000 {
				in = iotest.OneByteReader(in)
			}
		}
		got, info, err := parts(in, k)
		if err != nil {
			rt.Fatal(err)
		}
		want := map[string]string{"ca.crt": "cert", "ca.key": "key of the CA", "store.key": "key of the store", "gossip.keys": "keys", "store.db": string(snapshot)}
		if !maps.Equal(got, want) {
			rt.Fatalf("parts differ")
		}
		if want := manifest(k, size); info.Manifest != want || info.Bytes != int64(len(b)) {
			rt.Fatalf("info = %+v, want %+v", info, want)
		}
		outer, err := clusterbackup.Check(bytes.NewReader(b))
		if err != nil || outer != info {
			rt.Fatalf("Check = %+v, %v, want the same info as with the key", outer, err)
		}
		head, err := clusterbackup.ReadManifest(bytes.NewReader(b))
		if err != nil || head != info.Manifest {
			rt.Fatalf("ReadManifest = %+v, %v, want the written manifest", head, err)
		}
	})
}

// The secrets must not appear in the file.
func TestBundleHasNoPlaintextSecrets(t *testing.T) {
	k := newKey(t)
	b := bundle(t, k, bytes.Repeat([]byte("a record of the store "), 100))
	for _, secret := range []string{"a record of the store", "key of the CA", "key of the store", "AGE-SECRET"} {
		if bytes.Contains(b, []byte(secret)) {
			t.Errorf("the bundle contains %q in plain text", secret)
		}
	}
}

// Authenticated encryption detects a change even if the checksum was recomputed.
func TestForgedChecksumIsDetected(t *testing.T) {
	k := newKey(t)
	b := bundle(t, k, bytes.Repeat([]byte("snapshot"), 20_000))
	for _, i := range []int{bytes.Index(b, []byte(`"revision":42`)) + len(`"revision":4`), len(b) / 2, len(b) - 40} {
		changed := bytes.Clone(b)
		changed[i] ^= 1
		changed = clusterbackup.Resum(changed)
		if _, err := clusterbackup.Check(bytes.NewReader(changed)); err != nil {
			t.Fatalf("byte %d: Check = %v, want the recomputed checksum accepted", i, err)
		}
		if _, _, err := parts(bytes.NewReader(changed), k); !errors.Is(err, clusterbackup.ErrDamaged) {
			t.Errorf("byte %d of %d changed: Open = %v, want the change detected", i, len(b), err)
		}
	}
}

func TestOpenReportsWhyItRefuses(t *testing.T) {
	k := newKey(t)
	b := bundle(t, k, []byte("snapshot"))
	other, err := clusterbackup.NewKey("farm", "f"+fingerprint[1:], at)
	if err != nil {
		t.Fatal(err)
	}
	broken := errors.New("card is gone")
	full := errors.New("disk is full")
	for name, c := range map[string]struct {
		in   io.Reader
		key  clusterbackup.Key
		want error
		text string
	}{
		"another key":     {bytes.NewReader(b), newKey(t), clusterbackup.ErrWrongKey, "older or newer recovery key"},
		"another cluster": {bytes.NewReader(b), other, clusterbackup.ErrOtherCluster, "backup is from home (c-0123456789ab), the key is for farm (c-f123456789ab)"},
		"no key":          {bytes.NewReader(b), clusterbackup.Key{}, clusterbackup.ErrBadKey, ""},
		"empty":           {strings.NewReader(""), k, clusterbackup.ErrNotBundle, "empty"},
		"some bytes":      {strings.NewReader("hello"), k, clusterbackup.ErrNotBundle, "not a piccolo backup"},
		"its beginning":   {bytes.NewReader(b[:25]), k, clusterbackup.ErrDamaged, "manifest"},
		"something else":  {strings.NewReader(strings.Repeat("PK\x03\x04", 100)), k, clusterbackup.ErrNotBundle, ""},
		"newer":           {strings.NewReader("piccolo backup 2\n" + string(b[17:])), k, clusterbackup.ErrNewer, "later"},
		"reader":          {io.MultiReader(bytes.NewReader(b[:len(b)/2]), iotest.ErrReader(broken)), k, broken, ""},
	} {
		if _, _, err := parts(c.in, c.key); !errors.Is(err, c.want) || !strings.Contains(fmt.Sprint(err), c.text) || name != "empty" && strings.Contains(fmt.Sprint(err), "empty") {
			t.Errorf("%s: Open = %v, want %v with %q", name, err, c.want, c.text)
		}
	}
	_, err = clusterbackup.Open(bytes.NewReader(b), k, func(clusterbackup.Manifest, string, io.Reader) error { return full })
	if !errors.Is(err, full) || errors.Is(err, clusterbackup.ErrDamaged) {
		t.Errorf("Open = %v, want the callback's error", err)
	}
}

func TestWriteRefusesInvalidInput(t *testing.T) {
	k := newKey(t)
	good := clusterbackup.Parts{CACert: []byte("a"), CAKey: []byte("b"), StoreKey: []byte("c"), GossipKeys: []byte("d"), Snapshot: strings.NewReader("four")}
	for name, change := range map[string]func(*clusterbackup.Manifest, *clusterbackup.Parts){
		"short snapshot": func(m *clusterbackup.Manifest, _ *clusterbackup.Parts) { m.SnapshotBytes = 5 },
		"long snapshot":  func(m *clusterbackup.Manifest, _ *clusterbackup.Parts) { m.SnapshotBytes = 3 },
		"no snapshot":    func(_ *clusterbackup.Manifest, p *clusterbackup.Parts) { p.Snapshot = nil },
		"no CA key":      func(_ *clusterbackup.Manifest, p *clusterbackup.Parts) { p.CAKey = nil },
		"large part":     func(_ *clusterbackup.Manifest, p *clusterbackup.Parts) { p.GossipKeys = make([]byte, 1<<20) },
		"recipient":      func(m *clusterbackup.Manifest, _ *clusterbackup.Parts) { m.Recipient = "age1nobody" },
		"cluster id":     func(m *clusterbackup.Manifest, _ *clusterbackup.Parts) { m.ClusterID = "c-000000000000" },
		"revision":       func(m *clusterbackup.Manifest, _ *clusterbackup.Parts) { m.Revision = 0 },
		"name":           func(m *clusterbackup.Manifest, _ *clusterbackup.Parts) { m.Node = "a\x1b[2J" },
	} {
		m, p := manifest(k, 4), good
		p.Snapshot = strings.NewReader("four")
		change(&m, &p)
		if _, err := clusterbackup.Write(io.Discard, m, p); err == nil {
			t.Errorf("%s: Write succeeded, want an error", name)
		}
	}
}

func TestKeyFileRoundTripsAndHidesItsSecret(t *testing.T) {
	k := newKey(t)
	text := k.Encode()
	got, err := clusterbackup.ParseKey(text)
	if err != nil || got.Recipient() != k.Recipient() || got.Cluster != "home" || got.Fingerprint != fingerprint || !got.Created.Equal(k.Created) {
		t.Fatalf("ParseKey = %v, %v, want the encoded key", got, err)
	}
	secret := string(text[bytes.Index(text, []byte("AGE-SECRET")):])
	for _, shown := range []string{fmt.Sprint(k), fmt.Sprintf("%v %+v %#v", k, k, k), k.LogValue().String()} {
		if strings.Contains(shown, "AGE-SECRET") {
			t.Errorf("the secret is shown: %s", shown)
		}
	}
	for name, text := range map[string]string{
		"empty":         "",
		"only comments": strings.ReplaceAll(string(text), secret, ""),
		"bare":          secret,
		"two keys":      string(text) + secret,
		"mistyped":      strings.Replace(string(text), "AGE-SECRET-KEY-1", "AGE-SECRET-KEY-1Q", 1),
		"another one's": strings.Replace(string(text), k.Recipient(), newKey(t).Recipient(), 1),
		"large":         strings.Repeat("# padding\n", clusterbackup.MaxKeyFile/10) + string(text),
		"fingerprint":   strings.Replace(string(text), fingerprint, "xyz", 1),
	} {
		_, err := clusterbackup.ParseKey([]byte(text))
		if !errors.Is(err, clusterbackup.ErrBadKey) {
			t.Errorf("%s: ParseKey = %v, want ErrBadKey", name, err)
		}
		if strings.Contains(fmt.Sprint(err), strings.TrimSpace(secret)) {
			t.Errorf("%s: the error shows the secret", name)
		}
	}
}

func FuzzOpen(f *testing.F) {
	k := newKey(f)
	b := bundle(f, k, []byte("snapshot"))
	f.Add(b)
	f.Add(b[:len(b)/2])
	f.Add([]byte("piccolo backup 1\n\x00\x00\x00\x02{}"))
	f.Fuzz(func(t *testing.T, in []byte) {
		got, info, err := parts(bytes.NewReader(in), k)
		if err == nil && (got["ca.key"] != "key of the CA" || info.Validate() != nil) {
			t.Errorf("Open accepted a changed bundle: %v %+v", got, info)
		}
		// With a valid checksum, only the encryption can detect the change.
		if len(in) > 64 {
			if got, _, err := parts(bytes.NewReader(clusterbackup.Resum(in)), k); err == nil && got["ca.key"] != "key of the CA" {
				t.Errorf("Open accepted a changed bundle with a valid checksum: %v", got)
			}
		}
	})
}

func FuzzParseKey(f *testing.F) {
	f.Add(newKey(f).Encode())
	f.Add([]byte("# cluster: home\n"))
	f.Fuzz(func(t *testing.T, in []byte) {
		k, err := clusterbackup.ParseKey(in)
		if err != nil {
			return
		}
		again, err := clusterbackup.ParseKey(k.Encode())
		if err != nil || again.Recipient() != k.Recipient() || again.Fingerprint != k.Fingerprint {
			t.Errorf("key after a round trip = %v, want %v (error: %v)", again, k, err)
		}
	})
}

func TestKeyFileErrorsNameTheMistake(t *testing.T) {
	text := string(newKey(t).Encode())
	for want, text := range map[string]string{
		"use the whole file":               text[strings.Index(text, "AGE-SECRET"):],
		"line 9 is mistyped or incomplete": text[:len(text)-2],
		"a key begins with":                "hello",
	} {
		if _, err := clusterbackup.ParseKey([]byte(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
