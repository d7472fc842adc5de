package kit

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/jedib0t/go-pretty/v6/text"
)

// waitingDelay is how long a request may take before the terminal shows that the command is waiting for it.
const waitingDelay = 2 * time.Second

// waitingLine shows how long a slow request has taken so far, in a line that it erases afterward. A nil waitingLine
// shows nothing.
type waitingLine struct {
	terminal io.Writer

	mu    sync.Mutex
	drawn bool
	// covered means that a step of the operation occupies the line.
	covered bool
}

// begin starts to count the time of a request. The line is erased when end returns.
func (w *waitingLine) begin() (end func()) {
	if w == nil {
		return func() {}
	}
	ended := make(chan struct{})
	var drawing sync.WaitGroup
	drawing.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for waited := time.Second; ; waited += time.Second {
			select {
			case <-tick.C:
				w.draw(waited)
			case <-ended:
				return
			}
		}
	})
	return func() {
		close(ended)
		drawing.Wait()
		w.erase()
	}
}

func (w *waitingLine) draw(waited time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if waited >= waitingDelay && !w.covered {
		fmt.Fprintf(w.terminal, "\r· waiting for the cluster: %s%s", waited, text.EraseLine.Sprint())
		w.drawn = true
	}
}

// erase makes room for other output.
func (w *waitingLine) erase() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.drawn {
		fmt.Fprint(w.terminal, "\r"+text.EraseLine.Sprint())
		w.drawn = false
	}
}

// cover sets whether a step occupies the line.
func (w *waitingLine) cover(covered bool) {
	if w == nil {
		return
	}
	w.mu.Lock()
	w.covered = covered
	w.mu.Unlock()
	w.erase()
}
