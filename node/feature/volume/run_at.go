package volume

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/datacopy"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// DataCopyRequest selects the earlier data of a service.
type DataCopyRequest struct {
	App     string `json:"-" path:"app"`
	Service string `json:"-" path:"service"`
	// Container is the ID of the service's container that the command will copy.
	Container string `json:"container"`
	// At selects the newest state of each volume from before that time.
	At time.Time `json:"at"`
	// From and Key are those of a restore.
	From string `json:"from,omitempty"`
	Key  string `json:"key,omitempty"`
}

// DataCopy is a temporary copy of a service's volumes.
type DataCopy struct {
	// ID is the value for data_copy in the request for a one-off command. It is valid once, and for a minute.
	ID string `json:"id"`
	// Volumes has the time of each volume's state, or the reason why it is not in the copy.
	Volumes []Restored `json:"volumes"`
}

// CopyData copies earlier states of a service's volumes to the node of one of its containers, for a one-off command.
// It also needs the permission to restore them.
var CopyData = op.Op[DataCopyRequest, DataCopy]{
	ID: "copyServiceData", Route: "POST /api/v1/apps/{app}/services/{service}/data-copies",
	Summary: "copy a service's earlier data for a one-off command",
	Needs:   auth.ContainersExec, On: func(r DataCopyRequest) auth.Resource { return auth.OfApp(r.App) },
	ServedBy: op.Leader, Flags: op.Long, Repeatable: op.Always[DataCopyRequest],
	Audit: func(r DataCopyRequest) (string, string) {
		return "copy data " + PastState{From: r.From, At: r.At}.describe(), r.App + "/" + r.Service
	},
}

func (s *server) copyData(ctx context.Context, p auth.Principal, r DataCopyRequest) (out DataCopy, err error) {
	if err := auth.Authorize(p, Restore.Needs, auth.OfApp(r.App)); err != nil {
		return out, err
	}
	if r.At.IsZero() {
		return out, api.Invalidf("no time is specified")
	}
	var volumes []place.Volume
	for _, v := range s.places.All() {
		if v.App != r.App || !slices.Contains(v.Services, r.Service) {
			continue
		}
		if err := s.places.Allow(p, v.Data); err != nil {
			return out, err
		}
		if v.Protection == (workload.Protection{}) {
			out.Volumes = append(out.Volumes, Restored{Volume: v.Ref(), Skipped: "it has neither backups nor a history"})
		} else {
			volumes = append(volumes, v)
		}
	}
	if len(volumes) == 0 {
		return out, api.Conflictf("service %.80q has no volume with backups or a history", r.App+"/"+r.Service).
			WithHint("add `x-piccolo: {backup: TARGET}` or `{copies: 1}` to its volumes")
	}
	for _, path := range otherHostPaths(s.Apps(), r) {
		out.Volumes = append(out.Volumes, Restored{Volume: path, Skipped: "it is shared with the live services"})
	}
	node, err := s.nodeForCopy(r)
	if err != nil {
		return out, err
	}

	made, err := datacopy.Begin(ctx, s.Host, node.ID, r.Container)
	if err != nil {
		return out, err
	}
	defer made.Close()
	for _, v := range volumes {
		done, err := s.copyPast(ctx, v, r, node, made.Add(v.Source()))
		if err != nil {
			return out, volumebackup.Explain(err, "cannot copy %s", v.Ref())
		}
		out.Volumes = append(out.Volumes, done)
	}
	out.ID, err = made.Offer()
	return out, err
}

// otherHostPaths returns the host paths that the request's service mounts and that are no data of its app.
func otherHostPaths(apps []workload.App, r DataCopyRequest) (paths []string) {
	for _, app := range apps {
		if app.Name != r.App {
			continue
		}
		data := app.Data()
		for _, m := range app.Service(r.Service).Spec.Only(0).Mounts {
			isData := slices.ContainsFunc(data, func(d workload.Data) bool { return d.Source() == m.Source })
			if m.Type == workload.MountBind && !isData {
				paths = append(paths, m.Source)
			}
		}
	}
	return paths
}

// nodeForCopy returns the node of the request's container.
func (s *server) nodeForCopy(r DataCopyRequest) (topology.Node, error) {
	for _, i := range s.Cluster.Instances(r.App) {
		if i.Service != r.Service || i.Container != r.Container || i.Container == "" {
			continue
		}
		n, err := s.Cluster.Node(i.Node)
		if err != nil {
			return n, err
		}
		involved := slices.DeleteFunc(slices.Clone(s.Masters()), func(m topology.Node) bool { return m.ID == n.ID })
		return n, topology.Understood(append(involved, n), datacopy.Format, "--at")
	}
	return topology.Node{}, api.NotFoundf("the service has no container %.80q", r.Container).WithHint("try again")
}

// copyPast extracts the requested state of a volume into a place on a node.
func (s *server) copyPast(
	ctx context.Context, v place.Volume, r DataCopyRequest, node topology.Node, into transfer.Place,
) (Restored, error) {
	state, err := s.openPast(ctx, v, PastState{At: r.At, From: r.From, Key: r.Key})
	if err != nil {
		return Restored{}, err
	}
	defer state.close()
	o := transfer.Options{SkipDevices: true}
	if state.backup != nil {
		o = state.backup.Options
	}
	err = state.read(ctx, ".", func(archive io.Reader) error {
		text := fmt.Sprintf("copying %s to %s", v.Ref(), node.Name)
		archive = io.TeeReader(archive, op.Counting(ctx, text, o.Size, io.Discard))
		_, err := transfer.On(s.Host, node.ID).Import(ctx, into, archive, o)
		return err
	})
	return Restored{Volume: v.Ref(), Node: node.Name, Time: state.time, Inconsistent: state.inconsistent}, err
}

// CopyForCommand makes the copy for `piccolo run --at`, describes it to the user, and returns its ID. at and keyFile
// are the values of the flags.
func CopyForCommand(ctx context.Context, c op.Doer, r DataCopyRequest, at, keyFile string) (id string, err error) {
	if r.At, err = volumebackup.ParseTime(at, time.Now()); err != nil {
		return "", err
	}
	if r.Key, err = volumebackup.KeyFor(ctx, c, keyFile); err != nil {
		return "", err
	}
	made, err := CopyData.Call(ctx, c, r)
	if err != nil {
		return "", err
	}
	op.Report(ctx, op.Progress{}) // ends the line of the last step
	for _, v := range made.Volumes {
		text := fmt.Sprintf("Using a copy of %s in its state of %s.", v.Volume, v.Time.Local().Format(time.DateTime))
		if v.Skipped != "" {
			text = fmt.Sprintf("Running without the files of %s, because %s.", v.Volume, v.Skipped)
		} else if v.Inconsistent != "" {
			text += " The backup is inconsistent: " + v.Inconsistent + "."
		}
		op.TerminalOf(ctx).Note(text)
	}
	return made.ID, nil
}
