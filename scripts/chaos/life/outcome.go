package life

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/workload/loss"
)

// outcome is what has become of a service while a board is off. It is observed on the boards, not read from the masters.
type outcome struct {
	app, service string
	// before and after name the boards that run its containers.
	before, after []string
	// works means that a database commits, a website answers, or another service has a running container.
	works bool
	// isDatabase is set if its rows are compared, and hasRows if it serves all that it acknowledged before the cut.
	isDatabase, hasRows bool
}

// differences returns every way in which a forecast is too bright or too gloomy. Unless exact is set, it ignores the
// boards that services move to, which depend on what other users do meanwhile.
func differences(forecast loss.Loss, outcomes []outcome, exact bool) error {
	var all []error
	for _, o := range outcomes {
		service := o.fateIn(forecast)
		found := []error{o.compareFate("it", service.Fate)}
		for _, e := range forecast.Endpoints {
			if e.App == o.app && e.Service == o.service {
				found = append(found, o.compareFate(e.Name, e.Fate))
			}
		}
		if exact {
			found = append(found, o.compareBoards(service, forecast.Name))
		}
		if o.isDatabase {
			found = append(found, o.compareData(forecast))
		}
		if err := errors.Join(found...); err != nil {
			all = append(all, fmt.Errorf("%s/%s, which ran on %v and runs on %v: %w", o.app, o.service, o.before, o.after, err))
		}
	}
	return errors.Join(all...)
}

// unaffected is the fate of what a forecast does not list.
const unaffected loss.Fate = "unaffected"

func (o outcome) fateIn(forecast loss.Loss) loss.ServiceFate {
	for _, s := range forecast.Services {
		if s.App == o.app && s.Service == o.service {
			return s
		}
	}
	return loss.ServiceFate{Fate: unaffected}
}

func (o outcome) compareFate(subject string, fate loss.Fate) error {
	switch {
	case fate == loss.Impaired: // only the service knows whether it needs its dependency for a request
		return nil
	case fate == loss.Down && o.works:
		return fmt.Errorf("too gloomy: %s works, want %q", subject, fate)
	case fate != loss.Down && !o.works:
		return fmt.Errorf("too bright: %s does not work, want %q", subject, fate)
	}
	return nil
}

func (o outcome) compareBoards(s loss.ServiceFate, lost string) error {
	switch s.Fate {
	case unaffected:
		if !slices.Equal(o.before, o.after) {
			return fmt.Errorf("the forecast for %s omits it", lost)
		}
	case loss.Answers, loss.Moves:
		for _, board := range s.Nodes {
			keptRunning := slices.Contains(o.before, board)
			if !slices.Contains(o.after, board) || keptRunning != (s.Fate == loss.Answers) {
				return fmt.Errorf("want %q with the nodes %v", s.Fate, s.Nodes)
			}
		}
	}
	return nil
}

func (o outcome) compareData(forecast loss.Loss) error {
	fate := unaffected
	for _, d := range forecast.Data {
		if d.App == o.app && strings.HasSuffix(d.Name, "data") {
			fate = d.Fate
		}
	}
	remains := fate == unaffected || fate == loss.Stays
	switch {
	case remains && slices.Contains(o.before, forecast.Name):
		return fmt.Errorf("too bright: its data was on the lost board, want %q", fate)
	case remains && !o.works: // the service's own fate covers that
		return nil
	case remains || fate == loss.Follows:
		if !o.hasRows {
			return fmt.Errorf("too bright: it lacks acknowledged rows, want %q", fate)
		}
	case o.hasRows:
		return fmt.Errorf("too gloomy: it has all rows, want %q", fate)
	}
	return nil
}
