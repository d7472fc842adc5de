package volumebackup

import (
	"slices"
	"testing"
	"time"
)

func TestPruneKeepsThePresentVolumeAndDisksInUse(t *testing.T) {
	known := catalog{spans: []Span{{Dir: "volumes/db", Present: true}, {Dir: "disks/a", Disk: "a", Present: true}}}
	scheduled := []task{{disk: "disks/b"}}
	for name, c := range map[string]struct {
		span Span
		want bool
	}{
		"the present volume":             {span: known.spans[0], want: false},
		"a deleted plain volume":         {span: Span{Dir: "volumes/db"}, want: true},
		"a disk with the present volume": {span: Span{Dir: "disks/a", Disk: "a"}, want: false},
		"a disk that is still backed up": {span: Span{Dir: "disks/b", Disk: "b"}, want: false},
		"a deleted disk":                 {span: Span{Dir: "disks/c", Disk: "c"}, want: true},
	} {
		if got := known.mayDelete(c.span, scheduled); got != c.want {
			t.Errorf("%s: mayDelete = %t, want %t", name, got, c.want)
		}
	}
}

func TestPartialArchiveExpiresOnlyWhenOldAndSuperseded(t *testing.T) {
	now := time.Now()
	series := &Series{Keep: time.Hour}
	newest := Archive{Number: 5}
	for name, c := range map[string]struct {
		number int
		age    time.Duration
		want   bool
	}{
		"old, and repeated since":  {number: 5, age: 2 * time.Hour, want: true},
		"within its retention":     {number: 4, age: time.Hour, want: false},
		"dated in the future":      {number: 4, age: -2 * time.Hour, want: false},
		"after the newest archive": {number: 6, age: 2 * time.Hour, want: false},
	} {
		partial := Archive{Number: c.number, Time: now.Add(-c.age)}
		if got := series.partialExpired(partial, newest, now); got != c.want {
			t.Errorf("%s: partialExpired = %t, want %t", name, got, c.want)
		}
	}
}

func TestPruneDeletesOtherVolumesBackupsOnlyOnRequest(t *testing.T) {
	spans := []Span{
		{Objects: []string{"alone"}},
		{Objects: []string{"both"}, SharedWith: []string{"files"}},
	}
	objects, spared := objectsToPrune(spans, "c", false)
	if !slices.Equal(objects, []string{"../c/alone"}) || !slices.Equal(spared, []string{"files"}) {
		t.Errorf("got objects %q and spared %q, want ../c/alone and files", objects, spared)
	}
	objects, spared = objectsToPrune(spans, "c", true)
	if len(objects) != 2 || len(spared) != 0 {
		t.Errorf("with --shared, got objects %q and spared %q, want both objects", objects, spared)
	}
}
