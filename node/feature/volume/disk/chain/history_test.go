package chain

import "testing"

func TestChainIsKeptUpToItsLastPin(t *testing.T) {
	endingAt := func(end Position, until int64) Chain {
		return Chain{Start: Point{Position: 10}, End: Point{Position: end}, Until: until}
	}
	pin := func(at Position, created int64) Pin {
		return Pin{Point: Point{Position: at}, Created: created}
	}
	whole := endingAt(50, 900)
	for name, test := range map[string]struct {
		pins []Pin
		want Chain // zero if all of it may be deleted
	}{
		"no pins":              {},
		"pins of other chains": {pins: []Pin{pin(9, 100), pin(51, 950)}},
		"pin at the start":     {pins: []Pin{pin(10, 100)}, want: endingAt(10, 100)},
		"pin at the end":       {pins: []Pin{pin(50, 500)}, want: whole},
		"pins out of order":    {pins: []Pin{pin(30, 300), pin(20, 400)}, want: endingAt(30, 300)},
		"pin without a time":   {pins: []Pin{pin(30, 0)}, want: endingAt(30, 1)},
	} {
		got, pinned := pinnedPart(whole, test.pins)
		wantPinned := test.want != Chain{}
		if got != test.want || pinned != wantPinned {
			t.Errorf("%s: pinnedPart() = %+v, %t, want %+v, %t", name, got, pinned, test.want, wantPinned)
		}
	}
}
