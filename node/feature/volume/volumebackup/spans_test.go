package volumebackup

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/topology"
)

const day = 24 * time.Hour

// TestLastArchiveOfEachVolumeStays makes a backup each day, of volumes that have the same name in turn.
func TestLastArchiveOfEachVolumeStays(t *testing.T) {
	root, ca, dir, ctx := t.TempDir(), newCA(t), Dir("shop", "db"), t.Context()
	directory, err := target.Open(ctx, target.Config{URL: root})
	must(t, err)
	st := NewStore(directory, "c-1", newKey(t, ca).Recipient(), newIdentity(t, ca, topology.RoleMaster))
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	var list []Archive
	// An identity of -1 stands for a leader of format 3.
	backUp := func(days int, created int64, want ...int) {
		t.Helper()
		for range days {
			now = now.Add(day)
			a, meta := Archive{Number: 1, Time: now}, map[string]string{}
			if len(list) > 0 {
				a.Number += list[len(list)-1].Number
			}
			spans, err := st.splitIntoSpans(ctx, dir, list)
			must(t, err)
			if created >= 0 {
				addIdentity(meta, spans, created, a.Number)
			}
			a.Name = nameOf(dir, a.Number, now, volumeSuffix)
			_, err = st.Put(ctx, a.Name, meta, func(io.Writer) error { return nil })
			must(t, err)
			old, err := st.expiredOf(ctx, &Series{Dir: dir, Keep: day}, append(list, a), now, day)
			must(t, err)
			must(t, st.Delete(ctx, old...))
			list, err = st.archives(ctx, dir)
			must(t, err)
		}
		var got []int
		for _, a := range list {
			got = append(got, a.Number)
		}
		if !slices.Equal(got, want) {
			t.Fatalf("the target has the archives %v, want %v", got, want)
		}
	}
	first := now.UnixNano()
	backUp(3, -1, 2, 3)
	backUp(3, first, 5, 6) // an upgrade does not start a new volume
	backUp(3, 0, 8, 9)     // nor does a node that reports no identity
	second := now.Add(time.Hour).UnixNano()
	backUp(4, second, 9, 12, 13)
	backUp(1, 1, 9, 13, 14) // created by a clock in 1970
	must(t, os.Truncate(filepath.Join(root, "c-1", list[2].Name+manifestSuffix), 10))
	backUp(4, 1, 9, 13, 17, 18)
	backUp(1, -1, 9, 13, 18, 19)
	backUp(3, now.Add(time.Hour).UnixNano(), 9, 13, 18, 19, 21, 22)
}

func TestCatalogChoosesTheWantedBackup(t *testing.T) {
	at := func(hour int) time.Time { return time.Date(2027, 1, 1, hour, 0, 0, 0, time.UTC) }
	// A name that ends in + is the present volume's, one with "disk" is protected, and one with "keys" has old keys.
	span := func(name string, young bool, hours ...int) Span {
		sp := Span{Young: young, Present: strings.HasSuffix(name, "+"), Start: at(hours[0]), End: at(hours[len(hours)-1])}
		if strings.Contains(name, "disk") {
			sp.Disk = name
		}
		if strings.Contains(name, "keys") {
			sp.oldKeys = "c-old"
		}
		for _, h := range hours {
			sp.Archives = append(sp.Archives, Archive{Name: fmt.Sprint(name, h), Time: at(h)})
		}
		return sp
	}
	recreated := []Span{span("a", true, 1, 2), span("b+", true, 4)}
	converted := []Span{span("disk+", true, 3, 5), span("a+", true, 1, 7)}
	rekeyed := []Span{span("keys", true, 1, 9), span("b+", true, 4)}
	for name, c := range map[string]struct {
		spans []Span
		Wanted
		want string
	}{
		"recreated":                  {recreated, Wanted{}, "with --deleted for that one, or with --at 2027-01-01T04:00:00Z"},
		"recreated, deleted":         {recreated, Wanted{Deleted: true}, "a2"},
		"recreated, at":              {recreated, Wanted{At: at(4)}, "b+4"},
		"recreated, deleted and at":  {recreated, Wanted{Deleted: true, At: at(1)}, "a1"},
		"recreated, too early":       {recreated, Wanted{At: at(0)}, "no backup of shop/db from before"},
		"recreated long ago":         {[]Span{span("a", true, 1), span("b+", false, 4)}, Wanted{}, "b+4"},
		"recreated, no backup yet":   {recreated[:1], Wanted{}, "a2"},
		"recreated twice":            {[]Span{span("a", true, 1), span("b", true, 4)}, Wanted{}, "with --at 2027-01-01T01:00:00Z for that one"},
		"recreated with copies":      {[]Span{span("a", true, 1), span("disk+", true, 4)}, Wanted{}, "--deleted"},
		"recreated, then converted":  {[]Span{span("a", true, 1), span("b+", true, 2), span("disk+", true, 4)}, Wanted{}, "--deleted"},
		"converted and back":         {converted, Wanted{}, "a+7"},
		"converted, at before":       {converted, Wanted{At: at(2)}, "a+1"},
		"converted, at during":       {converted, Wanted{At: at(4)}, "disk+5"},
		"converted, nothing deleted": {converted, Wanted{Deleted: true}, "omit --deleted"},
		"only under old keys":        {rekeyed[:1], Wanted{}, "--trust-old-keys"},
		"recreated under new keys":   {rekeyed, Wanted{}, "--trust-old-keys --at 2027-01-01T09:00:00Z"},
		"old keys hide nothing":      {rekeyed, Wanted{At: at(10)}, "b+4"},
		"none":                       {nil, Wanted{}, "no backup of shop/db"},
	} {
		all := catalog{spans: c.spans}
		_, a, err := all.choose(c.Wanted, "shop/db")
		if err == nil && c.At.IsZero() && !c.Deleted {
			err = all.checkNotRecreated("shop/db")
		}
		got := a.Name
		if err != nil {
			got = err.Error() + ": " + api.Classify(err).Hint
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
