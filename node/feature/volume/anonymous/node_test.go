package anonymous

import (
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
)

// copies returns old copies of one path, oldest first.
func copies(names string) (list runner.Anonymous) {
	for name := range strings.FieldsSeq(names) {
		list = append(list, runner.AnonymousVolume{Name: name, Slot: "shop/db/1", Target: "/data", Left: time.Unix(1, 0)})
	}
	return list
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
