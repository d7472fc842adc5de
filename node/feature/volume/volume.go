package volume

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/anonymous"
	"piccolo.io/piccolo/node/feature/volume/datacopy"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/history"
	"piccolo.io/piccolo/node/feature/volume/intake"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload"
)

// The kinds of the feature's operations.
const (
	kindRestore = "restore"
	kindMove    = "move"
	kindImport  = "import"

	kindRestorePath = "restore-path"
)

type server struct {
	*feature.Host
	operations *operation.Service
	places     *place.Service
	backups    *volumebackup.Service
	disks      *disk.Service
	history    *history.Service
	anonymous  *anonymous.Service
}

// Serve adds the feature to a node's API and control plane.
func Serve(h *feature.Host) { serve(h) }

func serve(h *feature.Host) *server {
	s := &server{Host: h, places: place.New(h), operations: operation.Of(h)}
	s.anonymous = anonymous.New(h, s.places)
	s.disks = disk.New(h, s.places)
	s.disks.Inherited = s.anonymous.Replaced
	h.Admit(s.checkNamesFree)
	h.Admit(s.checkKeepsData)
	h.AlertsAfter(workload.TroublePatience, s.unsavedAlerts)
	s.adviseOnFullDisks()
	h.APIHooks.StartEmpty = s.startEmpty
	h.Cluster.AlsoList(s.protectedVolumes)
	op.Handle(h.Router, TakeOver, s.takeOver)
	op.HandleAction(h.Router, Repair, s.repair)
	op.Handle(h.Router, List, s.list)
	op.Handle(h.Router, Show, s.show)
	op.Handle(h.Router, Move, s.move)
	op.HandleAction(h.Router, AwaitStart, s.awaitStart)
	op.HandleAction(h.Router, Export, s.export)
	op.HandleAction(h.Router, ExportAll, s.exportAll)
	op.Handle(h.Router, Import, s.importArchive)
	op.Handle(h.Router, deploy.ListPaths, s.paths)
	op.HandleAction(h.Router, Fill, s.fill)
	op.Handle(h.Router, deploy.CompareFiles, s.compareFiles)
	op.HandleAction(h.Router, deploy.PrepareFiles, s.prepareFiles)
	op.HandleAction(h.Router, deploy.ConvertPath, s.convertPath)
	intake.Serve(h, s.places, s.anonymous, s.checkPathNotShared)
	h.APIHooks.CheckRollback = s.checkRollback
	op.Handle(h.Router, Remove, s.remove)
	s.backups = volumebackup.Serve(h, s.places, s.disks)
	h.DescribeData = s.describeData
	h.ExpectedDisks = s.disks.Expected
	op.Handle(h.Router, Restore, s.restore)
	op.Handle(h.Router, ListFiles, s.listFiles)
	op.HandleAction(h.Router, DownloadFile, s.downloadFile)
	op.Handle(h.Router, RestorePath, s.restorePath)
	op.Handle(h.Router, CopyData, s.copyData)
	op.Handle(h.Router, Drill, s.drill)
	s.history = history.New(h, s.places, s.disks, s.backups)
	op.Handle(h.Router, MakeSnapshot, s.makeSnapshot)
	op.HandleAction(h.Router, RemoveSnapshot, s.removeSnapshot)
	op.Handle(h.Router, RollBackWithData, s.rollBackWithData)
	s.operations.Define(operation.Kind{
		Name: kindRestore, Needs: Restore.Needs, Joinable: true, Work: operation.WorkOf(s.attemptRestore),
	})
	s.operations.Define(operation.Kind{
		Name: kindMove, Needs: Move.Needs, Joinable: true, Work: operation.WorkOf(s.attemptMove),
	})
	s.operations.Define(operation.Kind{
		Name: kindRestorePath, Needs: RestorePath.Needs, Joinable: true, Work: operation.WorkOf(s.attemptPathRestore),
	})
	s.operations.Define(operation.Kind{Name: kindImport, Needs: Import.Needs, Work: operation.WorkOf(s.attemptImport)})
	return s
}

// ServeNode adds the part of the feature that runs on every node.
func ServeNode(n *feature.Node) {
	transfer.ServeNode(n)
	place.ServeNode(n)
	datacopy.ServeNode(n)
	anonymous.ServeNode(n)
	volumebackup.ServeNode(n)
	history.ServeNode(n, disk.ServeNode(n))
}

// OfVolume returns the resource for "APP/NAME". Any other name belongs to no app.
func OfVolume(ref string) auth.Resource {
	if app, _, ok := strings.Cut(ref, "/"); ok {
		return auth.OfApp(app)
	}
	return auth.Cluster()
}

// find returns a volume whose files p may access.
func (s *server) find(p auth.Principal, ref string) (place.Volume, error) {
	v, err := s.places.Find(ref)
	if _, ok := s.anonymous.Find(ref); ok && err != nil {
		return v, api.Conflictf("volume %s is anonymous, so it does not support this operation", ref).
			WithHint("to give it a name, mount a named volume at its path")
	} else if err != nil {
		return v, err
	}
	if v.Remote {
		return v, api.Conflictf("volume %s is on a file server", ref).WithHint("manage its files on that server")
	}
	if _, onDisk := s.disks.Of(v.Key); onDisk && v.Protection.Copies == nil {
		return v, api.Conflictf("volume %s is still on a protected volume's disk", ref).
			WithHint("try again when it has been converted back")
	}
	return v, s.places.Allow(p, v.Data)
}

// findAny is like find, but also returns a volume that no service mounts. Only an administrator may access that,
// because its app may have had host access.
func (s *server) findAny(p auth.Principal, ref string) (place.Volume, error) {
	return s.findAmong(p, ref, s.copiesOf(ref))
}

// findAmong is findAny with the copies that ref selects if no service mounts it.
func (s *server) findAmong(p auth.Principal, ref string, copies []VolumeCopy) (place.Volume, error) {
	if _, err := s.places.Find(ref); err == nil || len(copies) == 0 {
		return s.find(p, ref)
	}
	if !isAdmin(p) {
		return place.Volume{}, fmt.Errorf("%w: only an administrator may access a volume that no service mounts",
			auth.ErrDenied)
	}
	c := copies[0]
	v := place.Volume{
		Data:  workload.Data{Key: c.key, App: c.App, Name: cmp.Or(c.Volume, c.Name), Volume: c.place.Volume},
		Place: c.place,
	}
	if r, key, ok := s.diskOf(ref); ok {
		v.Key = key
		v.Protection.Copies = &r.Settings.Copies
	}
	return v, nil
}

func isAdmin(p auth.Principal) bool { return !p.Confined() || p.Rights.Role == auth.RoleAdmin }

// checkStopped returns an error if a service that uses the volume is meant to run. One that is stopping does not count.
func (s *server) checkStopped(v place.Volume) error {
	for _, other := range s.places.All() {
		record, _, _ := s.Rollout(other.App)
		runs := func(service string) bool { return !record.Stops(service) }
		if other.Key == v.Key && slices.ContainsFunc(other.Services, runs) && len(s.Users(v.Key)) > 0 {
			return api.Conflictf("volume %s is in use", v.Ref()).WithHint("run `piccolo app stop %s` first", other.App)
		}
	}
	return nil
}

// errPlainOnly returns the error for an operation that works only on plain volumes.
func errPlainOnly(v place.Volume) error {
	return api.Conflictf("volume %s has copies, so it does not support this operation", v.Ref())
}
