package kit

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/jedib0t/go-pretty/v6/text"

	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
)

// StepPrinter shows the progress of an operation on stderr: a line for each step, and on a terminal also its bytes.
type StepPrinter struct {
	Session *Session
	mu      sync.Mutex
	step    string
	shown   time.Time
}

// Show prints p. The zero Progress ends the last line.
func (s *StepPrinter) Show(p op.Progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	terminal := s.Session.IsTerminal(s.Session.Streams.Err)
	next := p.Text != s.step
	if next && terminal && s.step != "" {
		s.Session.Notef("")
	}
	s.step = p.Text
	s.Session.waiting.cover(p.Text != "")
	switch line := "· " + display.Sanitize(p.Text); {
	case p.Text == "":
	case !terminal && next:
		s.Session.Notef("%s", line)
	case terminal && (next || time.Since(s.shown) > 200*time.Millisecond):
		if p.Done > 0 {
			line += ": " + display.Size(p.Done)
		}
		if p.Done > 0 && p.Total > p.Done {
			line += " of about " + display.Size(p.Total)
		}
		s.shown = time.Now()
		fmt.Fprint(s.Session.Streams.Err, "\r"+line+text.EraseLine.Sprint())
	}
}

// Progress is a writer that shows the number of bytes written on a terminal.
type Progress struct {
	Session *Session
	Writer  io.Writer
	n       int64
	shown   time.Time
}

func (p *Progress) Write(b []byte) (int, error) {
	n, err := p.Writer.Write(b)
	p.n += int64(n)
	if now := p.Session.Now(); p.Session.IsTerminal(p.Session.Streams.Err) && now.Sub(p.shown) > 200*time.Millisecond {
		fmt.Fprintf(p.Session.Streams.Err, "\r· %s ", display.Size(p.n))
		p.shown = now
	}
	return n, err
}

// End terminates the progress line, if one was shown.
func (p *Progress) End() {
	if !p.shown.IsZero() {
		p.Session.Notef("")
	}
}
