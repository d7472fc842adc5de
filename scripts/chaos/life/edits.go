package life

import (
	"fmt"
	"maps"
	"os"
	"slices"

	"piccolo.io/piccolo/node/workload"
)

// edit is a change that a user makes to a journal. The user accepts any safe answer, so an edit states no expectations of its
// own: it types the commands, and reports to the witnesses what it has allowed. It ends with one instance and no pin.
type edit struct {
	name string
	// except is a kind of data to which the edit does not apply, or empty.
	except dataKind
	do     func(*journal)
}

var edits = []edit{
	{name: "rename a service", do: func(j *journal) {
		f := j.edited()
		f.Service = j.fresh("db")
		j.try(f)
	}},
	{name: "rename a volume", do: (*journal).renameVolume},
	{name: "rename the project", do: (*journal).renameProject},
	{name: "hand over a volume", except: anonymousData, do: (*journal).handOver},
	{name: "pin", do: (*journal).pinElsewhere},
	{name: "scale up", do: (*journal).scaleUp},
	{name: "scale to zero", do: (*journal).scaleToZero},
	{name: "change VOLUME", do: func(j *journal) {
		f := j.edited()
		others := slices.DeleteFunc(slices.Sorted(maps.Keys(journalImages)), func(tag string) bool { return tag == f.Image })
		f.Image = others[j.random.IntN(len(others))]
		j.try(f)
	}},
	{name: "restore a part", except: anonymousData, do: (*journal).restorePart},
	{name: "move the data", do: func(j *journal) { j.moveTo(j.boardOtherThan(j.board())) }},
	{name: "delete old versions", do: (*journal).deleteOldVersions},
}

// renameVolume changes a volume's key or a mounted path, or gives an anonymous volume a name. Every second time, `name:`
// keeps a volume what it was.
func (j *journal) renameVolume() {
	f := j.edited()
	p := &f.Pieces[1]
	was := *p
	p.Key = j.fresh(p.Dir)
	p.Name = ""
	switch {
	case p.IsVolume() && j.oneIn(2):
		p.Name = workload.VolumeName(j.project, was.Key, workload.Volume{Name: was.Name})
	case p.Kind == anonymousData:
		p.Kind = namedData
	}
	j.try(f)
}

// renameProject renames the folder. Every second time, the user first stops the app, as a hint about a port would suggest.
// After a refusal, the user names the old app with -p.
func (j *journal) renameProject() {
	old := j.project
	renamed := j.name + j.fresh("-new")
	j.projects = append(j.projects, renamed)
	j.log("# the folder %s is renamed to %s", old, renamed)
	require(harness, os.Rename(j.path(old), j.path(renamed)))

	stopsFirst := j.oneIn(2)
	accepted := false
	if stopsFirst {
		j.piccolo("app stop %s", old)
		accepted = j.command(admin, 0, "deploy --yes "+renamed).expect(0, exitInvalid, exitFailed).code == 0
	} else {
		accepted = j.attempt("deploy --yes " + renamed)
	}
	if accepted {
		j.project = renamed
		j.check()
		j.command(admin, 0, "app rm --yes "+old).expect(0, exitNotFound)
		return
	}

	if j.command(admin, 0, "app show "+renamed).code != exitNotFound {
		fail(prepareFirst, "the deploy was refused, but the app %s exists", renamed)
	}
	j.piccolo("deploy --yes -p %s %s", old, renamed)
	if stopsFirst {
		j.piccolo("app start %s", old)
	}
	require(harness, os.Rename(j.path(renamed), j.path(old)))
}

// handOver gives the data to a second service, which may run on another board, while the first one keeps running.
func (j *journal) handOver() {
	f := j.file
	f.Idle = j.fresh("db")
	j.deploy(f)

	f = j.edited()
	f.Service, f.Idle = f.Idle, f.Service
	j.try(f)

	f = j.file
	f.Idle = ""
	j.deploy(f)
}

// pinElsewhere pins the service to a board without its data, and unpins it. After a refusal, the user may move the data
// first. A protected volume allows no pin at all.
func (j *journal) pinElsewhere() {
	f := j.edited()
	f.Pin = j.boardOtherThan(j.board())
	if !j.try(f) {
		if f.HasCopies() || j.oneIn(2) {
			return
		}
		j.moveTo(f.Pin)
		j.deploy(f)
	}
	if at := j.board(); at != f.Pin {
		fail(asExpected, "the service is pinned to %s, but runs on %s", f.Pin, at)
	}
	j.reset()
}

// scaleUp adds a replica, which may share the data. A service with backups cannot have one at all, so the user first does
// without them. Every second time, a pin keeps both replicas on one board until the user removes it.
func (j *journal) scaleUp() {
	if j.kind != protectedData {
		f := j.edited()
		f.Backup = false
		if j.oneIn(2) {
			f.Pin = j.board()
		}
		j.deploy(f)
	}
	if j.scale(2) {
		j.check()
	}
	if j.file.Pin != "" {
		f := j.edited()
		f.Pin = ""
		j.allowReplicas(f)
		j.try(f)
	}
	j.reset()
}

func (j *journal) scaleToZero() {
	if j.scale(0) {
		j.checkListed()
	}
	j.reset()
}

// scale tries another number of replicas, with the command or in the file.
func (j *journal) scale(replicas int) (accepted bool) {
	f := j.file
	f.Replicas = replicas
	j.allowReplicas(f)
	command := fmt.Sprintf("app scale %s %s=%d", j.project, f.Service, replicas)
	if j.oneIn(2) {
		command = j.save(f)
	}
	if !j.attempt(command) {
		return false
	}
	j.file = f
	return true
}

// allowReplicas reports to the witnesses that a file with several replicas asks for several writers.
func (j *journal) allowReplicas(f journalFile) {
	if f.Replicas > 1 {
		for _, w := range j.witnesses {
			w.Share(f.Label())
		}
	}
}

// reset deploys a new edition with one instance and no pin, whose containers share the data with no other.
func (j *journal) reset() {
	f := j.edited()
	f.Pin = ""
	f.Replicas = 1
	f.Backup = j.kind != anonymousData
	j.deploy(f)
}

// restorePart restores one piece. The other must keep its records, unless both are on one protected disk.
func (j *journal) restorePart() {
	j.backUp()
	i := j.random.IntN(len(j.file.Pieces))
	if j.file.HasCopies() {
		j.giveUpUnsaved()
	} else {
		j.witnesses[i].GiveUp(j.saved[i])
	}
	j.piccolo("volume restore %s --key ../cluster/recovery.key --yes%s", j.ref(j.file.Pieces[i]), j.ignoreNewer())
}

// deleteOldVersions deletes what moves and restores have kept. It may only take records that the user has given up.
func (j *journal) deleteOldVersions() {
	tried := map[string]bool{}
	for _, v := range j.listed() {
		hasOldFiles := v.Old || len(v.Replaced) > 0
		if !hasOldFiles || tried[v.ref()] {
			continue
		}
		tried[v.ref()] = true
		if j.command(admin, 0, "volume rm --old --yes "+v.ref()).expect(0, exitNotFound, exitFailed).code == 0 {
			for _, w := range j.witnesses {
				w.DeleteGivenUp()
			}
		}
	}
}
