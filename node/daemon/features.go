package daemon

import (
	"os"
	"path/filepath"

	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/feature/alerts"
	"piccolo.io/piccolo/node/feature/appexport"
	"piccolo.io/piccolo/node/feature/clusters"
	"piccolo.io/piccolo/node/feature/container"
	"piccolo.io/piccolo/node/feature/editor"
	"piccolo.io/piccolo/node/feature/expected"
	"piccolo.io/piccolo/node/feature/forecast"
	"piccolo.io/piccolo/node/feature/images/distribution"
	"piccolo.io/piccolo/node/feature/lastlog"
	"piccolo.io/piccolo/node/feature/listening"
	"piccolo.io/piccolo/node/feature/notes"
	"piccolo.io/piccolo/node/feature/pulls"
	"piccolo.io/piccolo/node/feature/reboot"
	"piccolo.io/piccolo/node/feature/replace"
	"piccolo.io/piccolo/node/feature/rules"
	"piccolo.io/piccolo/node/feature/rules/board"
	"piccolo.io/piccolo/node/feature/storage"
	"piccolo.io/piccolo/node/feature/upgrade"
	"piccolo.io/piccolo/node/feature/usagehistory"
	"piccolo.io/piccolo/node/feature/users"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/podman"
	"piccolo.io/piccolo/store/cache"
)

// serveFeatures adds the features to the node's API and, on a master, to its control plane.
func (d *daemon) serveFeatures() {
	h := feature.NewHost(d.service, d.master)
	h.Node = d.features
	h.Identity = d.ident
	if d.ca != nil {
		h.DeriveKey = d.ca.Derive
	}
	h.Uploads = d.uploads
	h.ReleaseKeys = d.opts.ReleaseKeys
	h.Built = d.opts.BuildTime
	Features(h)
	d.host = h
}

// Features adds all features to a host.
func Features(h *feature.Host) {
	editor.Serve(h)
	appexport.Serve(h)
	expected.Serve(h)
	forecast.Serve(h)
	rules.Serve(h)
	reboot.Serve(h)
	replace.Serve(h)
	storage.Serve(h)
	lastlog.Serve(h)
	notes.Serve(h)
	listening.Serve(h)
	pulls.Serve(h)
	distribution.Serve(h)
	alerts.Serve(h)
	clusters.Serve(h)
	upgrade.Serve(h)
	usagehistory.Serve(h)
	users.Serve(h)
	volume.Serve(h)
	container.Serve(h)
}

// serveNode adds the parts of the features that run on every node.
func serveNode(n *feature.Node) {
	reboot.ServeNode(n)
	storage.ServeNode(n)
	lastlog.ServeNode(n)
	forecast.ServeNode(n)
	listening.ServeNode(n)
	pulls.ServeNode(n)
	appexport.ServeNode(n)
	distribution.ServeNode(n)
	usagehistory.ServeNode(n)
	board.ServeNode(n)
	volume.ServeNode(n)
	container.ServeNode(n)
}

// buildFeatures creates what serveNode needs. Its functions may be called once the agent exists.
func (d *daemon) buildFeatures(engine *podman.Engine, kept *cache.Cache) {
	program, err := os.Executable() // before an upgrade can replace the file
	if err != nil {
		d.opts.Logger.Warn("cannot find the piccolo binary", "error", err)
	}
	d.features = &feature.Node{
		ID:         d.m.ID,
		ClusterID:  d.m.ClusterID,
		DataDir:    d.dir.Path(),
		RunDir:     d.opts.RunDir,
		Program:    program,
		Start:      d.opts.Start,
		Launch:     d.opts.Launch,
		Stopping:   d.opts.Stopping,
		Podman:     engine,
		PodmanRoot: d.opts.PodmanRoot,
		Audit:      d.keepAudit,
		Identity:   d.ident,
		Source:     d.source,
		Clock:      d.clock,
		Logger:     d.opts.Logger,
		Containers: func() []podman.Container { return d.agent.Processes() },
		PortTaken:  d.portTaken,
		Checker:    d.health,
		Cache:      kept,
		Changed:    make(chan struct{}, 1),
		Online:     func() bool { return d.agent.Status().Mode.Attached() },
		Secret:     d.files.Login,
		Prefetch:   d.images.Prefetch,
		Epoch:      func() workload.Epoch { return d.agent.Epoch() },
		View:       func() workload.View { return d.agent.View() },
		OnReport:   func() { d.agent.ReportSoon() },
		Proc:       filepath.Join("/", d.opts.PodmanFS, "proc"),
	}
}
