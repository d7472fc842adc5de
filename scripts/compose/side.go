package main

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/scripts/lab"
)

// side is one of the two systems, with one project.
type side struct {
	*testbed
	name string
	// The user types program and one of commands in dir on host. path is dir as seen from this machine.
	host, dir, path, program string
	commands                 map[string]string
	// addresses serve the published ports. On each of boards, inspect describes the project's containers.
	addresses, boards []string
	inspect           string
	serviceLabel      string

	written map[string]file
	// before holds the facts after the previous step, and results those that the current step has produced itself.
	before, results facts
	// exec holds the latest facts that an exec has returned for each instance.
	exec map[string]string
}

func sides(t *testbed, app string) [2]*side {
	return [2]*side{{
		testbed: t, name: "Docker", host: dockerBoard, dir: "/root/" + app, path: t.dockerRoot + "/root/" + app, program: "docker compose ",
		commands: map[string]string{
			"deploy": "up -d", "remove": "down", "restart": "restart --no-deps SERVICE", "stop": "stop SERVICE", "start": "start SERVICE",
			"logs": "logs --no-log-prefix SERVICE", "run": "run --rm --no-deps -T SERVICE once", "ask": "exec -T --index SLOT SERVICE /probe ask",
			"stop-all": "stop", "start-all": "start",
		},
		addresses: []string{dockerAddress}, boards: []string{dockerBoard}, serviceLabel: "com.docker.compose.service",
		inspect: "docker ps -aq --filter label=com.docker.compose.project=" + app + " | xargs -r docker inspect",
	}, {
		testbed: t, name: "Piccolo", host: "switch", dir: t.home + "/" + app, path: t.home + "/" + app, program: t.piccolo(),
		commands: map[string]string{
			"deploy": "deploy", "remove": "down -y APP", "restart": "app restart APP/NAME", "stop": "app stop APP/NAME", "start": "app start APP/NAME",
			"logs": "logs APP/NAME", "run": "run APP/NAME -- once", "ask": "exec APP/NAME/SLOT -- /probe ask",
			"stop-all": "app stop APP", "start-all": "app start --detach APP",
		},
		addresses: []string{t.Hosts[0].Address, t.Hosts[1].Address}, boards: []string{"board1", "board2"}, serviceLabel: "io.piccolo.service",
		inspect: "podman ps -aq --filter label=io.piccolo.app=" + app + " | xargs -r podman inspect",
	}}
}

// hyphenated returns the name that Piccolo gives a service.
func hyphenated(name string) string { return strings.ReplaceAll(name, "_", "-") }

// try runs a command for a slot of a service.
func (d *side) try(ctx context.Context, command string, s *service, slot int, argument string) (lab.Output, error) {
	line := strings.NewReplacer("APP", s.project.name, "SERVICE", s.name, "NAME", hyphenated(s.name), "SLOT", fmt.Sprint(slot)).Replace(d.commands[command])
	input := ""
	if command == "run" {
		input = "echo input | "
	}
	return d.Output(ctx, nil, "exec", d.host, "--", "sh", "-ec", "cd '"+d.dir+"'; "+input+d.program+line+" "+argument)
}

// do runs a command that must succeed.
func (d *side) do(ctx context.Context, command string, s *service) error {
	out, err := d.try(ctx, command, s, 1, "")
	if err == nil && out.Code != 0 {
		err = fmt.Errorf("%s: exit code %d:\n%s%s", command, out.Code, out.Out, out.Err)
	}
	return err
}

// deploy saves the project's files and deploys it.
func (d *side) deploy(ctx context.Context, p *project) error {
	if err := p.write(d.path, d.written); err != nil {
		return err
	}
	d.written = maps.Clone(p.files)
	return d.do(ctx, "deploy", p.services[0])
}

// ask sends a request to the probe, through its published port if it has one.
func (d *side) ask(ctx context.Context, s *service, slot int, request string) (string, error) {
	if s.published() {
		c, err := d.Dial(ctx, "tcp", fmt.Sprint(d.addresses[s.port%len(d.addresses)], ":", s.port))
		if err != nil {
			return "", err
		}
		return exchange(c, request)
	}
	instance := fmt.Sprint(s.name, "/", slot)
	if request == "facts" {
		if answer, ok := askAgain(ctx, d.exec[instance], s.port); ok {
			return answer, nil
		}
	}
	out, err := d.try(ctx, "ask", s, slot, request)
	if request == "facts" {
		d.exec[instance] = out.Out
	}
	return complete(out.Out+out.Err, err)
}

// askAgain returns the facts of the process that gave an earlier answer, if it still runs. It connects in that process's
// network namespace, because an exec for every question would take a third of a run's time.
func askAgain(ctx context.Context, earlier string, port int) (string, bool) {
	process, _, _ := strings.Cut(earlier, "\n")
	_, namespace, found := strings.Cut(strings.TrimSpace(earlier), "\nend=")
	if !found {
		return "", false
	}
	paths, _ := filepath.Glob("/proc/[0-9]*") // the pattern is valid
	at := slices.IndexFunc(paths, func(path string) bool {
		target, err := os.Readlink(path + "/ns/net")
		return err == nil && target == namespace
	})
	if at < 0 {
		return "", false
	}
	c, err := lab.DialIn(ctx, paths[at]+"/ns/net", "unix", fmt.Sprint("@probe-", port))
	if err != nil {
		return "", false
	}
	answer, err := exchange(c, "facts")
	return answer, err == nil && strings.HasPrefix(answer, process+"\n")
}

func exchange(c net.Conn, request string) (string, error) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(timeout / 2)) // the connection is open
	fmt.Fprintln(c, request)
	text, err := io.ReadAll(c)
	return complete(string(text), err)
}

func complete(answer string, err error) (string, error) {
	if err == nil && !strings.Contains(answer, "end=") {
		err = fmt.Errorf("incomplete answer %.300q", answer)
	}
	return answer, err
}

// add adds the probe's output under the name of an instance.
func (f facts) add(instance, output string) {
	for line := range strings.Lines(output) {
		if name, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && name != "end" {
			f[instance+" "+name] = value
		}
	}
}

// observe returns the facts of all services except the stopped one, which may be nil.
func (d *side) observe(ctx context.Context, p *project, stopped *service) (facts, error) {
	f := maps.Clone(d.results)
	for _, s := range p.services {
		for slot := 1; slot <= s.replicas && s != stopped; slot++ {
			answer, err := d.ask(ctx, s, slot, "facts")
			if err != nil {
				return nil, fmt.Errorf("%s: service %s: %w", d.name, s.name, err)
			}
			f.add(fmt.Sprint(s.name, "/", slot), answer)
		}
	}
	return f, nil
}

// changes replaces the random IDs in f by what has happened to each container since the previous step.
func (d *side) changes(f facts) facts {
	out := maps.Clone(f)
	for name, process := range f {
		// On both sides, a tmpfs without a mode takes that of the mount point that the container's first start has left.
		if len(d.before) > 0 && (strings.HasSuffix(name, " mode/m/tmpfs") || strings.HasSuffix(name, " mode/m/tmpfs-long")) {
			delete(out, name)
		}
		instance, ok := strings.CutSuffix(name, " process")
		if !ok {
			continue
		}
		layer, what := instance+" layer", "replaced"
		switch {
		case process == d.before[name]:
			what = "kept"
		case f[layer] == "unreadable":
			what = "restarted or replaced"
		case f[layer] == d.before[layer]:
			what = "restarted"
		}
		delete(out, name)
		delete(out, layer)
		out[instance+" container"] = what
	}
	return out
}

// inspected is what both engines report about a container.
type inspected struct {
	Config, HostConfig struct{ Labels, Annotations map[string]string }
	State              struct {
		Status   string
		ExitCode int
	}
}

// describe adds the labels, annotations and exit codes of a project's containers to the results. It returns an error while
// the stopped service, which may be nil, is running.
func (d *side) describe(ctx context.Context, stopped *service) error {
	for _, board := range d.boards {
		text, err := d.sh(ctx, board, nil, d.inspect)
		var all []inspected
		if err = cmp.Or(err, json.Unmarshal([]byte(cmp.Or(text, "[]")), &all)); err != nil {
			return err
		}
		for _, c := range all {
			name := hyphenated(c.Config.Labels[d.serviceLabel])
			if stopped != nil && name == hyphenated(stopped.name) {
				if c.State.Status != "exited" {
					return fmt.Errorf("%s is %s", name, c.State.Status)
				}
				d.results[name+" exit-code"] = fmt.Sprint(c.State.ExitCode)
			}
			for _, pairs := range []map[string]string{c.Config.Labels, c.Config.Annotations, c.HostConfig.Annotations} {
				for key, value := range pairs {
					if strings.HasPrefix(key, "test.") {
						d.results[name+" label/"+key] = value
					}
				}
			}
		}
	}
	return nil
}

// gone returns an error while the project has containers.
func (d *side) gone(ctx context.Context) error {
	for _, board := range d.boards {
		if text, err := d.sh(ctx, board, nil, d.inspect); err != nil || text != "" {
			return cmp.Or(err, fmt.Errorf("%s still has containers", board))
		}
	}
	return nil
}
