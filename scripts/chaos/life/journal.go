package life

import (
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/scripts/chaos/witness"
)

// journal is an app whose service writes numbered records to two pieces of data, and the user who edits it. Its name
// begins those of its projects, volumes and paths.
type journal struct {
	user
	kind dataKind
	// project is the app's name, and that of the folder with its Compose file.
	project string
	// projects has every name that may have been deployed.
	projects []string
	// file is what the cluster has accepted.
	file journalFile
	// witnesses follow the pieces of the file, in the same order.
	witnesses [2]*witness.Witness
	// saved has the moment before the last backup of each piece.
	saved [2]witness.Mark
	// edit names what the user has done last.
	edit string
	// deck has the edits that are left before any is repeated.
	deck []edit
	// retired is set after a violation, because the model no longer applies.
	retired bool
	// number is the journal's place in the run. serial and editions count its fresh names and the editions of its file.
	number, serial, editions int
}

// newJournal generates the next journal of a run.
func (w *world) newJournal(kind dataKind) *journal {
	w.journalsMade++
	name := fmt.Sprintf("journal%03d", w.journalsMade)
	j := &journal{number: w.journalsMade, kind: kind, project: name, projects: []string{name}}
	j.user = user{world: w, name: name, random: rand.New(rand.NewPCG(^w.Seed, uint64(w.journalsMade)))}
	j.file = journalFile{Service: j.fresh("db"), Image: "data", Replicas: 1, Backup: kind != anonymousData}
	for i, dir := range []string{"data", "logs"} {
		j.file.Pieces[i] = piece{Kind: kind, Dir: dir, Key: j.fresh(dir)}
		j.witnesses[i] = w.witnesses.Of(name + "-" + dir)
	}
	return j
}

// begin counts an edit, and notes it for the report of a violation.
func (j *journal) begin(edit string) {
	j.edit = edit
	j.user.begin(edit)
}

// fresh returns a name that no journal has had, so that Piccolo cannot take one journal for another that was renamed.
func (j *journal) fresh(prefix string) string {
	j.serial++
	return fmt.Sprintf("%s%d-%d", prefix, j.number, j.serial)
}

// edited returns the next edition of the file.
func (j *journal) edited() journalFile {
	f := j.file
	j.editions++
	f.Edition = j.editions
	return f
}

// path returns the place of a file in the user's directory.
func (j *journal) path(elements ...string) string {
	return filepath.Join(j.dir, j.name, filepath.Join(elements...))
}

// save writes the project, and returns the command that deploys it.
func (j *journal) save(f journalFile) string {
	j.log("# compose.yaml: %+v", f)
	j.write(j.project+"/compose.yaml", f.text(j.name))
	for _, p := range f.Pieces {
		if p.Kind == projectData {
			j.write(filepath.Join(j.project, p.Key, "seed"), "from the project")
		}
	}
	return fmt.Sprintf("deploy --yes -p %s %[1]s", j.project)
}

// deploy deploys a file that keeps the service with its data, and must therefore be accepted.
func (j *journal) deploy(f journalFile) {
	j.piccolo("%s", j.save(f))
	j.file = f
	j.check()
}

// try deploys a file that may part the service from its data. After a refusal, the user goes back to the old file.
func (j *journal) try(f journalFile) (accepted bool) {
	if !j.attempt(j.save(f)) {
		j.save(j.file)
		return false
	}
	j.file = f
	j.check()
	return true
}

// attempt runs a command that may part the service from its data. It must succeed, or be refused before anything stops.
func (j *journal) attempt(line string) (accepted bool) {
	revision := j.detail().Revision
	writers := j.witnesses[0].Writers()
	r := j.command(admin, 0, line).expect(0, exitInvalid, exitFailed)
	if r.code == 0 {
		j.tally(fmt.Sprintf("edits accepted: %s (%s)", j.edit, j.kind))
		return true
	}
	if now := j.detail().Revision; now != revision {
		fail(prepareFirst, "`piccolo %s` failed only after it had made revision %d:\n%s", line, now, tail(r.out, 12))
	}
	j.awaitRecords()
	if j.witnesses[0].Writers() != writers {
		fail(prepareFirst, "`piccolo %s` was refused, but a container has started:\n%s", line, tail(r.out, 12))
	}
	j.tally(fmt.Sprintf("edits refused: %s (%s)", j.edit, j.kind))
	return false
}

func (j *journal) detail() api.AppDetail { return read[api.AppDetail](j.world, "apps/"+j.project) }

// board returns the board that runs the service.
func (j *journal) board() string {
	for _, in := range j.appAtRest(j.project, 0).Instances {
		if in.Service == j.file.Service {
			return in.NodeName
		}
	}
	fail(greenIsTrue, "the app is at rest, but has no instance of %s", j.file.Service)
	return ""
}

// boardOtherThan returns a random board.
func (j *journal) boardOtherThan(board string) string {
	others := slices.DeleteFunc(j.site.Boards(), func(b string) bool { return b == board })
	return others[j.random.IntN(len(others))]
}

// ref returns the name of a piece on the command line. That of an anonymous volume changes with each move.
func (j *journal) ref(p piece) string {
	if p.Kind != anonymousData {
		return j.project + "/" + p.Key
	}
	for _, v := range j.listed() {
		if v.App == j.project && v.Target == "/app/"+p.Dir && !v.Old {
			return v.ref()
		}
	}
	fail(dataStays, "`volume ls` has no current %s", p)
	return ""
}

// moveTo moves both pieces.
func (j *journal) moveTo(board string) {
	for _, v := range j.listed() { // a move does not replace writes that exist nowhere else
		if v.Unsaved && v.NodeName == board && v.Target == "" {
			j.piccolo("volume export %s unsaved.tar --node %s", v.ref(), board)
		}
	}
	j.piccolo("volume move %s %s --yes", j.ref(j.file.Pieces[1]), board)
	j.check()
}

// backUp saves both pieces, and waits for records that the backup lacks.
func (j *journal) backUp() {
	for i, w := range j.witnesses {
		j.saved[i] = w.Now()
	}
	j.piccolo("backup now %s", j.project)
	j.awaitRecords()
}

// giveUpUnsaved records the user's consent to continue with the last backup of both pieces.
func (j *journal) giveUpUnsaved() {
	j.log("# the records since the backup are given up")
	for i, w := range j.witnesses {
		w.GiveUp(j.saved[i])
	}
}

// remove removes the journal's apps, and leaves their data.
func (j *journal) remove() {
	for _, project := range j.projects {
		j.command(admin, 0, "app rm --yes "+project).expect(0, exitNotFound)
	}
}
