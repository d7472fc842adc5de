package volume

import (
	"archive/tar"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/inventory"
	"piccolo.io/piccolo/topology"
)

// ExportAllRequest selects the app whose volumes to export.
type ExportAllRequest struct {
	App string    `json:"-" path:"app"`
	To  io.Writer `json:"-" download:"binary"`
}

// ExportAll downloads the volumes of an app. Those on one node are from the same instant. The response is a tar archive
// whose first and last entries, named `list`, describe the volumes in JSON. Every other entry is named after an index
// in that list, and has the next piece of that volume's own tar archive.
var ExportAll = op.Op[ExportAllRequest, op.None]{
	ID: "exportAppVolumes", Route: "POST /api/v1/apps/{app}/volumes/export", Summary: "download all volumes of an app",
	Needs: auth.ContainersExec, On: func(r ExportAllRequest) auth.Resource { return auth.OfApp(r.App) }, Flags: op.Long,
	Audit:      func(r ExportAllRequest) (string, string) { return "export volumes", r.App },
	Repeatable: op.Always[ExportAllRequest],
}

// listEntry is the name of the entries that describe the volumes.
const listEntry = "list"

// Exported describes a volume in the response of ExportAll. The list omits the volumes that Podman does not store, and
// a path whose files are in the archive of a path above it.
type Exported struct {
	// Name follows "APP/" on the command line.
	Name string `json:"name"`
	// Source is that of the volume's mounts. An anonymous volume has a Service and a Target instead.
	Source  string `json:"source,omitempty"`
	Service string `json:"service,omitempty"`
	Target  string `json:"target,omitempty"`
	// Problem says why the volume has no archive, or what that lacks. Without either, no node has created it yet.
	Problem string `json:"problem,omitempty"`
}

// exportSource is a volume with the place of its files. node.ID is empty if they cannot be read.
type exportSource struct {
	Exported
	node  topology.Node
	place transfer.Place
}

func (s *server) exportAll(ctx context.Context, p auth.Principal, r ExportAllRequest) error {
	if _, err := s.Cluster.App(r.App); err != nil {
		return err
	}
	app, err := s.Revisions().Running(r.App)
	if err := cmp.Or(err, s.Cluster.MayReach(p, r.App)); err != nil {
		return err
	}
	sources := slices.Concat(s.namedSources(p, app), s.readOnlySources(app), s.anonymousSources(p, app))
	for i := range sources {
		if err := s.checkSource(ctx, app.Name, &sources[i]); err != nil {
			return err
		}
	}
	sources = withoutNested(sources)

	archive := tar.NewWriter(r.To)
	if err := writeList(archive, sources); err != nil {
		return err
	}
	for _, n := range s.Cluster.Nodes() {
		if err := s.exportFrom(ctx, app.Name, n, sources, archive); err != nil {
			return err
		}
	}
	return cmp.Or(writeList(archive, sources), archive.Close())
}

// namedSources returns the named volumes and the writable bind mounts of an app.
func (s *server) namedSources(p auth.Principal, app workload.App) (sources []exportSource) {
	list := s.places.Inventory()
	for _, d := range app.Data() {
		if d.Volume != "" && storedElsewhere(app.Volumes[d.Name]) {
			continue
		}
		source := exportSource{Exported: Exported{Name: d.Name, Source: d.Source()}}
		v, err := s.find(p, d.App+"/"+d.Name)
		if err == nil && v.Protection.Copies != nil {
			err = s.locateProtected(v, &source)
		} else if err == nil {
			err = s.locatePlain(v, list.Piece(d), &source)
		}
		if err != nil {
			source.refuse(err)
		}
		sources = append(sources, source)
	}
	return sources
}

// readOnlySources returns the project paths that are on a node although no service writes to them, or no longer does.
func (s *server) readOnlySources(app workload.App) (sources []exportSource) {
	var covered []string
	for _, d := range app.Data() {
		covered = append(covered, d.Path)
	}
	for _, service := range app.Services {
		for _, m := range service.Spec.Mounts {
			isCovered := slices.ContainsFunc(covered, func(above string) bool { return workload.PathWithin(m.Source, above) })
			if isCovered || compose.ProjectPath(app.Name, m.Source) == "" {
				continue
			}
			covered = append(covered, m.Source)
			source := exportSource{Exported: Exported{Name: path.Base(m.Source), Source: m.Source}}
			source.place = transfer.PlaceOf(app, workload.Data{Path: m.Source})
			for _, i := range s.Status().Placed(app.Name) {
				if n, err := s.Cluster.Node(i.Node); err == nil && i.Service == service.Name {
					source.node = n
				}
			}
			if source.node.ID == "" {
				source.refuse(fmt.Errorf("service %s has no node", service.Name))
			}
			sources = append(sources, source)
		}
	}
	return sources
}

// storedElsewhere reports whether a volume's files are on a file server, in memory or with another driver.
func storedElsewhere(v workload.Volume) bool {
	otherDriver := cmp.Or(v.Driver, "local") != "local"
	mountsDevice := v.DriverOpts["device"] != "" || v.DriverOpts["type"] != ""
	return v.Bound() == "" && (otherDriver || mountsDevice)
}

func (e *exportSource) refuse(err error) {
	e.node = topology.Node{}
	e.Problem = api.Classify(err).Error()
}

// locateProtected selects the mounted disk rather than its history, so that the service's other volumes can be read at
// the same instant.
func (s *server) locateProtected(v place.Volume, source *exportSource) error {
	d, err := s.settledDisk(v)
	if err != nil {
		return err
	}
	on, _ := d.Volume(v.Key)
	source.place = placeOnDisk(d, on)
	source.node, err = s.Cluster.Node(d.Writer)
	return err
}

// locatePlain selects the first node that has current files, and reports any others as a problem.
func (s *server) locatePlain(v place.Volume, piece inventory.Piece, source *exportSource) (err error) {
	if len(piece.Versions) == 0 && v.Place.Volume != "" {
		return nil
	}
	current := piece.Current()
	if len(current) == 0 || inventory.Choose(piece).Waits() {
		return api.NotFoundf("no node has its current files").WithHint("run `piccolo volume show %s`", v.Ref())
	}
	chosen := max(0, slices.IndexFunc(current, func(v inventory.Version) bool { return !v.Lost }))
	var others []string
	for i, version := range current {
		if i != chosen {
			others = append(others, version.Place)
		}
	}
	if len(others) > 0 && !piece.Disposable {
		source.Problem = fmt.Sprintf("only its files on %s are exported, not the separate ones on %s "+
			"(save them with `piccolo volume export --node`)", current[chosen].Place, strings.Join(others, ", "))
	}
	source.place = v.Place
	source.node, err = s.Cluster.Node(current[chosen].Node)
	return err
}

// anonymousSources returns the anonymous volumes that hold data of an app's services.
func (s *server) anonymousSources(p auth.Principal, app workload.App) (sources []exportSource) {
	all := s.anonymous.All()
	list := s.places.Inventory()
	for _, service := range app.Services {
		byTarget := map[string]anonymous.Volume{}
		var written []string
		for _, piece := range list.Anonymous(app.Name, &service) { // includes those of removed nodes
			written = append(written, piece.Target)
		}
		targets := slices.Clone(written)
		for _, v := range all {
			inUse := v.App == app.Name && v.Service == service.Name && len(v.UsedBy) > 0
			if inUse && service.KeepsAnonymous(v.Target) && !byTarget[v.Target].Next {
				byTarget[v.Target] = v
				targets = append(targets, v.Target)
			}
		}

		slices.Sort(targets)
		for _, target := range slices.Compact(targets) {
			if _, replaced := service.Spec.MountAt(target); replaced {
				continue
			}
			v, found := byTarget[target]
			source := exportSource{node: v.Node, place: v.Place()}
			source.Exported = Exported{Name: workload.AdoptedName(service.Name, target), Service: service.Name, Target: target}
			if !found {
				source.refuse(errors.New("no node has its current files"))
			} else if _, err := s.findAny(p, v.Ref()); err != nil {
				source.refuse(err)
			}
			// An unwritten one is taken along if possible, because its first write may not have been reported yet.
			if readable := source.Problem == "" && !v.Node.Lost(); readable || slices.Contains(written, target) {
				sources = append(sources, source)
			}
		}
	}
	return sources
}

// checkSource gives a source a Problem if its node cannot send it. It fails only if another attempt may succeed.
func (s *server) checkSource(ctx context.Context, app string, source *exportSource) error {
	n := source.node
	if n.ID == "" {
		return nil
	}
	if n.Lost() {
		source.refuse(fmt.Errorf("it is on node %s, which is lost", n.Name))
		return nil
	}
	if n.Format < transfer.CaptureFormat && s.mayWrite(app, n) {
		source.refuse(api.Conflictf("node %s is too old to pause the services", n.Name).
			WithHint("upgrade it, or run `piccolo app stop %s` first", app))
		return nil
	}
	exists, err := transfer.On(s.Host, n.ID).Exists(ctx, source.place)
	if err != nil && api.Classify(err).Kind != api.KindConflict {
		return err
	} else if err != nil {
		source.refuse(err)
	} else if !exists {
		source.refuse(fmt.Errorf("node %s does not have its files", n.Name))
	}
	return nil
}

// mayWrite reports whether an instance of the app on a node has not stopped.
func (s *server) mayWrite(app string, n topology.Node) bool {
	return slices.ContainsFunc(s.Cluster.Instances(app), func(i workload.InstanceStatus) bool {
		return i.Node == n.ID && i.State != workload.StateStopped
	})
}

// withoutNested drops the bind mounts that are inside another one on the same node, so that they stay the same files.
func withoutNested(sources []exportSource) []exportSource {
	isPath := func(e exportSource) bool { return e.node.ID != "" && e.Source != "" && e.Source == e.place.Path }
	return slices.DeleteFunc(slices.Clone(sources), func(inner exportSource) bool {
		return isPath(inner) && inner.Problem == "" && slices.ContainsFunc(sources, func(outer exportSource) bool {
			above := outer.Source != inner.Source && workload.PathWithin(inner.Source, outer.Source)
			return isPath(outer) && above && outer.node.ID == inner.node.ID
		})
	})
}

// exportFrom writes the archives of those sources that are on a node, and gives them a Problem if they are inconsistent.
func (s *server) exportFrom(
	ctx context.Context, app string, n topology.Node, sources []exportSource, archive *tar.Writer,
) error {
	o := transfer.CaptureOptions{App: app}
	var here []*exportSource
	for i := range sources {
		if sources[i].node.ID == n.ID {
			here = append(here, &sources[i])
			o.Places = append(o.Places, sources[i].place)
			o.Archives = append(o.Archives, entryWriter{archive, strconv.Itoa(i)})
		}
	}
	if len(here) == 0 {
		return nil
	}
	if n.Format < transfer.CaptureFormat { // its services are stopped
		for i, p := range o.Places {
			if err := transfer.On(s.Host, n.ID).Export(ctx, p, o.Archives[i]); err != nil {
				return err
			}
		}
		if s.mayWrite(app, n) {
			return api.Conflictf("app %s was started during the export", app).WithHint("stop it, and try again")
		}
		return nil
	}
	captured, err := transfer.Capture(ctx, s.Host, n, o)
	if captured.Inconsistent {
		for _, source := range here {
			source.Problem = "it may be inconsistent, because a process outside the containers changed files on node " +
				n.Name + " (stop that process, and export again)"
		}
	}
	return err
}

// entryWriter adds an entry to an archive for each write.
type entryWriter struct {
	archive *tar.Writer
	name    string
}

func (w entryWriter) Write(b []byte) (int, error) {
	if err := w.archive.WriteHeader(&tar.Header{Name: w.name, Size: int64(len(b))}); err != nil {
		return 0, err
	}
	return w.archive.Write(b)
}

func writeList(archive *tar.Writer, sources []exportSource) error {
	list := []Exported{}
	for _, source := range sources {
		list = append(list, source.Exported)
	}
	text, _ := json.Marshal(list) // cannot fail
	_, err := entryWriter{archive, listEntry}.Write(text)
	return err
}

// ReadExport reads the response of ExportAll, and returns its list. It calls create once for each volume that has an
// archive, with the volume's index in that list.
func ReadExport(r io.Reader, create func(index int, v Exported) (io.Writer, error)) (list []Exported, _ error) {
	writers := map[int]io.Writer{}
	for archive := tarstream.NewReader(r); ; {
		h, err := archive.Next()
		if err == io.EOF {
			return list, nil
		} else if err != nil {
			return nil, err
		}
		if h.Name == listEntry {
			if err := json.NewDecoder(archive).Decode(&list); err != nil {
				return nil, err
			}
			continue
		}
		index, err := strconv.Atoi(h.Name)
		if err != nil || index < 0 || index >= len(list) {
			return nil, fmt.Errorf("the master has sent the unknown volume %.80q", h.Name)
		}
		if writers[index] == nil {
			if writers[index], err = create(index, list[index]); err != nil {
				return nil, err
			}
		}
		if _, err := io.Copy(writers[index], archive); err != nil {
			return nil, err
		}
	}
}
