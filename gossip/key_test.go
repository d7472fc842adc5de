package gossip_test

import (
	"encoding/base64"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"piccolo.io/piccolo/gossip"
)

func TestKeysRotateWithoutALoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4)
		for range 3 {
			old, next := c.keys.Primary, gossip.NewKey()
			for _, step := range []gossip.Keyring{
				{Primary: old, Others: []gossip.Key{next}},
				{Primary: next, Others: []gossip.Key{old}},
				{Primary: next},
			} {
				for _, n := range c.nodes {
					check(t, n.SetKeys(step))
				}
			}
			c.keys = gossip.Keyring{Primary: next}
		}
		never(t, time.Second, "a node is lost", func() bool {
			for _, n := range c.nodes {
				if n.Stats().Lost > 0 {
					return true
				}
			}
			return false
		})
		c.start("n-new", "10.0.0.9", nil)
		c.settled(c.nodes...)
	})
}

func TestKeyringOrderWithManyKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		var keys []gossip.Key
		for range 5 {
			keys = append(keys, gossip.NewKey())
		}
		// The two never share a primary, but each holds the other's: only a ring that is exactly right works.
		for _, s := range []struct{ a, b gossip.Keyring }{
			{gossip.Keyring{c.keys.Primary, keys}, gossip.Keyring{c.keys.Primary, keys}},
			{gossip.Keyring{keys[0], keys[1:]}, gossip.Keyring{keys[4], keys[:4]}},
			{gossip.Keyring{keys[2], keys[3:4]}, gossip.Keyring{keys[3], keys[2:3]}},
		} {
			check(t, errors.Join(c.nodes[0].SetKeys(s.a), c.nodes[1].SetKeys(s.b)))
			if err := c.nodes[0].Reach(t.Context(), "n-02", c.nodes[1].addr); err != nil {
				t.Error(err)
			}
		}
	})
}

func TestWrongKeyIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 2)
		stranger := c.start("n-stranger", "10.0.0.50", func(o *gossip.Options) { o.Keyring.Primary = gossip.NewKey() })
		eventually(t, "the node with the wrong key dials twice", func() bool { return stranger.Stats().Dials >= 2 })
		for _, n := range c.nodes {
			if got := len(n.Members()); n != stranger && got != 1 {
				t.Errorf("%s sees %d others", n.id, got)
			}
		}
		if s := stranger.Stats(); s.Rejoins != 0 || s.Alive != 0 {
			t.Errorf("stats of the node with the wrong key = %+v, want no rejoins and no live members", s)
		}
		check(t, stranger.SetKeys(c.keys))
		c.settled(c.nodes...)
	})
}

// TestSenderWithoutKeyCannotFillMemory: a sender without a key cannot make a node buffer more than a member would send.
func TestSenderWithoutKeyCannotFillMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1)
		conn, err := c.net.Host("10.0.0.50").Dial(t.Context(), c.nodes[0].addr)
		check(t, err)
		defer conn.Close()
		const claimed = 16 << 20
		piece := make([]byte, 64<<10)
		// The head of an encrypted message of memberlist's.
		_, err = conn.Write(binary.BigEndian.AppendUint32([]byte{10}, claimed))
		taken, n := 0, 0
		for err == nil && taken < claimed {
			n, err = conn.Write(piece)
			taken += n
		}
		if taken < gossip.MaxWord || taken > 2*gossip.MaxWord {
			t.Errorf("%d KiB were read from an unauthenticated peer (%v), want one to two times MaxWord", taken>>10, err)
		}
	})
}

func TestKeyringLoadsOnlyFromAPrivateFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gossip.keys")
	r := gossip.Keyring{Primary: gossip.NewKey(), Others: []gossip.Key{gossip.NewKey(), gossip.NewKey()}}
	check(t, os.WriteFile(path, r.Encode(), 0o600))
	got, err := gossip.LoadKeyring(path)
	if err != nil || got.Primary != r.Primary || len(got.Others) != 2 || got.Others[1] != r.Others[1] {
		t.Fatalf("LoadKeyring = %v, %v; want the written keyring", got, err)
	}
	for _, mode := range []os.FileMode{0o640, 0o604, 0o620} {
		check(t, os.Chmod(path, mode))
		if _, err := gossip.LoadKeyring(path); !errors.Is(err, gossip.ErrExposed) {
			t.Errorf("LoadKeyring with mode %#o = %v, want ErrExposed", mode, err)
		}
	}
	if _, err := gossip.LoadKeyring(filepath.Dir(path)); !errors.Is(err, gossip.ErrInvalid) {
		t.Errorf("LoadKeyring of a directory = %v, want ErrInvalid", err)
	}
	if _, err := gossip.LoadKeyring(path + "x"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("LoadKeyring of a missing file = %v, want ErrNotExist", err)
	}
}

func TestKeysDoNotShow(t *testing.T) {
	r := gossip.Keyring{Primary: gossip.NewKey(), Others: []gossip.Key{gossip.NewKey()}}
	text, err := json.Marshal(r)
	check(t, err)
	shown := string(text) + fmt.Sprintf("%v %+v %#v %x %s %d", r, r, r, r, r, r.Primary)
	for _, k := range []gossip.Key{r.Primary, r.Others[0]} {
		for _, secret := range []string{
			base64.StdEncoding.EncodeToString(k[:])[:12], fmt.Sprintf("%x", k[:])[:12],
			fmt.Sprintf("%d %d %d", k[0], k[1], k[2]), fmt.Sprintf("%d,%d,%d", k[0], k[1], k[2]),
		} {
			if strings.Contains(shown, secret) {
				t.Errorf("a key shows in %s", shown)
			}
		}
	}
}

func TestKeyringRoundTrip(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		keys := rapid.SliceOfNDistinct(rapid.Custom(func(t *rapid.T) gossip.Key {
			return gossip.Key(rapid.SliceOfN(rapid.Byte(), gossip.KeySize, gossip.KeySize).Draw(t, "key"))
		}).Filter(func(k gossip.Key) bool { return k != gossip.Key{} }), 1, 8, rapid.ID).Draw(t, "keys")
		r := gossip.Keyring{Primary: keys[0], Others: keys[1:]}
		got, err := gossip.ParseKeyring(r.Encode())
		if err != nil || !cmp.Equal(got, r) {
			t.Fatalf("%v became %v, %v", r, got, err)
		}
	})
}

func FuzzParseKeyring(f *testing.F) {
	f.Add([]byte("# keys\n\nAAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"))
	f.Add([]byte("AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="))
	f.Add([]byte("not base64\n"))
	f.Add([]byte("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		r, err := gossip.ParseKeyring(text)
		if err != nil {
			if !errors.Is(err, gossip.ErrInvalid) {
				t.Fatalf("error = %v, want ErrInvalid", err)
			}
			return
		}
		again, err := gossip.ParseKeyring(r.Encode())
		if err != nil || !cmp.Equal(again, r) {
			t.Fatalf("what was read cannot be written and read again: %v", err)
		}
	})
}
