package life

import (
	"slices"
	"strconv"
	"strings"
	"sync"
)

// ledger numbers the rows that are sent to a database, and records those that it has acknowledged.
type ledger struct {
	mu    sync.Mutex
	sent  int
	acked []int
	// Rows up to void may have been discarded, even if their acknowledgement is still on its way.
	void int
}

// commit sends the next row.
func (l *ledger) commit(send func(row int) error) (int, error) {
	l.mu.Lock()
	l.sent++
	row := l.sent
	l.mu.Unlock()
	err := send(row)
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil && row > l.void {
		l.acked = append(l.acked, row)
	}
	return row, err
}

func (l *ledger) acknowledged() []int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.acked)
}

// keepOnly records the user's consent to lose all other rows sent so far.
func (l *ledger) keepOnly(rows []int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acked, l.void = rows, l.sent
}

// missing returns the rows that a listing of the table lacks.
func missing(rows []int, listing string) []int {
	have := map[string]bool{}
	for row := range strings.FieldsSeq(listing) {
		have[row] = true
	}
	return slices.DeleteFunc(slices.Clone(rows), func(row int) bool { return have[strconv.Itoa(row)] })
}
