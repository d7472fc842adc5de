package appcmd

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"io"
	"net"
	"path"
	"runtime"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/dockerhost"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cluster/datadir"
	"piccolo.io/piccolo/node/feature/volume/intake"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
)

// This file plans a move from Docker, and changes nothing.

type plannedNode struct{ ID, Name, Arch string }

// movingPiece is a piece of Docker's data, and what becomes of it.
type movingPiece struct {
	dockerhost.Piece
	node plannedNode
	part intake.IntakePart
	// contents is measured only for a copy.
	contents dockerhost.Contents
	// plan is for the user. It is empty for a piece inside another one.
	plan string
	// located means that the piece ties its services to the node, and inPlace that they use Docker's own files.
	located, inPlace bool
	// staged means that the first upload has succeeded.
	staged bool
}

func (p *movingPiece) copies() bool { return p.part.Staging != "" }

// fileName returns the name that a single file has on the node.
func (p *movingPiece) fileName() string { return path.Base(p.Path) }

// parts returns what the cluster is to commit.
func (m *dockerMove) parts() (parts []intake.IntakePart) {
	for _, p := range m.pieces {
		if p.located {
			parts = append(parts, p.part)
		}
	}
	return parts
}

func (m *dockerMove) plan(ctx context.Context) (err error) {
	if err := m.findProject(ctx); err != nil {
		return err
	}
	if m.root, err = m.project.Root(ctx); err != nil {
		return err
	}
	if member, err := datadir.ReadMembership(m.NodeOptions().WithDefaults().DataDir); err == nil {
		m.self = member.ID
	}
	pieces, err := m.project.Pieces()
	if err != nil {
		return err
	}
	if err := m.chooseNodes(ctx, pieces); err != nil {
		return err
	}

	request := intake.IntakeRequest{App: m.read.App.Name}
	for _, piece := range pieces {
		p := &movingPiece{Piece: piece, node: m.nodes[piece.Services[0]]}
		if p.Omitted != "" {
			p.plan = "not copied: " + p.Omitted
		} else {
			p.part = partOf(piece, p.node.ID)
			request.Parts = append(request.Parts, p.part)
		}
		m.pieces = append(m.pieces, p)
	}
	m.listImages()
	for _, image := range m.images {
		request.Images = append(request.Images, image.name)
	}
	survey, err := intake.Survey.Call(ctx, m.conn, request)
	if err != nil {
		return err
	} else if len(survey.Places) != len(request.Parts) || len(survey.Images) != len(request.Images) {
		return api.Unavailablef("the master's answer is incomplete")
	}
	if err := m.planImages(ctx, survey.Images); err != nil {
		return err
	}
	return m.planPieces(ctx, survey.Places)
}

func (m *dockerMove) findProject(ctx context.Context) (err error) {
	name := m.read.App.Name
	if m.read.Selected != nil {
		return api.Invalidf("flag --%s moves a whole project", fromDockerFlag).WithHint("omit the services")
	}
	if _, err := m.conn.App(ctx, name); err == nil {
		return api.Conflictf("app %s already exists in the cluster", name).
			WithHint("to update it, run `piccolo up`; to replace it with Docker's project and data, "+
				"run `piccolo down %s` first", name)
	} else if !kit.NotFound(err) {
		return err
	}
	if m.project, err = dockerhost.Find(ctx, dockerhost.Engines(m.Env.Lookup), m.read); err != nil {
		return err
	}
	if !m.project.Exists() {
		return api.NotFoundf("Docker has no container or volume of project %s on this machine", m.project.Name).
			WithHint("run this command on the Docker host; `docker compose ls --all` lists its projects, " +
				"and -p selects one")
	}
	if strays := m.project.Strays(); len(strays) > 0 {
		return api.Conflictf("Docker also runs %s for this project, which the app would lack",
			strings.Join(strays, ", ")).
			WithHint("add the --profile or -f that Docker Compose has used, or run `docker stop %s`",
				strings.Join(strays, " "))
	}
	return nil
}

func partOf(piece dockerhost.Piece, node string) intake.IntakePart {
	part := intake.IntakePart{Node: node, Key: piece.Key, Path: piece.Path, File: piece.File}
	switch piece.Kind {
	case dockerhost.NamedVolume:
		part.Volume = piece.Key
		part.Labels = piece.Definition.Labels
	case dockerhost.AnonymousVolume:
		id := make([]byte, 32) // as Podman names them
		rand.Read(id)
		part.Volume = hex.EncodeToString(id)
		part.Service = piece.Services[0]
		part.Target = piece.Target
	}
	return part
}

// chooseNodes asks the scheduler where the services would start.
func (m *dockerMove) chooseNodes(ctx context.Context, pieces []dockerhost.Piece) error {
	plain := m.read
	plain.App.Protections = nil // a protected volume is created where its files are
	d, err := m.preview(ctx, m.conn, plain)
	if err != nil {
		return err
	} else if len(d.Missing) > 0 {
		return api.Invalidf("%s", workload.NotThere(d.App, d.Missing))
	}
	m.warnings(d.Notes)
	m.addAnonymousVolumeNotes(api.AppDetail{Spec: plain.App})
	nodes, err := m.conn.Nodes(ctx)
	if err != nil {
		return err
	}

	m.nodes = map[string]plannedNode{}
	for _, s := range m.read.App.Services {
		start, _ := firstStart(d, s.Name) // a global service has no first instance
		for _, n := range nodes.Value {
			if n.ID == start.To {
				m.nodes[s.Name] = plannedNode{ID: n.ID, Name: n.Name, Arch: n.Platform.Arch}
			}
		}
	}
	for _, waiting := range d.Pending {
		if waiting.App == d.App {
			return api.Conflictf("no node would start %s: %s", waiting.ID, waiting.Reason)
		}
	}
	return m.gather(pieces)
}

// gather puts the services that share files on one node, as they were under Docker.
func (m *dockerMove) gather(pieces []dockerhost.Piece) error {
	for _, group := range dockerhost.Groups(pieces) {
		chosen := plannedNode{}
		var pinned []string
		for _, name := range group {
			node := m.nodes[name]
			if m.read.App.Service(name).Placement.Node == "" {
				chosen = cmp.Or(chosen, node)
				continue
			}
			if len(pinned) > 0 && node != chosen {
				return api.Conflictf("services %s and %s share files, but are pinned to different nodes",
					pinned[0], name)
			}
			pinned = append(pinned, name)
			chosen = node
		}
		if chosen.ID == "" {
			return api.Conflictf("no node would start service %s, so its data has nowhere to go", group[0]).
				WithHint("give it an instance, or list its paths in x-piccolo: {disposable: […]}")
		}
		for _, name := range group {
			m.nodes[name] = chosen
		}
	}
	return nil
}

// planPieces decides what becomes of each piece. places has an entry for those that are not omitted.
func (m *dockerMove) planPieces(ctx context.Context, places []intake.IntakePlace) error {
	needs := map[string]transfer.Space{}
	for _, p := range m.pieces {
		if p.Omitted != "" {
			continue
		}
		there := places[0]
		places = places[1:]
		if err := m.planPiece(p, there.Holds); err != nil {
			return err
		} else if !p.copies() {
			continue
		}

		var err error
		if p.contents, err = p.Measure(ctx); err != nil {
			return err
		}
		if err := m.checkCopyable(ctx, p); err != nil {
			return err
		}
		needs[p.node.ID] = needs[p.node.ID].Plus(transfer.Space{Bytes: p.contents.Bytes, Files: p.contents.Files})
		room := transfer.Usage{Free: there.Free, FreeFiles: there.FreeFiles}
		if err := room.CheckRoom("on node "+p.node.Name, needs[p.node.ID], transfer.Reserve); err != nil {
			return err
		}
	}
	return nil
}

// planPiece decides what becomes of a piece, after those that contain it. holds is what its node has in its place.
func (m *dockerMove) planPiece(p *movingPiece, holds string) error {
	isHostPath := p.Kind == dockerhost.HostPath
	outer := slices.IndexFunc(m.pieces, func(o *movingPiece) bool {
		return o != p && o.copies() && workload.PathWithin(p.Path, o.Path)
	})
	switch {
	case outer >= 0 && !workload.PathWithin(p.Source, m.pieces[outer].Source):
		return api.Conflictf("%s leads to %s, so the copy of %s would lack its files",
			p.Name, p.Source, m.pieces[outer].Name).
			WithHint("mount %s instead of the symbolic link", p.Source)
	case outer >= 0:
		p.located = true
	case isHostPath && p.node.ID == m.self:
		p.plan = "used in place on " + p.node.Name
		p.inPlace = true
		isUnpinned := func(service string) bool { return m.read.App.Service(service).Placement.Node == "" }
		p.located = slices.ContainsFunc(p.Services, isUnpinned)
	case isHostPath && p.OnShare() && holds == intake.Nothing:
		return api.Conflictf("%s is on a file server, which node %s has not mounted there", p.Name, p.node.Name).
			WithHint("mount it on the nodes, or pin %s to a node that has it", p.Services[0])
	case isHostPath && p.OnShare():
		p.plan = "used in place on its file server"
		p.inPlace = true
	case holds == intake.Shared:
		p.plan = "not copied: the app shares the one that another app uses in the cluster"
	case holds == intake.Foreign && p.Written:
		return api.Conflictf("node %s already has other files at %s", p.node.Name, p.Name).
			WithHint("move them away, or pin %s to another node with x-piccolo: {pin: NODE}", p.Services[0])
	case holds == intake.Foreign:
		p.plan = "not copied: " + p.node.Name + " has its own"
	default:
		p.plan = "copied to " + p.node.Name
		if isHostPath {
			p.plan = "copied to the same path on " + p.node.Name
		}
		if holds == intake.Leftover {
			p.plan += ", whose present files become an old copy"
		}
		p.located = true
		p.part.Staging = rand.Text()[:10]
	}
	return nil
}

// checkCopyable returns an error if the copy of a piece would be of no use, or would miss later writes.
func (m *dockerMove) checkCopyable(ctx context.Context, p *movingPiece) error {
	if writer := m.project.OtherWriter(p.Piece); writer != "" {
		return api.Conflictf("container %s also writes to %s, but is not part of this project", writer, p.Name).
			WithHint("run `docker stop %s` first; it would go on writing to Docker's copy", writer)
	}
	if !p.contents.PostgreSQL {
		return nil
	}
	service := p.Services[0]
	image, err := m.project.ImageOf(ctx, service, m.read.App.Service(service).Spec.Image, m.isBuilt(service))
	if err != nil {
		return err
	}
	return p.CheckPortable(cmp.Or(image.Architecture, runtime.GOARCH), p.node.Name, p.node.Arch)
}

// planRow is a line of the plan.
type planRow struct {
	Kind  string `json:"kind"`
	Name  string `json:"name"`
	Bytes int64  `json:"bytes,omitempty"`
	Plan  string `json:"plan"`
}

func (m *dockerMove) planRows() []planRow {
	rows := []planRow{}
	for _, p := range m.pieces {
		if p.plan != "" {
			rows = append(rows, planRow{Kind: string(p.Kind), Name: p.Name, Bytes: p.contents.Bytes, Plan: p.plan})
		}
	}
	for _, image := range m.images {
		rows = append(rows, image.row())
	}
	for _, s := range m.read.App.Services {
		for _, port := range s.Spec.Ports {
			where := "served by every node"
			hasAddress := port.HostIP != "" && !net.ParseIP(strings.Trim(port.HostIP, "[]")).IsUnspecified()
			if port.OwnNode || hasAddress || port.HostPort == 22 || port.HostPort == 53 {
				where = "served by " + cmp.Or(m.nodes[s.Name].Name, "the nodes of "+s.Name)
			}
			name := fmt.Sprintf("%d/%s", port.HostPort, cmp.Or(port.Protocol, "tcp"))
			if port.HostPort != 0 {
				rows = append(rows, planRow{Kind: "port", Name: name, Plan: where})
			}
		}
	}
	return rows
}

// showPlan prints the plan and its notes. The plan is the result of a dry run, and otherwise part of the question.
func (m *dockerMove) showPlan(c *ucli.Context) (err error) {
	rows := m.planRows()
	g := &kit.Grid{Session: m.Session, Head: []string{"KIND", "NAME", "SIZE", "PLAN"}}
	for _, row := range rows {
		size := ""
		if row.Bytes > 0 {
			size = display.Size(row.Bytes)
		}
		g.Add(row.Kind, row.Name, size, row.Plan)
	}
	if c.Bool("dry-run") {
		err = m.Print(rows, func(w io.Writer) { g.Write(w) })
	} else {
		g.Write(m.Streams.Err)
	}

	r := m.remarks
	r.note("files that a container has written outside its volumes and mounts stay in Docker")
	hasPorts := slices.ContainsFunc(rows, func(row planRow) bool { return row.Kind == "port" })
	if hasPorts && m.self == "" {
		r.note("this machine is not a node, so clients must use a node's address after the move")
	}
	isMirrored := func(d workload.Data) bool { return d.Protection.Copies != nil }
	if slices.ContainsFunc(m.read.App.Data(), isMirrored) {
		r.warn("data with `copies` is copied once more while the project is down; add them after the move instead")
	}
	if dockerhost.SystemGuard() == nil {
		r.warn("this machine has no systemd: if the command is killed or the power fails, run it again to start Docker")
	}
	m.Notef("")
	m.printRemarks(c.Context, m.conn)
	m.remarks = &remarks{}

	m.Notef("")
	if m.project.Runs() {
		m.Notef("Docker serves until the data is copied. Then its containers stop, and the app starts.")
	}
	m.Notef("Nothing is deleted from Docker. If the move fails, its containers run as before.")
	return err
}
