package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// timeout limits each wait for a state. Only a failing run waits that long.
const timeout = time.Minute

// trial applies steps to one project on both sides.
type trial struct {
	*project
	sides [2]*side
	table []row
	// log reports progress, and used a row of the table that has excused a difference.
	log, used func(string)
	// failures holds the steps after which facts have differed, and reported those facts. Later steps ignore them, so that
	// one difference does not hide the next.
	failures []error
	reported []string
}

// differences lists the facts that differ without a row in the table.
type differences []string

func (d differences) Error() string {
	return fmt.Sprintf("%d facts differ, from Docker to Piccolo:\n  %s", len(d), strings.Join(d, "\n  "))
}

// both runs f for the two sides at once.
func (t *trial) both(f func(*side) error) error {
	var errs [2]error
	var running sync.WaitGroup
	for n, d := range t.sides {
		running.Go(func() {
			if err := f(d); err != nil {
				errs[n] = fmt.Errorf("%s: %w", d.name, err)
			}
		})
	}
	running.Wait()
	return errors.Join(errs[:]...)
}

// step runs f on both sides, and waits until they agree. stopped is the service that f stops, or nil.
func (t *trial) step(ctx context.Context, name string, stopped *service, f func(*side) error) error {
	t.log(name)
	t.files["compose.yaml"] = file{t.compose.String(), 0o644}
	err := t.both(func(d *side) error {
		d.results = facts{}
		return f(d)
	})
	var seen [2]facts
	if err == nil {
		err = eventually(ctx, func() error { return t.agree(ctx, strings.Fields(name)[0], stopped, &seen) })
	}
	if lines, ok := errors.AsType[differences](err); ok && ctx.Err() == nil {
		t.log(name + ": " + err.Error())
		t.failures, t.reported = append(t.failures, fmt.Errorf("step %q: %w", name, err)), append(t.reported, lines...)
	} else if err != nil {
		return fmt.Errorf("step %q: %w", name, err)
	}
	for n, d := range t.sides {
		maps.Copy(d.before, seen[n])
	}
	return nil
}

// eventually returns the last error of try. It pauses for as long as try takes, to leave the processors to the boards.
func eventually(ctx context.Context, try func() error) error {
	for end := time.Now().Add(timeout); ; {
		began := time.Now()
		if err := try(); err == nil || began.After(end) || lab.Sleep(ctx, max(time.Since(began), 200*time.Millisecond)) != nil {
			return err
		}
	}
}

// agree stores the facts of both sides in seen, and compares them.
func (t *trial) agree(ctx context.Context, step string, stopped *service, seen *[2]facts) error {
	if err := t.both(func(d *side) (err error) {
		seen[slices.Index(t.sides[:], d)], err = d.observe(ctx, t.project, stopped)
		return err
	}); err != nil {
		return err
	}
	unintended, used := compare(t.table, step, t.sides[0].changes(seen[0]), t.sides[1].changes(seen[1]))
	if unintended = slices.DeleteFunc(unintended, func(line string) bool { return slices.Contains(t.reported, line) }); len(unintended) > 0 {
		return differences(unintended)
	}
	for _, text := range used {
		t.used(text)
	}
	return nil
}

// run deploys the project and takes every step once, in a random order.
func (t *trial) run(ctx context.Context) error {
	for _, d := range t.sides {
		d.before, d.exec = facts{}, map[string]string{}
	}
	err := t.step(ctx, "deploy", nil, func(d *side) error {
		if err := d.deploy(ctx, t.project); err != nil {
			return err
		}
		return d.describe(ctx, nil)
	})
	steps := []func(context.Context) error{t.editCompose, t.editVariables, t.editFile, t.write, t.again, t.restart, t.stop, t.crash, t.once, t.remove}
	for _, n := range t.random.Perm(len(steps)) {
		if err == nil {
			err = steps[n](ctx)
		}
	}
	return errors.Join(append(t.failures, err)...)
}

// choose returns a random service for which ok is true, or else the plain one.
func (t *trial) choose(ok func(*service) bool) *service {
	for _, n := range t.random.Perm(len(t.services) - 1) {
		if s := t.services[n+1]; ok(s) {
			return s
		}
	}
	return t.services[0]
}

func anyService(*service) bool { return true }

func (t *trial) deploy(ctx context.Context, step string) error {
	return t.step(ctx, step, nil, func(d *side) error { return d.deploy(ctx, t.project) })
}

func (t *trial) again(ctx context.Context) error { return t.deploy(ctx, "deploy again") }

func (t *trial) editCompose(ctx context.Context) error {
	s := t.choose(anyService)
	s.at("environment")["EDITED"] = "yes"
	return t.deploy(ctx, "edit-compose "+s.name)
}

func (t *trial) editVariables(ctx context.Context) error {
	t.files[".env"] = file{strings.Replace(t.files[".env"].text, "hello", "goodbye", 1), 0o644}
	return t.deploy(ctx, "edit-env")
}

func (t *trial) editFile(ctx context.Context) error {
	for _, name := range t.editable {
		t.files[name] = file{"edited", t.files[name].mode}
	}
	return t.deploy(ctx, "edit-files")
}

func (t *trial) write(ctx context.Context) error {
	return t.step(ctx, "write", nil, func(d *side) (err error) {
		for _, s := range t.services {
			for slot := 1; slot <= s.replicas && err == nil; slot++ {
				err = eventually(ctx, func() error { _, err := d.ask(ctx, s, slot, "write"); return err })
			}
		}
		return err
	})
}

func (t *trial) restart(ctx context.Context) error {
	s := t.choose(anyService)
	return t.step(ctx, "restart "+s.name, nil, func(d *side) error { return d.do(ctx, "restart", s) })
}

// stop compares the signal that a service receives and its exit code, and starts it again.
func (t *trial) stop(ctx context.Context) error {
	key := pick(t.project, "stop_signal", "stop_grace_period")
	s := t.choose(func(s *service) bool { return s.object[key] != nil })
	err := t.step(ctx, "stop "+s.name, s, func(d *side) error {
		if err := d.do(ctx, "stop", s); err != nil {
			return err
		}
		if err := eventually(ctx, func() error { return d.describe(ctx, s) }); err != nil {
			return err
		}
		return eventually(ctx, func() error {
			out, err := d.try(ctx, "logs", s, 1, "")
			if at := strings.LastIndex(out.Out, "received"); at >= 0 {
				d.results[s.name+" signal"] = strings.TrimSpace(strings.SplitN(out.Out[at:], "\n", 2)[0])
				return err
			}
			return fmt.Errorf("the log names no signal: %s%s", out.Out, out.Err)
		})
	})
	if err != nil {
		return err
	}
	return t.step(ctx, "start "+s.name, nil, func(d *side) error { return d.do(ctx, "start", s) })
}

// crash ends the process of the service that has a restart policy, and waits for a new one.
func (t *trial) crash(ctx context.Context) error {
	s := t.choose(func(s *service) bool { return s.object["restart"] != nil })
	return t.step(ctx, "crash "+s.name, nil, func(d *side) error {
		old := "process=" + d.before[s.name+"/1 process"]
		return eventually(ctx, func() error {
			answer, err := d.ask(ctx, s, 1, "facts")
			if strings.Contains(answer, old) {
				_, _ = d.ask(ctx, s, 1, "crash") // it exits without an answer
				return errors.New("the old process answers")
			}
			return err
		})
	})
}

// once runs a one-off command. Under Docker, its container would compete with the service's for a fixed address.
func (t *trial) once(ctx context.Context) error {
	s := t.choose(func(s *service) bool { return !s.has("!address") })
	return t.step(ctx, "run "+s.name, nil, func(d *side) error {
		out, err := d.try(ctx, "run", s, 1, "")
		d.results.add(s.name+"/run", fmt.Sprint(out.Out, "exit-code=", out.Code))
		if err == nil && out.Out == "" {
			err = fmt.Errorf("exit code %d: %s", out.Code, out.Err)
		}
		return err
	})
}

func (t *trial) remove(ctx context.Context) error {
	return t.step(ctx, "remove and deploy", nil, func(d *side) error {
		if err := d.do(ctx, "remove", t.services[0]); err != nil {
			return err
		}
		if err := d.gone(ctx); err != nil {
			return err
		}
		return d.deploy(ctx, t.project)
	})
}
