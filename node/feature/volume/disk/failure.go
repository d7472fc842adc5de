package disk

import (
	"cmp"
	"errors"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/master/loop"
	"piccolo.io/piccolo/node/workload"
)

// fillTimeout is how long a disk may have a problem while a service is stopped for the copy of its files. The nodes try
// several times meanwhile. A copy without a problem may take any time.
const fillTimeout = 30 * time.Second

// failedConversion is a setback that fails the update which adds or removes copies. The scheduler then returns to the
// previous revision, for which convert undoes the conversion. Its source is untouched until it is complete.
type failedConversion struct {
	error
	data []workload.Data
}

func (f failedConversion) Unwrap() error { return f.error }

// failIfRefused turns err into a failedConversion of data, unless another attempt may succeed without the user's help.
func failIfRefused(err error, data ...workload.Data) error {
	if err == nil || isTemporary(err) {
		return err
	}
	if kind := api.Classify(err).Kind; kind != api.KindInvalid && kind != api.KindConflict {
		return err
	}
	return failedConversion{error: err, data: data}
}

// watchFill fails the conversion of a plain volume once its disk has had a problem for fillTimeout.
func (p *pass) watchFill(r Record, app workload.App, d workload.Data) {
	v, _ := r.Volume(d.Key)
	copying := v.Stage == Filling && v.From != "" && d.Protection.Copies != nil
	if !copying || p.facts(r).Nodes[r.Writer].Lost { // the original is on that node too
		return
	}
	problem := p.Info(r).Problem
	if problem == "" {
		return
	}
	key := attempt{dir: v.Dir, revision: app.Revision}
	since := cmp.Or(p.troubledSince[key], time.Now())
	p.stillTroubled[key] = since
	if left := fillTimeout - time.Since(since); left > 0 {
		p.again = loop.Earlier(p.again, left)
		return
	}
	p.try(app, d.App+"/"+d.Name, "protect", func() error {
		return failIfRefused(api.Conflictf("%s", problem), d)
	})
}

// attempt identifies the filling of a volume's directory for one revision of its app.
type attempt struct {
	dir      string
	revision int
}

// failureHomes passes the failed conversions on to the scheduler.
func (s *Service) failureHomes() map[string]workload.Home {
	homes := map[string]workload.Home{}
	for task, b := range s.currentSetbacks() {
		failure, failed := errors.AsType[failedConversion](b.err)
		record, _, _ := s.h.Rollout(b.app)
		if !failed || record.Revision != b.revision {
			continue
		}
		for _, d := range failure.data {
			homes[d.Key] = workload.Home{Failure: "cannot " + task + ": " + failure.Error()}
		}
	}
	return homes
}
