package main

import (
	"testing"
	"time"

	"github.com/anishathalye/porcupine"
)

// TestCheckerAcceptsOnlyLinearizableHistories gives the checker valid histories, and invalid ones that it must reject.
func TestCheckerAcceptsOnlyLinearizableHistories(t *testing.T) {
	at := func(o op, call, end int) op {
		o.Key, o.Call, o.Return = "k", time.Duration(call), time.Duration(end)
		if o.Out == "" {
			o.Out = outOK
		}
		return o
	}
	read := func(v string, rev int64) op { return op{Kind: opRead, Value: v, Rev: rev} }
	write := func(v string, rev int64) op { return op{Kind: opWrite, Value: v, Rev: rev} }
	swap := func(v string, expect, rev int64) op { return op{Kind: opSwap, Value: v, Expect: expect, Rev: rev} }
	lost := func(o op) op { o.Out, o.Rev = outUnknown, 0; return o }
	cached := func(v string) op { return op{Kind: opRead, Value: v, Cached: true} }
	for name, try := range map[string]struct {
		ops []op
		ok  bool
	}{
		"one after the other":               {[]op{at(write("a", 2), 0, 1), at(read("a", 2), 2, 3), at(write("b", 3), 4, 5), at(read("b", 3), 6, 7)}, true},
		"a stale read":                      {[]op{at(write("a", 2), 0, 1), at(write("b", 3), 2, 3), at(read("a", 2), 4, 5)}, false},
		"an old value from the cache":       {[]op{at(write("a", 2), 0, 1), at(write("b", 3), 2, 3), at(cached("a"), 4, 5)}, true},
		"an unwritten value from the cache": {[]op{at(write("a", 2), 0, 1), at(cached("b"), 2, 3)}, false},
		"a stale read after a cached one":   {[]op{at(write("a", 2), 0, 1), at(write("b", 3), 2, 3), at(cached("a"), 4, 5), at(read("a", 2), 6, 7)}, false},
		"a read during the write":           {[]op{at(write("a", 2), 0, 1), at(write("b", 3), 2, 6), at(read("a", 2), 3, 4)}, true},
		"back and forth":                    {[]op{at(write("a", 2), 0, 9), at(read("a", 2), 1, 2), at(read("", 0), 3, 4)}, false},
		"a lost write":                      {[]op{at(write("a", 2), 0, 1), at(read("", 0), 2, 3)}, false},
		"an answer is lost":                 {[]op{at(write("a", 2), 0, 1), at(lost(write("b", 0)), 2, 3), at(read("a", 2), 4, 5)}, true},
		"it happened later":                 {[]op{at(write("a", 2), 0, 1), at(lost(write("b", 0)), 2, 3), at(read("a", 2), 4, 5), at(read("b", 3), 6, 7)}, true},
		"it happened and was undone":        {[]op{at(write("a", 2), 0, 1), at(lost(write("b", 0)), 2, 3), at(read("b", 3), 4, 5), at(read("a", 2), 6, 7)}, false},
		"read before it was written":        {[]op{at(write("a", 2), 0, 1), at(read("b", 3), 2, 3), at(lost(write("b", 0)), 4, 5)}, false},
		"a swap":                            {[]op{at(write("a", 2), 0, 1), at(swap("b", 2, 3), 2, 3), at(read("b", 3), 4, 5)}, true},
		"two swaps of one revision":         {[]op{at(write("a", 2), 0, 1), at(swap("b", 2, 3), 2, 9), at(swap("c", 2, 4), 2, 9)}, false},
		"a swap after a change":             {[]op{at(write("a", 2), 0, 1), at(write("b", 3), 2, 3), at(swap("c", 2, 4), 4, 5)}, false},
		"the revision goes backwards":       {[]op{at(write("a", 5), 0, 1), at(write("b", 3), 2, 3)}, false},
		"the same value, another state":     {[]op{at(write("a", 5), 0, 1), at(read("a", 4), 2, 3)}, false},
	} {
		got := check(try.ops, time.Minute)[0].result
		if want := map[bool]porcupine.CheckResult{true: porcupine.Ok, false: porcupine.Illegal}[try.ok]; got != want {
			t.Errorf("%s: %v, want %v", name, got, want)
		}
	}
}
