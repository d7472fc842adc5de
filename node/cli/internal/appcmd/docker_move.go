package appcmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/dockerhost"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/volume/intake"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
)

// This file runs `piccolo up --from-docker`. dockerhost/DESIGN.md describes the steps.

const (
	fromDockerFlag = "from-docker"
	// maxListings limits the attempts to list a project path whose files come and go.
	maxListings = 3
)

// errVerdictUnknown means that neither side may be chosen yet.
var errVerdictUnknown = errors.New("the app may be running, so Docker stays stopped until a master answers")

// dockerMove is the move of a project from Docker.
type dockerMove struct {
	*Commands
	conn    *client.HTTP
	read    compose.Result
	project *dockerhost.Project
	// root is Docker's data directory, and self the ID of this machine if it is a node.
	root, self string
	// nodes has the node of each service's first instance.
	nodes  map[string]plannedNode
	pieces []*movingPiece
	images []*movingImage

	handover *dockerhost.Handover
	steps    *kit.StepPrinter
	// stopped is when Docker stopped serving. started means that the app was deployed.
	stopped time.Time
	started bool
}

func (a *Commands) deployFromDocker(c *ucli.Context, conn *client.HTTP, args []string) error {
	err := a.checkMayMove(c)
	if err != nil {
		return err
	}
	m := &dockerMove{Commands: a, conn: conn, steps: &kit.StepPrinter{Session: a.Session}}
	if !c.Bool("dry-run") {
		m.handover, err = a.openHandover(c.Context)
		if err != nil {
			return err
		}
		defer m.handover.Close()
	}
	m.read, err = a.readCompose(c, conn, args)
	if err != nil {
		return err
	}
	a.remarks.app = "" // the plan shows all notes
	if err := m.plan(c.Context); err != nil {
		return err
	}
	notes := a.remarks.notes
	if err := m.showPlan(c); err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return nil
	}
	question := "Move " + display.Sanitize(m.project.Name) + " to the cluster?"
	if err := a.Confirm(c, question); err != nil {
		return err
	}

	settled, err := m.run(c)
	m.endStep()
	if err != nil {
		return m.goBack(c.Context, err)
	}
	ctx := context.WithoutCancel(c.Context)
	shown := &remarks{app: m.read.App.Name, notes: notes}
	shown.newNotes(ctx, conn) // the cluster records them, so that the next deploy does not repeat them
	return m.finish(withContext(ctx, c), settled)
}

// withContext returns a copy of c with another context.
func withContext(ctx context.Context, c *ucli.Context) *ucli.Context {
	other := *c
	other.Context = ctx
	return &other
}

func (a *Commands) checkMayMove(c *ucli.Context) error {
	others := []string{"clusters", "pull", "build", "no-deps", "convert-paths"}
	for _, f := range slices.Concat(fromFlags(), fileChoiceFlags()) {
		others = append(others, f.Names()[0])
	}
	for _, name := range others {
		if c.IsSet(name) {
			return api.Invalidf("flag --%s cannot be used with --%s", name, fromDockerFlag)
		}
	}
	if a.IsRoot() {
		return nil
	}
	return &api.Error{
		Kind:    api.KindDenied,
		Message: "only root can read Docker's volumes, and start Docker's containers again after a power cut",
		Hint:    "run `" + a.moveCommand() + "`",
	}
}

// moveCommand returns the command that moves a project. A login is in the user's home directory, which -E keeps.
func (a *Commands) moveCommand() string {
	if a.Remote {
		return "sudo -E piccolo up --" + fromDockerFlag
	}
	return "sudo piccolo up --" + fromDockerFlag
}

func (m *dockerMove) record() clusterRecord {
	inPlace := m.names(func(p *movingPiece) bool { return p.inPlace })
	return clusterRecord{Target: m.Dialed, Parts: m.parts(), InPlace: inPlace}
}

func (m *dockerMove) step(text string) { m.steps.Show(op.Progress{Text: text}) }

// endStep ends the line of the current step, so that other output can follow.
func (m *dockerMove) endStep() { m.step("") }

// run does all steps after the user's consent. It returns once the app is running.
func (m *dockerMove) run(c *ucli.Context) (api.AppDetail, error) {
	ctx := c.Context
	record, _ := json.Marshal(m.record()) // cannot fail
	journal := dockerhost.Journal{App: m.read.App.Name, Cluster: record, Docker: m.project.Engine.Host, Root: m.root}
	if err := m.handover.Begin(ctx, journal); err != nil {
		return api.AppDetail{}, err
	}
	if err := m.prepareImages(ctx); err != nil {
		return api.AppDetail{}, err
	}
	if err := m.pushLayers(ctx, m.conn, &m.read); err != nil {
		return api.AppDetail{}, err
	}
	m.read.Layered = nil
	if err := m.copyData(ctx); err != nil {
		return api.AppDetail{}, err
	}
	request := intake.IntakeRequest{App: journal.App, Parts: m.parts()}
	if _, err := intake.Commit.Call(ctx, m.conn, request); err != nil {
		return api.AppDetail{}, err
	}
	return m.start(c)
}

// copyData stages the files, and stops Docker's containers just before the last changes.
func (m *dockerMove) copyData(ctx context.Context) error {
	var sources []transfer.Source
	for _, p := range m.pieces {
		if p.copies() {
			source := transfer.Source{Path: p.Source, Name: p.fileName(), Upload: m.uploader(ctx, p)}
			sources = append(sources, source)
		}
	}
	for _, w := range m.copiedPaths() {
		m.step("reading " + w.Source)
		_ = m.list(w) // the last listing reads whatever this one has missed
	}

	stop := func() error {
		m.stopped = time.Now()
		m.step("stopping Docker's containers")
		if err := m.handover.Stop(ctx, m.project); err != nil {
			return err
		}
		m.step("copying what has changed")
		return nil
	}
	err := transfer.Send(ctx, sources, stop)
	if errors.Is(err, transfer.ErrStillWritten) {
		return api.Conflictf("a program outside the project's containers keeps changing its files").
			WithHint("stop that program, and try again")
	}
	if err != nil {
		return err
	}
	return m.recordDeliveries(ctx)
}

// uploader returns Source.Upload for a piece.
func (m *dockerMove) uploader(ctx context.Context, p *movingPiece) func(io.Reader) error {
	sent := byteCounter{steps: m.steps}
	sent.progress = op.Progress{Text: "copying " + p.Name + " to " + p.node.Name, Total: p.contents.Bytes}
	return func(archive io.Reader) error {
		dockerServes := m.stopped.IsZero()
		if dockerServes {
			archive = io.TeeReader(archive, &sent)
		}
		if err := intake.Upload(ctx, m.conn, m.read.App.Name, p.part, p.staged, archive); err != nil {
			return fmt.Errorf("cannot copy %s to %s: %w", p.Name, p.node.Name, err)
		}
		p.staged = true
		return nil
	}
}

// byteCounter shows the bytes that are written to it as progress.
type byteCounter struct {
	steps    *kit.StepPrinter
	progress op.Progress
}

func (b *byteCounter) Write(data []byte) (int, error) {
	b.progress.Done += int64(len(data))
	b.steps.Show(b.progress)
	return len(data), nil
}

// pieceOf returns the piece of a project path if that is copied, or else nil.
func (m *dockerMove) pieceOf(w *compose.Writable) *movingPiece {
	for _, p := range m.pieces {
		if p.copies() && p.Path == workload.OwnPath(m.read.App.Name, w.Name) {
			return p
		}
	}
	return nil
}

func (m *dockerMove) copiedPaths() (paths []*compose.Writable) {
	for i := range m.read.Writable {
		w := &m.read.Writable[i]
		if m.pieceOf(w) != nil {
			paths = append(paths, w)
		}
	}
	return paths
}

// list lists the files of a project path, and starts over if one of them vanishes meanwhile.
func (m *dockerMove) list(w *compose.Writable) (err error) {
	for range maxListings {
		err = w.ListCopied(time.Now())
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	return err
}

// recordDeliveries makes the copy of each project path count as the delivery of the project's files.
func (m *dockerMove) recordDeliveries(ctx context.Context) error {
	for _, w := range m.copiedPaths() {
		if err := m.list(w); err != nil {
			continue // a later deploy cannot list it either, and then says why it delivers no edits
		}
		p := m.pieceOf(w)
		p.part.Delivery = w.Files.Digest()
		var archive bytes.Buffer
		if err := transfer.WriteDelivered(&archive, w.Files); err != nil {
			return err
		}
		upload := m.uploader(ctx, p)
		if err := upload(&archive); err != nil {
			return err
		}
		m.read.Deliver(*w, p.part.Delivery, false, "")
	}
	m.read.Writable = nil // the deploy has nothing left to compare
	return nil
}

// start deploys the app, and waits until it runs.
func (m *dockerMove) start(c *ucli.Context) (api.AppDetail, error) {
	m.step("starting the app")
	m.endStep()
	if err := c.Context.Err(); err != nil {
		return api.AppDetail{}, err
	}
	if err := m.handover.Deploying(); err != nil {
		return api.AppDetail{}, err
	}
	// An interrupted request could create the app after the way back has found none.
	uninterrupted := withContext(context.WithoutCancel(c.Context), c)
	d, err := m.deployProject(uninterrupted, m.conn, m.read)
	if err != nil {
		return api.AppDetail{}, err
	}
	m.started = true

	settled, err := m.awaitVerdict(c.Context, m.conn, d)
	if errors.Is(err, errDetached) {
		return settled, err
	}
	if err != nil {
		return m.recheckApp(c.Context, d.App, err)
	}
	failure := SettledError(settled)
	if failure != nil && !hasTakenOver(settled.AppStatus) {
		// The usual hint does not apply, because the app is about to be removed.
		return settled, api.Classify(failure).WithHint("fix the cause, and try again")
	}
	return settled, nil
}

// recheckApp asks for the app once more, after the wait for its verdict has ended with an error. The app may be running
// although its status has not arrived, and may have accepted writes. If it has not taken over, the error stands.
func (m *dockerMove) recheckApp(ctx context.Context, app string, cause error) (api.AppDetail, error) {
	now, err := m.conn.App(context.WithoutCancel(ctx), app)
	if err == nil && hasTakenOver(now.Value.AppStatus) {
		return now.Value, nil
	}
	unanswered := err != nil && !kit.NotFound(err)
	interrupted := ctx.Err() != nil
	if unanswered && !interrupted {
		return api.AppDetail{}, fmt.Errorf("%w: %w", errVerdictUnknown, err)
	}
	return api.AppDetail{}, cause
}

// goBack lets Docker serve again after a failure, even if the user has interrupted the command. It returns the error
// for the user.
func (m *dockerMove) goBack(ctx context.Context, cause error) error {
	if errors.Is(cause, errVerdictUnknown) {
		return api.Unavailablef("%s", cause.Error()).WithHint("%s", unsettledHint())
	}
	dockerWasStopped := len(m.handover.Journal.Stopped) > 0
	if dockerWasStopped {
		m.step("going back to Docker")
		m.endStep()
	}
	cluster := movedTo{
		Commands:       m.Commands,
		clusterRecord:  m.record(),
		conn:           m.conn,
		app:            m.read.App.Name,
		discardTimeout: shortDiscard,
	}
	err := m.handover.GoBack(context.WithoutCancel(ctx), cluster)

	if ctx.Err() != nil { // whichever request has noticed it
		cause = fmt.Errorf("the move of %s was %w", m.project.Name, context.Canceled)
	}
	e := *kit.Classify(cause)
	switch {
	case err != nil:
		e.Message += "\nGoing back to Docker has failed too: " + err.Error()
		e.Hint = unsettledHint()
		return &e
	case dockerWasStopped:
		m.Notef("Docker serves %s again.", display.Sanitize(m.project.Name))
	default:
		m.Notef("Docker's containers and data are unchanged.")
	}
	if m.started {
		cluster.printWhereWritesAre()
	}
	return &e
}

// finish ends a move whose app is running, and says what is left in Docker.
func (m *dockerMove) finish(c *ucli.Context, settled api.AppDetail) error {
	downtime := time.Since(m.stopped)
	journal := m.handover.Journal
	if err := m.handover.Finish(c.Context); err != nil { // the guard finds the app running, and tries again
		m.remarks.warn("cannot delete the record of the move: " + err.Error())
	}
	verdict := m.printSettled(c, m.conn, settled)
	m.remarks.notes = nil // the plan has shown them
	m.printRemarks(c.Context, m.conn)

	m.Notef("")
	if len(journal.Stopped) > 0 {
		m.Notef("Docker's containers are stopped, and do not start at boot.")
	}
	wasServing := slices.ContainsFunc(journal.Stopped, func(s dockerhost.Stopped) bool { return s.Ran })
	if wasServing {
		// The app already serves while its rollout is still being watched.
		m.Notef("The project was down for at most %s.", downtime.Round(100*time.Millisecond))
	}
	if inPlace := m.record().InPlace; inPlace != "" {
		m.Notef("The app uses %s in place. Do not delete that: Docker has no other copy.", inPlace)
	}
	m.printWayBack(journal)
	m.printWhatMayBeDeleted()
	return verdict
}

func (m *dockerMove) printWayBack(journal dockerhost.Journal) {
	start := "start"
	if len(journal.Stopped) == 0 { // Docker has no containers to start
		start = "up -d"
	}
	commands := []string{
		"piccolo down " + m.read.App.Name,
		"docker compose -p " + m.project.Name + " " + start,
	}
	commands = append(commands, journal.RestoreCommands()...)

	m.Notef("To go back to Docker, with its copy of the data from before the move:")
	for _, command := range commands {
		m.Notef("  %s", display.Sanitize(command))
	}
}

func (m *dockerMove) printWhatMayBeDeleted() {
	m.Notef("Once the app has a backup, you may delete Docker's copy:")
	m.Notef("  docker compose -p %s down", display.Sanitize(m.project.Name))

	// The volumes are named, because `down --volumes` would also delete those that only Docker has.
	var volumes []string
	for _, p := range m.pieces {
		if p.copies() && p.Volume != "" {
			volumes = append(volumes, display.Sanitize(p.Volume))
		}
	}
	if len(volumes) > 0 {
		m.Notef("  docker volume rm %s", strings.Join(volumes, " "))
	}

	paths := m.names(func(p *movingPiece) bool { return p.copies() && p.Path != "" })
	if paths != "" {
		m.Notef("The app no longer uses this machine's %s.", paths)
	}
}

// names lists the pieces that match.
func (m *dockerMove) names(match func(*movingPiece) bool) string {
	var names []string
	for _, p := range m.pieces {
		if match(p) {
			names = append(names, display.Sanitize(p.Name))
		}
	}
	return strings.Join(names, ", ")
}
