package volume

import (
	"cmp"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/google/renameio/v2"
	"github.com/klauspost/compress/zstd"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// Commands returns the feature's commands.
func Commands() []op.Command {
	return []op.Command{{
		Path: "volume", Usage: "manage the data of apps",
		Help: "A volume is a named volume or a writable bind mount. " +
			"Commands name it APP/VOLUME, as `piccolo volume ls` shows it.",
		Examples: []string{"piccolo volume ls", "piccolo volume move shop/pgdata board-3"},
	}, {
		Path: "volume ls", Args: "[APP]", Usage: "list the volumes of apps and the nodes that store them", Stale: true,
		Help: "A volume that no app defines is usually left over from a removed app. " +
			"Run `piccolo volume rm NAME` to delete its files. " +
			"`piccolo volume restore` gives the old copy of an anonymous volume back to its service.",
		Examples: []string{"piccolo volume ls", "piccolo volume ls shop", "piccolo volume ls -o json"},
		Action:   op.Custom(runList),
	}, {
		Path:     "volume show",
		Args:     "VOLUME",
		Usage:    "describe a volume and its copies",
		Examples: []string{"piccolo volume show shop/pgdata"},
		Action:   op.Custom(runShow),
	}, {
		Path: "volume move", Args: "VOLUME [NODE]", Usage: "move a volume and its services to another node",
		Help: "The services stop only for the files that change during the copy, and all their volumes move together. " +
			"The source keeps an old copy until you run `piccolo volume rm --old`. " +
			"If the move fails or you cancel it, the services stay on the source. " +
			"A volume with copies is copied while its services run, and they stop only to switch.",
		Examples: []string{"piccolo volume move shop/pgdata board-3"},
		Action:   op.Custom(runMove),
	}, {
		Path: "volume export", Args: "VOLUME FILE", Usage: "save a volume as a tar archive",
		Help: "FILE is compressed if its name ends in .gz, .tgz or .zst. Use - for standard output. " +
			"The archive has one state of the volume. Its services are paused only for the files that change meanwhile.",
		Examples: []string{
			"piccolo volume export shop/pgdata db.tar.zst",
			"piccolo volume export shop/uploads - | tar t",
		},
		Action: op.Custom(runExport),
	}, {
		Path: "volume import", Args: "VOLUME FILE", Usage: "replace a volume's files with a tar archive",
		Help: "The app must be stopped. The archive may be compressed with gzip or zstd. Use - for standard input. " +
			"The previous contents are kept until you run `piccolo volume rm --old`.",
		Examples: []string{
			"piccolo volume import shop/pgdata db.tar.zst",
			"piccolo volume import shop/pgdata - < db.tar",
		},
		Action: op.Custom(runImport),
	}, filesCommand(), restoreCommand(), drillCommand(), {
		Path: "volume rm", Args: "VOLUME", Usage: "delete the files of a volume",
		Help:     "The current files of a volume can be deleted only if no service mounts it.",
		Examples: []string{"piccolo volume rm shop/pgdata --old", "piccolo volume rm shop/pgdata"},
		Action:   op.Custom(runRemove),
	}, takeoverCommand(), repairCommand(), snapshotCommand()}
}

type listFlags struct {
	VolumeQuery
	Of string `arg:""`
}

func runList(ctx context.Context, c op.Doer, r listFlags) (op.Output, error) {
	list, err := List.Call(ctx, c, VolumeQuery{App: cmp.Or(r.Of, r.App), Sizes: true, ReadOnly: true})
	out := op.Output{
		Value:   list,
		Text:    "No volumes found.",
		Columns: []string{"APP", "VOLUME", "NODE", "NAME", "IN USE BY", "SIZE", "NOTE"},
	}
	for _, v := range list {
		if v.Former != "" {
			v.App, v.Volume, _ = strings.Cut(v.Former, "/")
		}
		out.Rows = append(out.Rows, []any{v.App, v.Volume, v.node(), v.name(), v.UsedBy, v.size(), v.notes()})
	}
	return out, err
}

func (c VolumeCopy) node() any {
	if c.AsOf != nil { // the node is lost
		return []any{c.NodeName, " (as of ", *c.AsOf, ")"}
	}
	return c.NodeName
}

// name shortens the name of an anonymous volume, as Podman's commands allow.
func (c VolumeCopy) name() string {
	if c.Target != "" {
		return fmt.Sprintf("%.12s", c.Name)
	}
	return c.Name
}

func (c VolumeCopy) size() any {
	if c.Bytes == nil {
		return ""
	}
	return op.Bytes(*c.Bytes)
}

func (c VolumeCopy) notes() (notes []string) {
	if c.Disk != nil {
		notes = append(notes, diskNote(*c.Disk))
	}
	if c.ReadOnly {
		notes = append(notes, "read-only, from the project, in no volume backup")
	}
	if c.Target != "" {
		notes = append(notes, "anonymous at "+c.Target)
	}
	if !c.Left.IsZero() {
		notes = append(notes, "old copy of "+c.Left.Local().Format(time.DateTime))
	} else if c.Old {
		notes = append(notes, "old copy")
	}
	if c.Unsaved {
		notes = append(notes, "may have writes that exist nowhere else")
	}
	if c.Old && c.Left.IsZero() && !c.Written.IsZero() {
		notes = append(notes, "last written "+c.Written.Local().Format(time.DateTime))
	}
	if c.Former != "" {
		notes = append(notes, "no app defines it")
	}
	if c.Missing {
		notes = append(notes, "missing on this node")
	}
	if len(c.Replaced) > 0 {
		notes = append(notes, "keeps replaced contents")
	}
	return notes
}

func runShow(ctx context.Context, c op.Doer, ref string) (op.Output, error) {
	d, err := Show.Call(ctx, c, ref)
	out := op.Output{Value: d, Columns: []string{"NODE", "NAME", "IN USE BY", "SIZE", "NOTE"}}
	line := func(label, text string) { out.Page = append(out.Page, fmt.Sprintf("%-12s%s", label, text)) }
	line("Volume", ref)
	if d.Data != nil {
		line("Services", strings.Join(d.Data.Services, ", "))
	}
	if d.Disk != nil {
		showDisk(*d.Disk, line)
	}
	if d.History != nil {
		showHistory(d, line)
	}
	for _, v := range d.Copies {
		out.Rows = append(out.Rows, []any{v.node(), v.name(), v.UsedBy, v.size(), v.notes()})
		for _, path := range v.Replaced {
			line("Replaced", path+" on "+v.NodeName)
		}
	}
	if len(d.Choices) > 0 {
		out.Page = append(out.Page, "", ref+" has no current data on a running node. Choose one, best first:")
		out.Page = append(out.Page, choiceLines(d.Choices)...)
	}
	return out, err
}

// choiceLines formats choices as a table without a header.
func choiceLines(choices []inventory.Choice) []string {
	var text strings.Builder
	table := tabwriter.NewWriter(&text, 0, 0, 3, ' ', 0)
	for _, c := range choices {
		what, written, size := c.Place, "", ""
		if c.Node == "" {
			what = string(c.Source)
		}
		if !c.Written.IsZero() {
			written = "written " + c.Written.Local().Format(time.DateTime)
		}
		if c.Bytes != nil {
			size = op.Bytes(*c.Bytes).String()
		}
		fmt.Fprintf(table, "  %s\t%s\t%s\t%s\n", what, written, size, c.Command)
	}
	_ = table.Flush() // a Builder does not fail
	return strings.Split(strings.TrimSuffix(text.String(), "\n"), "\n")
}

// consent is the flag of a command that asks for confirmation.
type consent struct {
	Yes bool `help:"do not prompt for confirmation"`
}

func runMove(ctx context.Context, c op.Doer, r struct {
	MoveRequest
	consent
}) (op.Output, error) {
	if r.NoCopy && r.Node != "" {
		d, err := Show.Call(ctx, c, r.Volume)
		if err != nil {
			return op.Output{}, err
		}
		if err := op.TerminalOf(ctx).Confirm(noCopyQuestion(r.Volume, r.Node, d)); err != nil {
			return op.Output{}, err
		}
	}
	m, err := MoveAndWait(ctx, c, r.MoveRequest)
	return op.Output{Value: m, Text: m.String()}, err
}

// noCopyQuestion says what a volume will have after a move without copying.
func noCopyQuestion(volume, node string, d VolumeDetail) string {
	files := "start empty, because " + node + " has none of its files"
	for _, c := range d.Copies {
		if c.NodeName == node || c.Node == node {
			files = "have " + inventory.Version{Place: c.NodeName, Written: c.Written}.Describe()
		}
	}
	return fmt.Sprintf("%s will %s. The other volumes of its services switch to %s too. Continue?", volume, files, node)
}

// String describes the move in a sentence or two.
func (m Moved) String() string {
	if m.From == m.To {
		return fmt.Sprintf("Node %s has %s.", m.To, strings.Join(m.Volumes, ", "))
	}
	text := fmt.Sprintf("Moved %s to %s.", strings.Join(m.Volumes, ", "), m.To)
	if m.From != "" && m.Bytes > 0 {
		var commands []string
		for _, volume := range m.Volumes {
			commands = append(commands, "`piccolo volume rm "+volume+" --old`")
		}
		text += fmt.Sprintf(" The old copy on %s (%s) is kept until you run %s.",
			m.From, op.Bytes(m.Bytes), strings.Join(commands, " and "))
	}
	if len(m.Unpinned) > 0 {
		text += fmt.Sprintf(" The pin of %s no longer applies: if your file has one, change it to %s.",
			strings.Join(m.Unpinned, ", "), m.To)
	}
	return text
}

// archiveFile is the second argument of export and import.
type archiveFile struct {
	File string `arg:""`
}

func runExport(ctx context.Context, c op.Doer, r struct {
	ExportRequest
	archiveFile
}) (op.Output, error) {
	t := op.TerminalOf(ctx)
	if r.File == "-" && t.OutIsTerminal {
		return op.Output{}, api.Invalidf("refusing to write an archive to a terminal").
			WithHint("specify a file, or redirect standard output")
	}
	d, err := Show.Call(ctx, c, r.Volume)
	if err != nil {
		return op.Output{}, err
	}
	var total int64
	isMeasured := func(v VolumeCopy) bool { return !v.Old && v.Bytes != nil }
	if i := slices.IndexFunc(d.Copies, isMeasured); i >= 0 && r.Node+r.Replaced == "" {
		total = *d.Copies[i].Bytes
	}
	if d.InUse && !r.Stop && d.Disk == nil && cannotPause(ctx, c, d.Copies) {
		t.Note("Warning: the volume is in use, and its node is too old to pause the services. Use --stop for a database.")
	}
	download := func(w io.Writer) error {
		r.To = op.Counting(ctx, "exporting "+r.Volume, total, w)
		_, err := Export.Call(ctx, c, r.ExportRequest)
		return err
	}
	if r.File == "-" {
		return op.Output{Quiet: true}, download(t.Out)
	}
	return op.Output{Value: op.Outcome{Done: "exported"}, Text: "Saved as " + r.File + "."}, save(r.File, download)
}

// cannotPause reports whether one of the copies is in use on a node of an older release.
func cannotPause(ctx context.Context, c op.Doer, copies []VolumeCopy) bool {
	nodes, _ := api.ListNodes.Call(ctx, c, op.None{}) // the export reports the error
	return slices.ContainsFunc(nodes, func(n topology.Node) bool {
		usedThere := func(v VolumeCopy) bool { return v.Node == n.ID && !v.Old }
		return n.Format < transfer.CaptureFormat && slices.ContainsFunc(copies, usedThere)
	})
}

// save creates or replaces a file only if fill succeeds. It compresses according to the file's extension.
func save(name string, fill func(io.Writer) error) error {
	if info, err := os.Stat(name); err == nil && !info.Mode().IsRegular() {
		return api.Invalidf("%s is not a regular file", name).WithHint("use - and redirect standard output")
	}
	unsupported := []string{".zip", ".7z", ".xz", ".txz", ".bz2", ".tbz2"}
	if ext := strings.ToLower(filepath.Ext(name)); slices.Contains(unsupported, ext) {
		return api.Invalidf("cannot save the archive: the %s format is not supported", ext).
			WithHint("use a name that ends in .tar, .tar.gz, .tgz or .tar.zst")
	}
	if err := clusterbackup.CheckOverwrite(name); err != nil {
		return err
	}
	f, err := renameio.NewPendingFile(name,
		renameio.WithTempDir(filepath.Dir(name)), renameio.WithStaticPermissions(0o600))
	if err != nil {
		return api.Invalidf("cannot save the archive: %w", err)
	}
	defer func() { _ = f.Cleanup() }() // no-op after a successful replace
	switch filepath.Ext(name) {
	case ".gz", ".tgz":
		w := gzip.NewWriter(f)
		err = errors.Join(fill(w), w.Close())
	case ".zst":
		w, _ := zstd.NewWriter(f, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20)) // the options are valid
		err = errors.Join(fill(w), w.Close())
	default:
		err = fill(f)
	}
	if err != nil {
		return err
	}
	return f.CloseAtomicallyReplace()
}

func runRemove(ctx context.Context, c op.Doer, r struct {
	RemoveRequest
	consent
}) (op.Output, error) {
	what := "all files of " + r.Volume
	if r.Old {
		what = "the old copies and replaced contents of " + r.Volume
	}
	if r.Node != "" {
		what += " on " + r.Node
	}
	if err := op.TerminalOf(ctx).Confirm("This permanently deletes " + what + ". Continue?"); err != nil {
		return op.Output{}, err
	}
	var done Removed
	err := finishRemoval(ctx, func() (err error) {
		done, err = Remove.Call(ctx, c, r.RemoveRequest)
		return err
	})
	if done.Nodes == nil {
		done.Nodes = []string{}
	}
	if len(done.Kept) > 0 {
		what = fmt.Sprintf("the protected files of %s. An old copy remains: run `piccolo volume rm %s` to delete it",
			r.Volume, done.Kept[0])
	}
	return op.Output{Value: done, Text: "Deleted " + what + "."}, err
}

// finishRemoval calls remove, and again after an interruption. If a later attempt finds nothing, an earlier one has
// removed it.
func finishRemoval(ctx context.Context, remove func() error) error {
	return api.Resume(ctx, remove(), func() error {
		err := remove()
		if err != nil && api.Classify(err).Kind == api.KindNotFound {
			return nil
		}
		return err
	})
}
