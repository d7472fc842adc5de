package tree

import (
	"strings"
	"testing"
)

func TestChangeThatMayLoseDataNeedsConsent(t *testing.T) {
	file := func(content string) Entry { return Entry{Sum: strings.Repeat(content, 32)} }
	a, b, other := file("a"), file("b"), file("c")
	binaryA := Entry{Sum: a.Sum, Binary: true}
	binaryB := Entry{Sum: b.Sum, Binary: true}
	link := Entry{Sum: "link"}
	for name, c := range map[string]struct {
		base, node, target          Entry
		written, restored, rollback bool
		want                        bool
	}{
		"only the project changed":    {base: a, node: a, target: b, written: true, want: false},
		"both changed":                {base: a, node: other, target: b, want: true},
		"both made the same change":   {base: a, node: b, target: b, want: false},
		"edit after a restore":        {base: a, node: a, target: b, restored: true, want: true},
		"new file after a restore":    {target: b, restored: true, want: false},
		"file becomes a link":         {base: a, node: a, target: link, want: true},
		"rollback to a link":          {base: a, node: a, target: link, rollback: true, want: false},
		"binary, nothing written":     {base: binaryA, node: binaryA, target: binaryB, want: false},
		"binary, service has written": {base: binaryA, node: binaryA, target: binaryB, written: true, want: true},
	} {
		s := States{
			Base:     Tree{"file": c.base},
			Written:  func() bool { return c.written },
			Restored: c.restored,
			Rollback: c.rollback,
		}
		if got := s.needsConsent(Change{Path: "file", Have: c.node, Want: c.target}); got != c.want {
			t.Errorf("%s: needsConsent = %t, want %t", name, got, c.want)
		}
	}
}
