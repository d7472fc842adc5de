package life

import (
	"archive/tar"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/chaos/witness"
)

// The promises that the witnesses check.
const (
	oneWriter     = "check 1: one writer"
	startsWithAll = "check 2: no start without the records"
	allListed     = "check 3: every record is listed"
)

// lateList is how long the list of a journal that has already failed may lag.
const lateList = 10 * time.Second

// check waits until the service writes again, and applies the three checks.
func (j *journal) check() {
	j.failOnFindings()
	j.appAtRest(j.project, 0)
	j.awaitRecords()
	j.checkListed()
}

// awaitRecords waits until a container of the accepted file has acknowledged another record in each piece.
func (j *journal) awaitRecords() {
	since := [...]witness.Mark{j.witnesses[0].Now(), j.witnesses[1].Now()}
	require(greenIsTrue, poll(j.ctx, answerLimit, "the running service writes", func() error {
		for i, w := range j.witnesses {
			if !w.Wrote(j.file.Label(), since[i]) {
				return fmt.Errorf("%s has no new record of %s", j.file.Pieces[i], j.file.Label())
			}
		}
		return nil
	}))
}

// checkListed applies check 3. The versions that it reads also show whether two containers have written at once.
func (j *journal) checkListed() {
	j.failOnFindings()
	if v := j.unlisted(answerLimit); v != nil {
		panic(v)
	}
	j.failOnFindings()
}

func (j *journal) failOnFindings() {
	if found := j.findings(); len(found) > 0 {
		panic(found[0])
	}
}

// findings returns the violations of checks 1 and 2. Each is reported for the first piece that has it.
func (j *journal) findings() (found []*violation) {
	for i, w := range j.witnesses {
		for _, err := range w.Findings() {
			promise := startsWithAll
			if errors.Is(err, witness.ErrTwoWriters) {
				promise = oneWriter
			}
			found = withNew(found, &violation{promise: promise, text: fmt.Sprintf("%s: %v", j.file.Pieces[i], err)})
		}
	}
	return found
}

// withNew adds a violation, unless it is nil or the list has one of the same promise.
func withNew(list []*violation, v *violation) []*violation {
	if v == nil || slices.ContainsFunc(list, func(o *violation) bool { return o.promise == v.promise }) {
		return list
	}
	return append(list, v)
}

// unlisted returns a violation unless the listed versions have all records within the limit.
func (j *journal) unlisted(limit time.Duration) *violation {
	before := [...]witness.Mark{j.witnesses[0].Now(), j.witnesses[1].Now()}
	var problem error
	_ = poll(j.ctx, limit, "all records are listed", func() error { // problem is its error, without the preface
		files, places := j.readVersions()
		problem = nil
		for i, w := range j.witnesses {
			if err := w.Listed(before[i], files...); err != nil && problem == nil {
				problem = fmt.Errorf("%s: %w\n    the list has:\n%s", j.file.Pieces[i], err, tail(strings.Join(places, "\n"), 30))
			}
		}
		return problem
	})
	if problem == nil {
		return nil
	}
	return &violation{promise: allListed, text: problem.Error()}
}

// listed returns the entries of `piccolo volume ls` that belong to the journal, under any of its names.
func (j *journal) listed() []volume {
	return slices.DeleteFunc(read[[]volume](j.world, "volumes/copies?sizes=true"), func(v volume) bool {
		return !strings.Contains(v.App+" "+v.Name+" "+v.Path, j.name)
	})
}

// readVersions returns the records of each listed version, and a description of it. The list only says where to look: the
// files are read on the boards. Those of a protected volume are inside an image, so they are exported instead.
func (j *journal) readVersions() (files, places []string) {
	add := func(place, file string) {
		files = append(files, file)
		places = append(places, fmt.Sprintf("%s: %d lines", place, len(strings.Fields(file))/2))
	}
	for _, v := range j.listed() {
		if v.Disk != nil {
			for _, flags := range j.statesOnDisk(v) {
				add(v.ref()+flags, j.exported(v.ref()+flags))
			}
			continue
		}
		for _, p := range v.places() {
			add(p.name+" on "+p.board, must(j.site.ReadData(p.board, p.name, witness.FileName)))
		}
	}
	return files, places
}

// place is a path or a Podman volume on a board.
type place struct{ board, name string }

// places returns where an entry of the list says that plain files are.
func (v volume) places() []place {
	all := []place{{v.NodeName, v.Name}}
	for _, replaced := range v.Replaced {
		all = append(all, place{v.NodeName, replaced})
	}
	return all
}

// statesOnDisk returns the flags of `volume export` for the present state of a protected volume, and for the states that
// a restore or a failover has set aside.
func (j *journal) statesOnDisk(v volume) []string {
	type detail struct {
		History struct{ Snapshots []struct{ Name string } }
	}
	states := []string{""}
	for _, s := range read[detail](j.world, "volumes/"+strings.ReplaceAll(v.ref(), "/", "%2F")).History.Snapshots {
		if strings.HasPrefix(s.Name, "restore-") || strings.HasPrefix(s.Name, "stale-") {
			states = append(states, " --snapshot "+s.Name)
		}
	}
	return states
}

// exported returns the records in an export. A version that cannot be exported has none.
func (j *journal) exported(what string) string {
	if j.command(admin, 0, "volume export "+what+" version.tar").code != 0 {
		return ""
	}
	archive := must(os.Open(j.path("version.tar")))
	defer archive.Close()
	files := tar.NewReader(archive)
	for {
		h, err := files.Next()
		if err == io.EOF {
			return ""
		}
		require(harness, err)
		if path.Clean(h.Name) == witness.FileName {
			return string(must(io.ReadAll(files)))
		}
	}
}

// retire reports a violation together with whatever else the three checks find, and removes the journal's apps. A command
// often fails only because of what a witness has seen.
func (j *journal) retire(cause *violation) {
	j.retired = true
	if j.ctx.Err() != nil {
		return
	}
	typed := slices.Concat(j.admin.typed, j.typed)
	const clock = len("15:04:05")
	slices.SortStableFunc(typed, func(a, b string) int { return strings.Compare(a[:clock], b[:clock]) })
	typed = typed[slices.Index(typed, j.typed[0]):]

	unlisted := cause
	if cause.promise != allListed {
		unlisted = nil
		catch(func() { unlisted = j.unlisted(lateList) })
	}
	for _, v := range withNew(withNew(j.findings(), unlisted), cause) {
		j.Violation(v.promise, "%s (%s), edit %q: %s\n    seed %d, after:\n%s",
			j.name, j.kind, j.edit, v.text, j.Seed, tail(strings.Join(typed, "\n"), 20))
	}
	for _, project := range j.projects {
		for _, command := range []string{"app show ", "volume ls ", "events --since 3m --app "} {
			catch(func() { j.command(admin, answerLimit, command+project) })
		}
	}
	catch(j.remove)
}
