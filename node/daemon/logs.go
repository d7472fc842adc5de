package daemon

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"

	"piccolo.io/piccolo/node/agent"
	"piccolo.io/piccolo/node/feature/logship"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/cache"
	"piccolo.io/piccolo/topology"
)

// logsDir is the LogsDirectory of the systemd unit.
const logsDir = "/var/log/piccolo"

// logShipping supplies the log shipper with the containers and their log targets from the plan or the cluster config.
type logShipping struct {
	*logship.Shipper
	d *daemon

	mu sync.Mutex
	// planned holds the targets of the plan's instances; it is nil before the first plan. targets holds those of
	// existing containers, because an instance still logs after the plan drops it. Both are keyed by instance ID.
	planned, targets map[string]topology.LogTarget
}

func (d *daemon) buildLogShipping(kept *cache.Cache, streams agent.Streams) {
	l := &logShipping{d: d}
	l.Shipper = logship.New(logship.Options{
		Sources: l.sources, Logs: streams.Logs, Secret: l.secret, Cache: kept, Dir: logsDir, Logger: d.opts.Logger,
		Names: func() (string, string) {
			v := d.agent.View()
			return v.ClusterName, nameIn(v, d.m)
		},
		Warn: func(message string) {
			d.agent.Warn("LogsNotSent", message,
				"run `ssh NODE sudo journalctl --namespace +piccolo -u piccolo` for the cause")
		},
	})
	d.logs = l
}

func (l *logShipping) setPlan(p workload.Plan) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.planned = map[string]topology.LogTarget{}
	for _, i := range p.Instances {
		l.planned[i.ID] = i.Logs
	}
	l.Wake()
}

func (l *logShipping) sources() (out []logship.Source, known bool) {
	view := l.d.agent.View()
	containers, complete := l.d.agent.AllContainers()
	if !complete {
		return nil, false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	targets := map[string]topology.LogTarget{}
	for _, c := range containers {
		id := c.Labels[workload.LabelInstance]
		own, ok := l.planned[id]
		if !ok {
			own, ok = l.targets[id]
		}
		src := logship.Source{
			Container: c.ID,
			App:       c.Labels[workload.LabelApp],
			Service:   c.Labels[workload.LabelService],
			Slot:      c.Labels[workload.LabelSlot],
		}
		if ok {
			targets[id] = own
			src.Target = cmp.Or(own, view.Config.Logs)
			src.Run = logship.Run{Start: fmt.Sprint(c.StartedAt), Running: c.State == "running"}
			out = append(out, src)
		}
	}
	l.targets = targets
	return out, l.planned != nil && view.Revision > 0
}

func (l *logShipping) secret(ctx context.Context, name string) ([]byte, error) {
	link := l.d.links.Current()
	if link == nil {
		return nil, errors.New("no master is reachable")
	}
	_, content, err := link.File(ctx, l.d.m.ID, workload.KindSecret, name)
	return content, err
}
