package witness

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// FileName is the file to which the writers append.
const FileName = "records"

// The findings of the three checks wrap these errors.
var (
	ErrTwoWriters     = errors.New("two containers wrote to the same data")
	ErrStartedWithout = errors.New("a service started without acknowledged records")
	ErrUnlisted       = errors.New("acknowledged records are in no listed version")
)

// Witness follows one piece of data. It is safe for concurrent use.
type Witness struct {
	name string

	mu      sync.Mutex
	writers map[string]*writer
	// acknowledged is in the order of arrival.
	acknowledged []record
	consents     []*consent
	// shared has the labels of the writers that may write beside others.
	shared map[string]bool
	// findings has the first failure of each of the checks that run without being asked.
	findings []error
}

type writer struct {
	name, label, board string
	// serial is the number of earlier writers.
	serial int
	// began is the moment before it read the data. Writers that share the data may add records while it reads.
	began Mark
}

func (w *writer) String() string { return w.name + " on " + w.board }

type record struct {
	writer *writer
	number int
}

// Mark is a moment: the number of records that were acknowledged before it.
type Mark int

// consent covers the records that the first writers have acknowledged, or will, since a moment.
type consent struct {
	since   Mark
	writers int
	deleted bool
}

// New returns a witness. Its name begins those of its writers, and must not contain spaces.
func New(name string) *Witness {
	return &Witness{name: name, writers: map[string]*writer{}, shared: map[string]bool{}}
}

// Line returns what a writer appends for a record's number, "start" or "stop". It also begins with a newline, so that the
// remains of a torn write cannot spoil it.
func Line(writer string, what any) string { return fmt.Sprintf("\n%s %v\n", writer, what) }

// Begin returns the name of a new writer. The label identifies its service and the version of the Compose file.
func (w *Witness) Begin(label, board string) string {
	w.mu.Lock()
	defer w.mu.Unlock()
	serial := len(w.writers)
	name := fmt.Sprintf("%s.%s.run%d", w.name, label, serial+1)
	w.writers[name] = &writer{name: name, label: label, board: board, serial: serial, began: Mark(len(w.acknowledged))}
	return name
}

// Started checks the file that a writer has found.
func (w *Witness) Started(name, file string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	started := w.known(name)
	w.checkWriters(file)
	anyConsent := func(*consent) bool { return true }
	if lost := w.missing(started.began, anyConsent, file); len(lost) > 0 {
		w.find(ErrStartedWithout, "%s lacks %s", started, describe(lost, started.began))
	}
}

// Acknowledge notes that a writer's record is on the disk.
func (w *Witness) Acknowledge(name string, number int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acknowledged = append(w.acknowledged, record{w.known(name), number})
}

// known panics for a name that Begin has not returned, because that is a fault of the stand-in.
func (w *Witness) known(name string) *writer {
	found := w.writers[name]
	if found == nil {
		panic(fmt.Sprintf("witness %s has no writer %q", w.name, name))
	}
	return found
}

// Now returns the present moment.
func (w *Witness) Now() Mark {
	w.mu.Lock()
	defer w.mu.Unlock()
	return Mark(len(w.acknowledged))
}

// Writers returns the number of writers that have begun.
func (w *Witness) Writers() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.writers)
}

// Wrote reports whether a writer with the label has acknowledged a record since the moment.
func (w *Witness) Wrote(label string, since Mark) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.ContainsFunc(w.acknowledged[since:], func(r record) bool { return r.writer.label == label })
}

// Share lets the writers with the label write beside any other, as the replicas of a service do.
func (w *Witness) Share(label string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.shared[label] = true
}

// GiveUp lets services start without the records since a moment. That includes those that the present writers have yet
// to write, because a command cannot stop them at once, or at all on a board that is cut off. The records must stay listed.
func (w *Witness) GiveUp(since Mark) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.consents = append(w.consents, &consent{since: since, writers: len(w.writers)})
}

// DeleteGivenUp lets the records that have been given up so far disappear from the list too.
func (w *Witness) DeleteGivenUp() {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, c := range w.consents {
		c.deleted = true
	}
}

// Listed checks the files of all versions that the user can see. They must have been read after the moment. Unlike the other
// findings, its error is not kept, so the caller can wait for a list that lags.
func (w *Witness) Listed(before Mark, files ...string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, file := range files {
		w.checkWriters(file)
	}
	isDeletion := func(c *consent) bool { return c.deleted }
	if lost := w.missing(before, isDeletion, files...); len(lost) > 0 {
		return fmt.Errorf("%w: %s", ErrUnlisted, describe(lost, before))
	}
	return nil
}

// Findings returns the first ErrTwoWriters and the first ErrStartedWithout, if there were any.
func (w *Witness) Findings() []error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.Clone(w.findings)
}

func (w *Witness) find(check error, format string, args ...any) {
	if !errors.Is(errors.Join(w.findings...), check) {
		w.findings = append(w.findings, fmt.Errorf("%w: %s", check, fmt.Sprintf(format, args...)))
	}
}

// line is a line of a file. what is a record's number, "start" or "stop".
type line struct {
	writer *writer
	what   string
}

// parse skips the lines of other witnesses' writers, and what a power cut has torn.
func (w *Witness) parse(file string) (lines []line) {
	for text := range strings.SplitSeq(file, "\n") {
		name, what, complete := strings.Cut(text, " ")
		if by := w.writers[name]; by != nil && complete {
			lines = append(lines, line{by, what})
		}
	}
	return lines
}

// checkWriters looks for a writer that has continued after another one's line.
func (w *Witness) checkWriters(file string) {
	lines := w.parse(file)
	last := map[*writer]int{}
	for i, l := range lines {
		previous, continues := last[l.writer]
		last[l.writer] = i
		if !continues || w.shared[l.writer.label] {
			continue
		}
		for _, between := range lines[previous+1 : i] {
			if !w.shared[between.writer.label] {
				w.find(ErrTwoWriters, "%s wrote %q after %s wrote %q", l.writer, l.what, between.writer, between.what)
				return
			}
		}
	}
}

// missing returns the records from before a moment that no file has, and that no consent of the kind that counts covers.
func (w *Witness) missing(before Mark, counts func(*consent) bool, files ...string) (lost []record) {
	present := map[line]bool{}
	for _, file := range files {
		for _, l := range w.parse(file) {
			present[l] = true
		}
	}
	for i, r := range w.acknowledged[:before] {
		covers := func(c *consent) bool { return counts(c) && Mark(i) >= c.since && r.writer.serial < c.writers }
		if !present[line{r.writer, strconv.Itoa(r.number)}] && !slices.ContainsFunc(w.consents, covers) {
			lost = append(lost, r)
		}
	}
	return lost
}

func describe(lost []record, of Mark) string {
	first := lost[0]
	last := lost[len(lost)-1]
	return fmt.Sprintf("%d of %d, from record %d of %s to record %d of %s",
		len(lost), of, first.number, first.writer, last.number, last.writer)
}
