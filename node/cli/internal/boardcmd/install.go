package boardcmd

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	ucli "github.com/urfave/cli/v2"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/feature/install/provision"
	"piccolo.io/piccolo/topology"
)

// BoardsUsage is the synopsis of a list of boards.
const BoardsUsage = "[NAME=][USER@]HOST[:PORT]…"

// ProvisionFlags returns the flags of the commands that log in to boards over SSH.
func ProvisionFlags() []ucli.Flag {
	return append([]ucli.Flag{
		&ucli.StringFlag{
			Name:    "file",
			Aliases: []string{"f"},
			Usage:   "`FILE` that lists the boards, each with address, name, role, labels",
		},
		&ucli.StringSliceFlag{Name: "label", Usage: "label for every board as `KEY=VALUE`; may be repeated"},
		&ucli.StringFlag{Name: "storage", Usage: "keep each new node's storage on the disk that is mounted at `DIR`"},
		&ucli.BoolFlag{
			Name:  "dry-run",
			Usage: "inspect the boards and show what would be done without changing anything",
		},
		&ucli.StringFlag{Name: "identity", Aliases: []string{"i"}, Usage: "SSH private key `FILE`"},
		&ucli.StringFlag{Name: "ssh-config", Usage: "SSH configuration `FILE`", DefaultText: "~/.ssh/config"},
		&ucli.StringFlag{
			Name:        "sudo-password-file",
			Usage:       "read the boards' sudo password from `FILE`; - for standard input",
			DefaultText: "prompt",
		},
	}, releaseFlags()...)
}

// InstallCommand returns `piccolo install`.
func (a *Commands) InstallCommand() kit.Command {
	return kit.Command{
		Path:     "install",
		Synopsis: BoardsUsage,
		Usage:    "create a cluster from new boards over SSH",
		Help: "Connects to each board with your ssh client, installs Podman and piccolo, " +
			"reboots the board if necessary, and makes the first board the master. " +
			"Then logs this machine in to the cluster and moves the recovery key here. " +
			"A failure on one board does not stop the others; run the same command again to resume. " +
			"Existing nodes are never reset or upgraded.",
		Examples: []string{"piccolo install pi@10.0.0.11 pi@10.0.0.12 pi@10.0.0.13",
			"piccolo install --masters 3 kitchen=pi@10.0.0.11 hall=pi@10.0.0.12 attic=pi@10.0.0.13",
			"piccolo install -f boards.yaml --dry-run"},
		Flags: append(ProvisionFlags(),
			&ucli.IntFlag{
				Name:        "masters",
				Usage:       "`NUMBER` of masters; the first boards listed become masters",
				DefaultText: "1",
			},
			&ucli.StringFlag{Name: "cluster", Usage: "`NAME` of the cluster", DefaultText: "piccolo"},
		),
		Local: a.install,
	}
}

func (a *Commands) install(c *ucli.Context) error {
	if c.IsSet("masters") && c.Int("masters") < 1 {
		return api.Invalidf("flag --masters: must be at least 1")
	}
	cluster, err := nameFlag(c, "cluster")
	if err != nil {
		return err
	}
	if a.ContextsPath() == "" {
		return api.Invalidf("cannot save the login and the recovery key: HOME is not set")
	}
	known, err := a.ReadContexts()
	if err != nil {
		return err
	}
	o, err := a.provisionOptions(c, c.Args().Slice())
	if err != nil {
		return err
	}
	var cleanup func()
	o.Release, cleanup, err = a.installRelease(c)
	defer cleanup()
	if err != nil {
		return err
	}
	o.Name = cluster
	o.Network = c.String("network")
	o.Masters = c.Int("masters")
	o.KnowsClusters = len(known.Contexts) > 0
	o.KeyDir = a.ConfigDir()
	var answer InstallOutput
	o.Login = func(ctx context.Context, cluster string, m *provision.Master) (err error) {
		answer.Context, err = a.loginThrough(ctx, cluster, m)
		return err
	}
	if answer.Report, err = provision.Run(c.Context, o); err != nil {
		return err
	}
	return a.printInstalled(answer)
}

// AddNodes installs Piccolo on the boards in the arguments, and joins them to the current cluster.
func (a *Commands) AddNodes(c *ucli.Context) error {
	o, err := a.provisionOptions(c, c.Args().Slice())
	if err != nil {
		return err
	}
	var cleanup func()
	o.Release, cleanup, err = a.installRelease(c)
	defer cleanup()
	if err != nil {
		return err
	}
	return a.Connect(c, func(conn *client.HTTP) error {
		st, err := conn.Status(c.Context)
		if err == nil {
			_, err = conn.Tokens(c.Context) // check the permission to add nodes before changing any board
		}
		if err != nil {
			return err
		}
		o.Join = joinable{conn}
		o.JoinID = st.Value.Cluster.ID
		o.Name = st.Value.Cluster.Name
		report, err := provision.Run(c.Context, o)
		if err != nil {
			return err
		}
		return a.printInstalled(InstallOutput{Report: report})
	})
}

// joinable adapts the API client to provision.Cluster.
type joinable struct{ *client.HTTP }

func (j joinable) Nodes(ctx context.Context) ([]topology.Node, error) {
	nodes, err := j.HTTP.Nodes(ctx)
	return nodes.Value, err
}

// provisionOptions parses the flags and arguments shared by the commands that log in to boards.
func (a *Commands) provisionOptions(c *ucli.Context, addresses []string) (o provision.Options, err error) {
	connects := c.Command.Name == "add" || c.Command.Name == "replace"
	for _, s := range settings.Table() {
		usedByCommand := s.Name == "network" && c.Command.Name == "install" || s.Name == "run-dir" && connects
		if s.Node && c.IsSet(s.Name) && !usedByCommand {
			return o, api.Invalidf("flag --%s is not passed to the boards", s.Name).
				WithHint("set it in /etc/piccolo/piccolo.yaml on each board")
		}
	}
	if o.Boards, err = a.listedBoards(c, addresses); err != nil {
		return o, err
	}
	if len(o.Boards) == 0 {
		return o, api.Invalidf("%s: no boards specified", c.Command.HelpName).
			WithHint("list the boards, as in pi@10.0.0.11 pi@10.0.0.12, or use -f boards.yaml; " +
				"on the board itself, run `piccolo init` or `piccolo join`")
	}
	for _, f := range [][2]string{{"identity", "-i"}, {"ssh-config", "-F"}} {
		if c.IsSet(f[0]) {
			if _, err := os.Stat(c.String(f[0])); err != nil {
				return o, api.Invalidf("flag --%s: %w", f[0], err)
			}
			o.SSH = append(o.SSH, f[1], c.String(f[0]))
		}
	}
	if c.IsSet("sudo-password-file") {
		text, err := a.ReadText(c.String("sudo-password-file"))
		if err != nil {
			return o, err
		}
		line, _, _ := bytes.Cut(text, []byte("\n"))
		o.SudoPassword = strings.TrimSuffix(string(line), "\r")
	}
	if in, ok := a.Streams.In.(*os.File); ok && a.IsTerminal(in) {
		o.AskPassword = func(ctx context.Context, address string) (string, error) {
			return a.askSudoPassword(ctx, in, address)
		}
	}
	o.DryRun = c.Bool("dry-run")
	o.Progress = a.boardProgress(o.Boards)
	return o, nil
}

// listedBoards returns the boards from --file and the arguments, with --label, --role and --storage applied as
// defaults.
func (a *Commands) listedBoards(c *ucli.Context, addresses []string) (boards []provision.Board, err error) {
	if c.IsSet("file") {
		text, err := a.ReadFile(c.String("file"))
		if err != nil {
			return nil, err
		}
		if boards, err = provision.ParseFile(c.String("file"), text); err != nil {
			return nil, err
		}
	}
	for _, word := range addresses {
		if ext := filepath.Ext(word); ext == ".yaml" || ext == ".yml" {
			return nil, api.Invalidf("invalid board %q", topology.Shorten(word)).
				WithHint("use -f to read the boards from a file")
		}
		b, err := provision.ParseBoard(word)
		if err != nil {
			return nil, err
		}
		boards = append(boards, b)
	}
	role := topology.Role(c.String("role"))
	if c.IsSet("role") && !role.Valid() {
		return nil, api.Invalidf("flag --role: invalid role %q: must be sub or master", topology.Shorten(string(role)))
	}
	common, _, err := kit.ParseLabels(c.StringSlice("label"), false)
	if err != nil {
		return nil, err
	}
	for i, b := range boards {
		labels := maps.Clone(common)
		maps.Copy(labels, b.Labels)
		boards[i].Labels = labels
		boards[i].Role = cmp.Or(b.Role, role)
		boards[i].Storage = cmp.Or(b.Storage, c.String("storage"))
	}
	return boards, nil
}

// askSudoPassword prompts for a password. Unlike a plain terminal read, it returns when ctx is canceled.
func (a *Commands) askSudoPassword(ctx context.Context, in *os.File, address string) (string, error) {
	state, err := term.GetState(int(in.Fd()))
	if err != nil {
		return "", fmt.Errorf("cannot read the password: %w", err)
	}
	fmt.Fprintf(a.Streams.Err, "Password for sudo on %s (also used for the remaining boards): ", address)
	defer a.Notef("")
	var password []byte
	read := make(chan error, 1)
	go func() {
		var err error
		password, err = term.ReadPassword(int(in.Fd()))
		read <- err
	}()
	select {
	case err := <-read:
		return string(password), err
	case <-ctx.Done():
		return "", errors.Join(ctx.Err(), term.Restore(int(in.Fd()), state))
	}
}

// boardProgress returns a function that prints each step. It is silent if the output is JSON and stderr is not a
// terminal.
func (a *Commands) boardProgress(boards []provision.Board) func(address, text string) {
	width := 0
	for _, b := range boards {
		width = max(width, len(b.Address))
	}
	return func(address, text string) {
		if a.Format() != "json" || a.IsTerminal(a.Streams.Err) {
			a.Notef("%-*s  %s", width, address, display.Sanitize(api.Words(text)))
		}
	}
}

// InstallOutput is the output of `piccolo install -o json` and `piccolo node add -o json`.
type InstallOutput struct {
	provision.Report
	// Context is the new current context.
	Context *kit.ContextLine `json:"context,omitempty"`
}

func (a *Commands) printInstalled(answer InstallOutput) error {
	if err := a.Print(answer, func(w io.Writer) { a.InstallPage(w, answer) }); err != nil {
		return err
	}
	if f := answer.FirstFailure(); f != nil {
		return kit.ExitCode(f.Kind.Codes().Exit)
	}
	return nil
}

// InstallPage writes the result of an installation as text.
func (a *Commands) InstallPage(w io.Writer, answer InstallOutput) {
	colors := map[provision.State]display.Color{
		provision.StateReady:   display.Green,
		provision.StateWaiting: display.Yellow,
		provision.StateRefused: display.Red,
		provision.StateFailed:  display.Red,
	}
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"BOARD", "NODE", "ROLE", "STATE", "SYSTEM"},
		Tint: map[int]func(string) display.Color{
			3: func(s string) display.Color { return colors[provision.State(s)] },
		},
	}
	for _, b := range answer.Boards {
		g.Add(b.Address, b.Name, string(b.Role), string(b.State), b.System)
	}
	fmt.Fprintln(w)
	g.Write(w)
	boards := writeSharedWarnings(w, answer.Boards)
	for _, b := range boards {
		var lines []string
		if answer.DryRun {
			for _, step := range b.Steps {
				lines = append(lines, "would "+step)
			}
		}
		paragraph(w, b.Address+":\n", "  ", append(lines, problemLines(b.Warnings, b.Failure)...))
	}
	lines := problemLines(answer.Warnings, nil)
	for _, f := range answer.Failures {
		lines = append(lines, problemLines(nil, &f)...)
	}
	if c := answer.Context; c != nil {
		lines = append(lines, loginLine(c))
	}
	if answer.RecoveryKey != "" {
		lines = append(lines, fmt.Sprintf("The recovery key was moved to %s. "+
			"Copy it to a second safe place: backups cannot be decrypted without it.", answer.RecoveryKey))
	}
	switch {
	case answer.DryRun:
		lines = append(lines, "Nothing was changed.")
	case slices.ContainsFunc(answer.Boards, func(b provision.Outcome) bool { return b.Failure != nil }):
		lines = append(lines, "Some boards are not ready. Run the same command again to resume.")
	case answer.Context != nil:
		lines = append(lines, "Next, run `piccolo deploy` to deploy a Compose file.")
	}
	paragraph(w, "", "", lines)
}

func loginLine(c *kit.ContextLine) string {
	return fmt.Sprintf("Logged in to cluster %s at %s; the current context is %s.", c.Cluster, c.Server, c.Name)
}

func problemLines(warnings []string, f *provision.Failure) (lines []string) {
	for _, warning := range warnings {
		lines = append(lines, "Warning: "+warning)
	}
	if f != nil {
		lines = append(lines, "Error: "+f.Detail)
	}
	if f != nil && f.Hint != "" {
		lines = append(lines, "Hint: "+f.Hint)
	}
	return lines
}

// paragraph writes head and lines, or nothing if there are no lines.
func paragraph(w io.Writer, head, indent string, lines []string) {
	if len(lines) > 0 {
		fmt.Fprint(w, "\n"+head)
	}
	for _, line := range lines {
		fmt.Fprintln(w, indent+display.Sanitize(line))
	}
}
