package provision

import "sync"

// terminal keeps progress out of the questions that ssh and sudo ask a person, and these out of each other.
type terminal struct {
	print func(address, text string)

	turn sync.Mutex
	mu   sync.Mutex
	busy bool
	held [][2]string // a few lines per board
}

// exclusive runs what may ask a question. Progress is printed afterwards.
func (t *terminal) exclusive(do func() error) error {
	t.turn.Lock()
	defer t.turn.Unlock()
	t.setBusy(true)
	defer t.setBusy(false)
	return do()
}

func (t *terminal) setBusy(busy bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.busy = busy
	t.flush()
}

func (t *terminal) progress(address, text string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.held = append(t.held, [2]string{address, text})
	t.flush()
}

func (t *terminal) flush() {
	if t.busy {
		return
	}
	for _, line := range t.held {
		t.print(line[0], line[1])
	}
	t.held = nil
}
