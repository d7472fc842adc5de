package restore

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/replace"
	"piccolo.io/piccolo/node/feature/volume"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// startTimeout limits the wait for the services. It allows for pulling their images to an SD card.
const startTimeout = 15 * time.Minute

// Missing is something that the cluster had, and still lacks.
type Missing struct {
	// Kind is node, volume, image or service.
	Kind string `json:"kind"`
	Name string `json:"name"`
	// Detail is a sentence with the cause or the next step.
	Detail string `json:"detail"`
}

// outcome is the state of the restored cluster.
type outcome struct {
	nodes     []topology.Node
	volumes   []volume.Restored
	images    []api.ImageStatus
	apps      []workload.AppStatus
	instances []workload.InstanceStatus
}

// observe returns the state of the cluster when no more service can start without a person's help.
func (r *run) observe(ctx context.Context) (o outcome, err error) {
	deadline := time.Now().Add(startTimeout)
	err = poll(ctx, startTimeout+nodeTimeout, func() (err error) {
		if o.images, err = api.ListImages.Call(ctx, r.cluster, api.ImagesQuery{}); err != nil {
			return err
		}
		if o.apps, err = api.ListApps.Call(ctx, r.cluster, op.None{}); err != nil {
			return err
		}
		if o.instances, err = api.ListInstances.Call(ctx, r.cluster, api.AppQuery{}); err != nil {
			return err
		}
		if o.isStarting() && time.Now().Before(deadline) {
			r.step(ctx, "starting the services")
			return api.Unavailablef("the services are still starting").WithHint("run `piccolo status` to follow them")
		}
		o.nodes, err = r.nodes(ctx)
		return err
	})
	return o, err
}

// isStarting reports whether a service is on its way. An app whose image is missing is not.
func (o outcome) isStarting() bool {
	for _, app := range o.apps {
		lacksImage := slices.ContainsFunc(o.images, func(i api.ImageStatus) bool {
			return isNeeded(i) && slices.Contains(i.UsedBy, app.Name)
		})
		starts := slices.ContainsFunc(o.instances, func(i workload.InstanceStatus) bool {
			return i.App == app.Name && replace.IsStarting(i)
		})
		if !lacksImage && (starts || app.Verdict == workload.VerdictPending) {
			return true
		}
	}
	return false
}

func isNeeded(i api.ImageStatus) bool { return i.Missing && i.Newest && len(i.UsedBy) > 0 }

// missing lists what the cluster lacks, causes before effects.
func (o outcome) missing() []Missing {
	list := []Missing{}
	add := func(kind, name, format string, args ...any) {
		list = append(list, Missing{kind, name, fmt.Sprintf(format, args...)})
	}
	for _, n := range o.nodes {
		if n.Lost() && isMember(n) {
			add("node", n.Name, "node %s has no board: run this command again with one more, or `piccolo node rm %[1]s`",
				n.Name)
		}
	}
	for _, v := range o.volumes {
		kind := "volume"
		name, isImage := strings.CutPrefix(v.Volume, "image ") // a restore lists images like volumes
		if isImage {
			kind = "image"
		}
		if v.StillMissing() {
			add(kind, name, "%s %s was not restored: %s", kind, name, cmp.Or(v.Error, v.Skipped))
		}
	}
	for _, i := range o.images {
		isListed := slices.ContainsFunc(list, func(m Missing) bool { return m.Kind == "image" && m.Name == i.Ref })
		if isNeeded(i) && !isListed {
			add("image", i.Ref, "image %s is on no master: run `piccolo image push %[1]s`", i.Ref)
		}
	}
	for _, app := range o.apps {
		if app.State == workload.AppStopped {
			continue
		}
		for _, s := range app.Services {
			ref := app.Name + "/" + s.Name
			if s.Down != "" {
				add("service", ref, "%s", s.Down)
			} else if s.Good < s.Wanted && app.State == workload.AppDegraded {
				add("service", ref, "%s has %d of %d instances ready: see `piccolo app show %s`",
					ref, s.Good, s.Wanted, app.Name)
			}
		}
	}
	return list
}
