package life

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// boardEdits follow the journals' edits in each round. The first three take a board with data away, and bring it back.
func boardEdits() []clusterOperation {
	all := []clusterOperation{
		{name: "rejoin a board", do: (*user).rejoinBoard},
		{name: "rejoin after a restore", do: (*user).rejoinAfterRestore},
		{name: "restore while cut off", do: (*user).restoreWhileCutOff},
	}
	for _, op := range clusterOperations {
		if slices.Contains([]string{"drain", "reboot", "fault"}, op.name) {
			all = append(all, op)
		}
	}
	return all
}

// rejoinBoard removes a board and joins it again. It still has the newest records, and the user gives up none: a restore
// of whatever is missing must leave them alone.
func (u *user) rejoinBoard() {
	board, _ := u.gatherData()
	u.removeBoard(board)
	u.joinBoard(board)
	if !u.oneIn(4) {
		u.command(admin, 0, "volume restore --all --key recovery.key").expect(0, exitFailed)
	}
	u.eachJournal(func(j *journal) { j.resumeOn(board) })
}

// rejoinAfterRestore continues with the backups while a board is removed. Its newer records must be listed when it is back.
func (u *user) rejoinAfterRestore() {
	board, onBoard := u.gatherData()
	u.removeBoard(board)
	for _, j := range onBoard {
		if j.file.Backup && !j.file.HasCopies() {
			j.giveUpUnsaved()
		}
	}
	u.piccolo("volume restore --all --key recovery.key%s", u.ignoreNewer())
	u.joinBoard(board)
	u.eachJournal(func(j *journal) { j.resumeOn(board) })
}

// restoreWhileCutOff continues elsewhere while a board that the others cannot reach goes on writing. No user has seen those
// records, so they must be listed and raise an alert when the board is back.
func (u *user) restoreWhileCutOff() {
	board, onBoard := u.gatherData()
	u.log("# %s is cut off from the other boards", board)
	reconnect := must(u.site.CutOff(board))
	require(operationEnd, poll(u.ctx, settleLimit, board+" is lost", func() error {
		if n := read[topology.Node](u.world, "nodes/"+board); !n.Lost() {
			return fmt.Errorf("it is %s", n.Status)
		}
		return nil
	}))
	needsUser := func(j *journal) bool { return slices.Contains(onBoard, j) && !j.file.HasCopies() }
	u.eachJournal(func(j *journal) {
		if needsUser(j) {
			j.continueWithout(board)
		}
	})
	u.log("# %s is connected again", board)
	require(harness, reconnect())
	u.nodesReady()
	u.eachJournal(func(j *journal) {
		if needsUser(j) {
			j.awaitUnsavedAlert()
		}
	})
}

// gatherData returns a sub, and the journals whose data it has. Most of them have been moved there since their backup. The
// first board is never chosen, because it stores the backups.
func (u *user) gatherData() (board string, onBoard []*journal) {
	board = u.anyBoard(1)
	if read[topology.Node](u.world, "nodes/"+board).Role == topology.RoleMaster {
		u.piccolo("node promote %s", u.withRole(topology.RoleSub))
		u.piccolo("node demote %s", board)
		u.nodesReady()
		u.piccolo("node ls") // refreshes the laptop's list of masters
	}
	u.eachJournal(func(j *journal) {
		if j.file.Backup {
			j.backUp()
		}
		if j.kind == anonymousData && j.file.Image != "data" && j.file.Image != "parent" {
			f := j.edited()
			f.Image = "data" // after an empty start, the others would write to the container's own layer
			j.deploy(f)
		}
		if j.board() != board && !j.oneIn(4) {
			j.moveTo(board)
		}
	})
	for _, j := range u.journals {
		if !j.retired && j.board() == board {
			onBoard = append(onBoard, j)
		}
	}
	return board, onBoard
}

func (u *user) removeBoard(board string) {
	u.piccolo("node rm %s --yes", board)
	require(operationEnd, poll(u.ctx, settleLimit, board+" is removed", func() error {
		if slices.ContainsFunc(read[[]topology.Node](u.world, "nodes"), func(n topology.Node) bool { return n.Name == board }) {
			return errors.New("it is still listed")
		}
		return nil
	}))
	u.log("# %s leaves the cluster", board)
	require(asExpected, u.site.Leave(board))
}

func (u *user) joinBoard(board string) {
	u.log("# %s joins again", board)
	require(asExpected, u.site.Join(board))
	u.nodesReady()
}

// resumeOn lets a service that waits for its data use the files of a board that has joined again. That gives up nothing.
func (j *journal) resumeOn(board string) {
	for range j.file.Pieces { // each may need a command of its own
		j.failOnFindings()
		if catch(j.awaitRecords) == nil {
			return
		}
		j.piccolo("%s --yes", j.commandToUse(board))
	}
}

// hintedCommand matches a command in a hint that chooses among the versions of the data. The first group is set if the
// hint says that it uses a board's files.
var hintedCommand = regexp.MustCompile("(use the files on [^ ]+ with )?`piccolo (volume (?:move|takeover|restore) [^`]+)`")

// commandToUse returns the first command that the waiting service's reason offers, other than the restore of a backup.
func (j *journal) commandToUse(board string) string {
	d := j.detail()
	reasons := d.Reason
	for _, in := range d.Instances {
		reasons += "\n" + in.Reason
	}
	j.log("# the service waits: %s", strings.ReplaceAll(reasons, "\n", " | "))
	for _, match := range hintedCommand.FindAllStringSubmatch(reasons, -1) {
		usesFiles := match[1] != ""
		if command := match[2]; usesFiles || !strings.HasPrefix(command, "volume restore ") {
			return strings.ReplaceAll(command, "NODE", board)
		}
	}
	fail(operationEnd, "%s is back with the data, but the service neither runs nor says how to use it:\n%s", board, tail(reasons, 12))
	return ""
}

// continueWithout starts the service on another board, with its backup or else without its data.
func (j *journal) continueWithout(board string) {
	writers := j.witnesses[0].Writers()
	j.giveUpUnsaved()
	if j.file.Backup {
		j.piccolo("volume restore %s --key ../cluster/recovery.key --yes%s", j.project, j.ignoreNewer())
	} else {
		j.piccolo("volume move %s %s --no-copy --yes%s", j.ref(j.file.Pieces[1]), j.boardOtherThan(board), j.ignoreNewer())
	}
	require(operationEnd, poll(j.ctx, settleLimit, "the service starts on another board", func() error {
		if j.witnesses[0].Writers() == writers {
			return errors.New("no container has started")
		}
		return nil
	}))
	j.awaitRecords()
}

// awaitUnsavedAlert waits for the alert about records that only an unused version has.
func (j *journal) awaitUnsavedAlert() {
	j.check()
	require(greenIsTrue, poll(j.ctx, settleLimit, "the records of the returned board raise an alert", func() error {
		ofJournal := func(al workload.Alert) bool { return al.App == j.project && isAboutUnsavedWrites(al) }
		if !slices.ContainsFunc(read[[]workload.Alert](j.world, "alerts"), ofJournal) {
			return errors.New("there is none")
		}
		return nil
	}))
}
