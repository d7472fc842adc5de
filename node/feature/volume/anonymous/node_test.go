package anonymous

import (
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
)

// copies returns old copies of one path, oldest first. Each name is a letter and the copy's size.
func copies(names string) (list runner.Anonymous) {
	for name := range strings.FieldsSeq(names) {
		list = append(list, runner.AnonymousVolume{Name: name, Slot: "shop/db/1", Target: "/data", Left: time.Unix(1, 0)})
	}
	return list
}

func TestNewestAndLargestOldCopiesStay(t *testing.T) {
	measure := func(v runner.AnonymousVolume) (int64, error) {
		size, err := strconv.ParseInt(v.Name[1:], 10, 64)
		return size, errors.Unwrap(err)
	}
	for have, want := range map[string]string{
		"a1 b1 c1":         "",
		"a900 b1 c2 d3":    "b1", // the original outlasts repeated failovers
		"a1 b900 c2 d1":    "a1", // the newest stays, however small
		"a5 b5 c5 d5":      "c5",
		"a1 b2 c3 d4 e0":   "b2 a1",
		"a1 b? c3 d4 e900": "",
	} {
		var got []string
		for _, v := range surplus(copies(have), measure) {
			got = append(got, v.Name)
		}
		if strings.Join(got, " ") != want {
			t.Errorf("of %s, it deletes %v, want %q", have, got, want)
		}
	}
	mixed := copies("a1 b1 c1 d1")
	mixed[0].Slot, mixed[1].Target = "shop/db/2", "/cache"
	if got := surplus(mixed, measure); len(got) > 0 {
		t.Errorf("copies of other paths and slots count: %v", got)
	}
}

func TestOnlyOneCopyIsNext(t *testing.T) {
	list := withNext(withNext(copies("a b"), copies("a")), copies("c"))
	if len(list) != 3 || list[0].Next || list[1].Next || !list[2].Next {
		t.Errorf("got %+v", list)
	}
}

func TestCopyOfAnotherSlotOnTheSameNodeBecomesNext(t *testing.T) {
	list := copies("a")
	list[0].Slot = "shop/db/2"
	list = withNext(list, copies("a"))
	if len(list) != 1 || !list[0].Next || list[0].Slot != "shop/db/1" {
		t.Errorf("got %+v, want the copy to wait for slot 1", list)
	}
}
