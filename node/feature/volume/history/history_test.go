package history

import (
	"slices"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/disk/chain"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// uploaded returns an object that was uploaded in the hour of its number.
func uploaded(number int, id string, base bool, from, to chain.Position) object {
	return object{dir: "disks/shop/d", number: number, uploaded: int64(number) * 3600, written: 7, chain: id, base: base, from: from, to: to}
}

func twoChains() []object {
	return []object{
		uploaded(1, "A", true, 0, 10), uploaded(2, "A", false, 10, 20), uploaded(3, "A", false, 20, 30),
		uploaded(4, "B", true, 25, 30), uploaded(5, "B", false, 30, 40),
	}
}

func numbers(list []object) (out []int) {
	for _, o := range list {
		out = append(out, o.number)
	}
	return out
}

func TestNamesAreParsedBack(t *testing.T) {
	files := []target.Object{{Name: "disks/shop/d/notes.txt"}}
	for _, o := range twoChains() {
		files = append(files, target.Object{Name: o.name()})
	}
	if got := parseObjects(files); !slices.Equal(got, twoChains()) {
		t.Errorf("parsed objects = %+v, want %+v", got, twoChains())
	}
}

func TestLineageNeedsABaseAndEveryFrame(t *testing.T) {
	for name, c := range map[string]struct {
		list []object
		want []int
	}{
		"newest chain":   {twoChains(), []int{4, 5}},
		"older chain":    {twoChains()[:3], []int{1, 2, 3}},
		"missing frames": {slices.Delete(twoChains()[:3], 1, 2), nil},
		"missing base":   {slices.Delete(twoChains(), 3, 4), nil},
		"two leaders":    {append(twoChains()[:3], uploaded(4, "A", false, 20, 35)), []int{1, 2, 4}},
	} {
		if got := numbers(lineage(c.list)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestOnlyWholeChainsExpire(t *testing.T) {
	for hour, want := range map[int64][]int{0: nil, 13: nil, 14: nil, 15: {1, 2, 3}, 100000: {1, 2, 3}} {
		_, old := splitExpired(twoChains(), time.Unix(hour*3600, 0), func(int) time.Duration { return 10 * time.Hour })
		if got := numbers(old); !slices.Equal(got, want) {
			t.Errorf("in hour %d: got %v, want %v", hour, got, want)
		}
	}
}

func TestTrialEndsOnceAnInstanceMayHaveServed(t *testing.T) {
	update := trial{app: workload.App{Revision: 2, Services: []workload.Service{{Name: "db"}}}, services: []string{"db"}}
	checked, started := new(topology.Duration(time.Minute)), new(time.Unix(1, 0))
	for name, c := range map[string]struct {
		workload.InstanceStatus
		want bool
	}{
		"healthy":               {workload.InstanceStatus{State: workload.StateHealthy, HealthyWithin: checked}, true},
		"not healthy yet":       {workload.InstanceStatus{State: workload.StateRunning, HealthyWithin: checked, StartedAt: started}, false},
		"running without check": {workload.InstanceStatus{State: workload.StateRunning}, true},
		"crashed without check": {workload.InstanceStatus{State: workload.StateBackOff, Failures: 1, StartedAt: started}, true},
		"never started":         {workload.InstanceStatus{State: workload.StateBackOff, Failures: 2, Revision: 2}, false},
		"the old container":     {workload.InstanceStatus{State: workload.StateStopped, Revision: 1, StartedAt: started}, false},
	} {
		c.Service = "db"
		if got := update.served(c.InstanceStatus); got != c.want {
			t.Errorf("%s: served() = %t, want %t", name, got, c.want)
		}
	}
}

func TestGapErrorNamesTheNearestTimes(t *testing.T) {
	c := chain.Chain{Start: chain.Point{Position: 1, Stamp: chain.Stamp{Time: 1000}}, End: chain.Point{Position: 9}, Until: 50_000}
	p := nodeHistory{History: chain.History{Chains: []chain.Chain{c}, Gaps: []chain.Gap{
		{Position: 2, From: 10_500, To: 20_100}, {Position: 3, From: 20_900, To: 30_500}, {Position: 10, From: 40_000, To: 45_000},
	}}}
	h := new(Service).describe(disk.Record{}, []nodeHistory{p})
	for second, want := range map[int64]string{
		15: "is in a gap of its history; the nearest times that can be restored are 1970-01-01T00:00:10Z and 1970-01-01T00:00:31Z",
		51: "which covers 1970-01-01T00:00:01Z to 1970-01-01T00:00:10Z, 1970-01-01T00:00:31Z to 1970-01-01T00:00:50Z",
	} {
		if err := h.timeNotFound(time.Unix(second, 0).UTC()); !strings.Contains(err.Error(), want) {
			t.Errorf("at %d: got %q, want %q", second, err, want)
		}
	}
}
