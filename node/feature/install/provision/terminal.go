package provision

import "sync"

// terminal serializes the prompts of ssh and sudo, and keeps progress output from interrupting them.
type terminal struct {
	print func(address, text string)

	turn sync.Mutex
	mu   sync.Mutex
	busy bool
	held [][2]string // a few lines per board
}

// exclusive runs a function that may prompt the user. Progress output is buffered until it returns.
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
