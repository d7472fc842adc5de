package life

import (
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/scripts/chaos/witness"
	"piccolo.io/piccolo/scripts/lab"
)

// witnessAddress is where the journals of a lab report.
const witnessAddress = LaptopAddress + ":5080"

// allEdits selects every edit in Options.Edits.
const allEdits = "all"

// ParseEdits returns the value of Options.Edits for "all", or for names with commas between them.
func ParseEdits(list string) ([]string, error) {
	if list == "" {
		return nil, nil
	}
	known := []string{allEdits}
	for _, e := range edits {
		known = append(known, e.name)
	}
	for _, op := range boardEdits() {
		known = append(known, op.name)
	}
	names := strings.Split(list, ",")
	for _, name := range names {
		if !slices.Contains(known, name) {
			return nil, fmt.Errorf("unknown edit %q: choose from %s", name, strings.Join(known, ","))
		}
	}
	return names, nil
}

func (w *world) selects(edit string) bool {
	return len(w.Edits) == 0 || slices.Contains(w.Edits, allEdits) || slices.Contains(w.Edits, edit)
}

// startJournals creates a journal for each kind of data.
func (w *world) startJournals() {
	w.alerting.Store(true) // the edits give alerts a cause
	kinds := []dataKind{namedData, anonymousData, projectData, boundData}
	if w.inLab() {
		kinds = append(kinds, protectedData)
		w.serveWitnesses()
	} else {
		w.witnesses = w.Simulation.Witnesses
	}
	for _, tag := range slices.Sorted(maps.Keys(journalImages)) {
		must(w.forge.publish(w.ctx, "journal:"+tag, tag, false, journalImages[tag]...))
	}
	for _, kind := range kinds {
		w.journals = append(w.journals, w.newJournal(kind))
	}
	w.createJournals()
}

func (w *world) serveWitnesses() {
	w.witnesses = new(witness.Panel)
	server := &http.Server{Handler: w.witnesses.Handler(func(r *http.Request) string {
		address, _, _ := net.SplitHostPort(r.RemoteAddr) // the server has set it
		for _, board := range w.boards() {
			if board.Address == address {
				return board.Name
			}
		}
		return address
	})}
	listener := must(lab.ListenIn(w.Lab.SwitchNamespace(), witnessAddress))
	w.background.Go(func() { _ = server.Serve(listener) }) // ends with Close
	w.background.Go(func() {
		<-w.ctx.Done()
		_ = server.Close()
	})
}

// createJournals deploys the new journals, and those that replace the retired ones. A successor continues with the deck,
// so that an edit that always fails does not hide the others.
func (w *world) createJournals() {
	for i, old := range w.journals {
		if old.retired {
			w.journals[i] = w.newJournal(old.kind)
			w.journals[i].deck = old.deck
		}
	}
	w.eachJournal(func(j *journal) {
		if j.file.Edition == 0 {
			j.begin("create a journal")
			j.deploy(j.edited())
		}
	})
}

// eachJournal lets the users of all journals work at once.
func (w *world) eachJournal(do func(*journal)) {
	var users sync.WaitGroup
	for _, j := range w.journals {
		users.Go(func() {
			if j.retired {
				return
			}
			if v := catch(func() { do(j) }); v != nil {
				j.retire(v)
			}
		})
	}
	users.Wait()
	require(harness, w.ctx.Err())
}

// editJournals runs rounds of edits until the run has its operations or its time is up, but at least one. The other apps
// must be gone, because some edits take away a board.
func (w *world) editJournals(end time.Time) {
	var deck []clusterOperation
	for {
		before := w.total
		for range perRound {
			w.createJournals()
			w.eachJournal((*journal).nextEdit)
		}
		if op, ok := draw(&w.admin, &deck, boardEdits(), func(op clusterOperation) bool { return w.selects(op.name) }); ok {
			w.editBoards(op)
		}
		w.Say("%d operations", w.total)
		if w.total == before || !w.continues(w.Operations, end) {
			break
		}
	}
	w.eachJournal((*journal).remove)
	w.removeData()
}

func (j *journal) nextEdit() {
	e, ok := draw(&j.user, &j.deck, edits, func(e edit) bool { return e.except != j.kind && j.selects(e.name) })
	if ok {
		j.begin(e.name)
		e.do(j)
		j.check()
	}
}

func (w *world) editBoards(op clusterOperation) {
	w.createJournals()
	for _, j := range w.journals {
		j.edit = op.name
	}
	w.admin.begin(op.name)
	op.do(&w.admin)
	w.nodesReady()
	w.eachJournal((*journal).check)
}

// draw takes the next element from a deck. It refills an empty deck with the wanted elements, in a random order.
func draw[T any](u *user, deck *[]T, all []T, wanted func(T) bool) (next T, ok bool) {
	if len(*deck) == 0 {
		for _, i := range u.random.Perm(len(all)) {
			if wanted(all[i]) {
				*deck = append(*deck, all[i])
			}
		}
	}
	if len(*deck) == 0 {
		return next, false
	}
	next = (*deck)[0]
	*deck = (*deck)[1:]
	return next, true
}
