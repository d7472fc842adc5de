package volume

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
)

// DrillRequest selects the backups to test.
type DrillRequest struct {
	// Volume is APP/NAME or APP. The default is every volume that has backups.
	Volume string `json:"volume,omitempty"`
	// Key is the content of the recovery key's file. It is never stored.
	Key string `json:"key"`
	// Node rebuilds the disks of protected volumes. The default is the node that a restore would use.
	Node string `json:"node,omitempty"`
}

// Drilled is the outcome of a drill for one volume.
type Drilled struct {
	Volume string `json:"volume"`
	Target string `json:"target"`
	// Time is that of the state in the backup.
	Time time.Time `json:"time,omitzero"`
	// Files and Bytes count its regular files.
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
	// Error is the reason why the files could not be read.
	Error string `json:"error,omitempty"`
	// Inconsistent is the reason why the volume may never have had the state in the backup.
	Inconsistent string `json:"inconsistent,omitempty"`
}

// Drill reads every file in the newest backup of each volume. It changes no volume and no backup, and stops no service.
var Drill = op.Op[DrillRequest, []Drilled]{
	ID: "drillBackups", Route: "POST /api/v1/backups/drills", Summary: "test that the newest backups can be restored",
	Needs: auth.BackupsWrite, ServedBy: op.Leader, Flags: op.Long, Repeatable: op.Always[DrillRequest],
	Audit: func(r DrillRequest) (string, string) { return "test backups", cmp.Or(r.Volume, "all") },
}

func (s *server) drill(ctx context.Context, _ auth.Principal, r DrillRequest) (out []Drilled, _ error) {
	key, err := RestoreRequest{Key: r.Key}.recoveryKey()
	if err != nil {
		return nil, err
	}
	x := &drill{server: s, DrillRequest: r, key: key}
	defer x.close()
	for _, v := range s.places.All() {
		d := Drilled{Volume: v.Ref(), Target: v.Protection.Backup.To}
		if d.Target == "" || !slices.Contains([]string{"", v.App, v.Ref()}, r.Volume) {
			continue
		}
		read := x.readPlain
		if v.Protection.Copies != nil {
			read = x.readProtected
		}
		err := read(ctx, v, &d)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		} else if err != nil {
			d.Error = api.Words(api.Classify(err).Message)
			s.backups.ReadFailed(v.Data, err)
		}
		out = append(out, d)
	}
	if len(out) == 0 {
		return nil, api.NotFoundf("no matching volume has backups").
			WithHint("run `piccolo backup status` to list the scheduled backups")
	}
	return out, nil
}

type drill struct {
	*server
	DrillRequest
	key clusterbackup.Key
	// image is the disk that was rebuilt last, from the given target. The next volume may be on it too.
	image  *history.Image
	target string
}

func (x *drill) close() {
	if x.image != nil {
		x.image.Close()
		x.image = nil
	}
}

// fileCounter returns a function that checks an archive, and stores its number of files and their size in d.
func (d *Drilled) fileCounter(ctx context.Context) func(io.Reader) error {
	return func(archive io.Reader) (err error) {
		progress := op.Counting(ctx, "reading the files of "+d.Volume, 0, io.Discard)
		d.Files, d.Bytes, err = transfer.Check(io.TeeReader(archive, progress))
		return err
	}
}

func (x *drill) newestBackup(ctx context.Context, v place.Volume) (*volumebackup.Source, error) {
	return x.backups.Find(ctx, v.Data, volumebackup.Wanted{Key: x.key, Newest: true, Scheduled: true})
}

func (x *drill) readPlain(ctx context.Context, v place.Volume, d *Drilled) error {
	src, err := x.newestBackup(ctx, v)
	if err != nil {
		return err
	}
	defer src.Close()
	d.Time = src.Time
	d.Inconsistent = src.Inconsistent
	return src.Read(ctx, d.fileCounter(ctx))
}

// readProtected reads a volume's files from its rebuilt disk. It reuses the last image if that has the volume.
func (x *drill) readProtected(ctx context.Context, v place.Volume, d *Drilled) (err error) {
	r := &diskRestore{server: x.server, volume: v}
	if r.disk, err = x.settledDisk(v); err != nil {
		return err
	}
	if x.image == nil || x.image.Disk != r.disk.ID || x.target != d.Target || !x.image.Has(v.Name) {
		x.close()
		if x.image, err = x.rebuild(ctx, r); err != nil {
			return err
		}
	}
	x.target = d.Target
	d.Time = x.image.Time
	return volumebackup.Pipe(func(w io.Writer) error { return x.image.Export(ctx, v.Name, w) }, d.fileCounter(ctx))
}

// rebuild writes the newest backup of a disk to a temporary image on a node.
func (x *drill) rebuild(ctx context.Context, r *diskRestore) (*history.Image, error) {
	node, err := r.destination()
	if err != nil && x.DrillRequest.Node == "" {
		return nil, err
	}
	n, err := x.Cluster.Node(cmp.Or(x.DrillRequest.Node, node))
	if err != nil {
		return nil, err
	}
	reading, cancel := context.WithCancel(ctx)
	defer cancel()
	b, err := x.newestBackup(reading, r.volume)
	if err != nil {
		return nil, err
	}
	defer b.Close()
	src, err := x.history.InBackup(reading, b)
	if err != nil {
		return nil, err
	}
	return x.history.Open(ctx, r.disk, src, n.ID)
}

type drillFlags struct {
	Volume string `arg:""`
	Key    string `help:"{FILE} containing the cluster's recovery key" unset:"the key saved on this machine"`
	Node   string `help:"{NODE} that rebuilds protected volumes (default: their writers)"`
}

func drillCommand() op.Command {
	return op.Command{
		Path: "backup drill", Args: "[VOLUME]", Usage: "test that the newest backups of volumes can be restored",
		Help: "VOLUME is APP/VOLUME or an app. The default is every volume that has backups. " +
			"Each backup is downloaded and decrypted, and all its files are read. Nothing is changed or stopped. " +
			"A protected volume needs room for a temporary image on a node. " +
			"The exit code is 1 if a backup cannot be read, or is inconsistent.",
		Examples: []string{"piccolo backup drill", "piccolo backup drill shop --key recovery.key"},
		Action:   op.Custom(runDrill),
	}
}

func runDrill(ctx context.Context, c op.Doer, f drillFlags) (out op.Output, err error) {
	r := DrillRequest{Volume: f.Volume, Node: f.Node}
	if r.Key, err = volumebackup.KeyFor(ctx, c, f.Key); err != nil {
		return out, err
	}
	done, err := Drill.Call(ctx, c, r)
	out = op.Output{Value: done, Columns: []string{"VOLUME", "TARGET", "STATE OF", "FILES", "SIZE", "RESULT"}}
	for _, d := range done {
		row := []any{d.Volume, d.Target, d.Time, fmt.Sprint(d.Files), op.Bytes(d.Bytes), "ok"}
		if d.Error != "" {
			out.Exit = 1
			row = append(row[:3], "", "", "failed: "+d.Error)
		} else if d.Inconsistent != "" {
			out.Exit = 1
			row = append(row[:5], "inconsistent: "+d.Inconsistent)
		}
		out.Rows = append(out.Rows, row)
	}
	return out, err
}
