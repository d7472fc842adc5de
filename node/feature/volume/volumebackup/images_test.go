package volumebackup

import (
	"io"
	"slices"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/topology"
)

func TestImageBackupsExpireUnlessTheyHaveALastCopyOrAreBeingRead(t *testing.T) {
	ca, ctx := newCA(t), t.Context()
	directory, err := target.Open(ctx, target.Config{URL: t.TempDir()})
	must(t, err)
	st := NewStore(directory, "c-1", newKey(t, ca).Recipient(), newIdentity(t, ca, topology.RoleMaster))
	must(t, st.putMarker(ctx))
	now := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	s := &Service{h: &feature.Host{Now: func() time.Time { return now }}}
	u := &upload{series: &Series{Dir: imagesDir, Keep: day}, repository: st.repository(imagesDir)}
	u.name = imagesName
	u.Every = topology.Duration(day)
	for i, lacking := range []string{"", "", "aa", "aa", "aa", "aa bb", "aa bb", "aa bb"} {
		now = now.Add(2 * day)
		a := Archive{Number: i + 1, Time: now, Name: nameOf(imagesDir, i+1, now, volumeSuffix)}
		_, err := st.Put(ctx, a.Name, map[string]string{metaIncomplete: lacking}, func(io.Writer) error { return nil })
		must(t, err)
		u.list = append(u.list, a)
	}
	want := func(numbers ...int) {
		t.Helper()
		must(t, s.expire(ctx, st, u))
		u.list, err = st.archives(ctx, imagesDir)
		if !slices.EqualFunc(u.list, numbers, func(a Archive, n int) bool { return a.Number == n }) {
			t.Errorf("the target has %+v, %v; want the numbers %v", u.list, err, numbers)
		}
	}
	done := s.readers.add(u.To, st, u.list[2].Name)
	want(2, 3, 5, 8)
	done()
	want(2, 5, 8)
}
