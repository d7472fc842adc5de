package main

import (
	"context"
	"fmt"
	"strings"
)

// The order project has this many services, and this many of them are clients of its database.
const (
	orderServices = 6
	orderClients  = 4
)

// orderTrial compares what happens while a project starts and stops. Its services record two facts on their boards:
// "started" once they work, which is true if their dependency was ready first, and "saved" during their stop.
type orderTrial struct{ trial }

func newOrderTrial(t *testbed, log func(string)) *orderTrial {
	p := orderProject()
	return &orderTrial{trial{project: p, sides: sides(t, p.name), log: log}}
}

// orderProject returns a database with clients on both nodes, and one whose recovery outlasts its health check.
func orderProject() *project {
	const port = "9990"
	p := &project{name: "order", compose: object{"name": "order"}}
	add := func(name, node string, command ...any) object {
		s := p.compose.at("services", name)
		s["image"] = image
		s["command"] = command
		s["environment"] = object{"NAME": name, "PORT": port}
		s["stop_grace_period"] = "30s"
		s["x-piccolo"] = object{"pin": node}
		s.add("volumes", "/srv/order/"+name+":/out")
		p.services = append(p.services, &service{project: p, object: s, name: name})
		return s
	}
	database := func(name, node, firstStart, laterStart string, retries int) object {
		s := add(name, node, "database")
		s.at("environment")["FIRST_START"] = firstStart
		s.at("environment")["LATER_START"] = laterStart
		s["healthcheck"] = object{"test": list("CMD", "/probe", "ask", "health"), "interval": "2s", "retries": retries}
		return s
	}
	client := func(name, node, host string, required bool) object {
		s := add(name, node, "client", host+":"+port)
		s.at("depends_on")["db"] = object{"condition": "service_healthy", "required": required}
		return s
	}
	database("db", "board1", "4s", "4s", 60).add("ports", port+":"+port)
	database("slow", "board2", "0s", "9s", 3)
	client("near", "board1", "db", true)
	client("far", "board2", "db", true)
	client("optional", "board2", "db", false)
	client("host", "board1", "127.0.0.1", true)["network_mode"] = "host"
	p.files = map[string]file{"compose.yaml": {text: p.compose.String(), mode: 0o644}}
	return p
}

// run takes the steps that leave other projects alone. The project is running afterward.
func (t *orderTrial) run(ctx context.Context) error {
	deploy := func(d *side) error { return d.deploy(ctx, t.project) }
	command := func(name string) func(*side) error {
		return func(d *side) error { return d.do(ctx, name, t.services[0]) }
	}
	stop := func(d *side) error {
		err := d.do(ctx, "stop-all", t.services[0])
		for _, database := range t.services[:orderServices-orderClients] {
			if err == nil {
				err = eventually(ctx, func() error { return d.describe(ctx, database) })
			}
		}
		return err
	}
	for _, step := range []orderStep{
		{name: "deploy", do: deploy, fact: "started", count: orderServices},
		{name: "stop", do: stop, fact: "saved", count: orderClients},
		{name: "start", do: command("start-all"), fact: "started", count: orderServices},
		{name: "remove", do: command("remove"), fact: "saved", count: orderClients},
		{name: "deploy again", do: deploy, fact: "started", count: orderServices},
	} {
		if err := t.take(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

// coldBoot cuts the power of both nodes. Docker orders nothing at boot, so its side is killed and started by Compose.
func (t *orderTrial) coldBoot(ctx context.Context) error {
	boot := func(d *side) error {
		if d.host == dockerBoard {
			_, err := d.sh(ctx, d.host, nil, "cd "+d.dir+"; docker compose kill; docker compose stop; docker compose start")
			return err
		}
		for _, action := range []string{"power-cut", "start"} {
			for _, board := range []string{"board2", "board1"} { // the clients' node is back before the master
				if err := d.Do(ctx, action, board); err != nil {
					return err
				}
			}
		}
		return nil
	}
	return t.take(ctx, orderStep{name: "cold boot", do: boot, fact: "started", count: orderServices})
}

// orderStep is an action after which count services record a fact.
type orderStep struct {
	name  string
	do    func(*side) error
	fact  string
	count int
}

// take applies a step to both sides, and compares what their services record.
func (t *orderTrial) take(ctx context.Context, step orderStep) error {
	t.log(step.name)
	files := "/srv/order/*/" + step.fact
	err := t.both(func(d *side) error {
		d.results = facts{}
		if _, err := d.onBoards(ctx, "rm -f "+files+"; sync -f /"); err != nil {
			return err
		}
		if err := step.do(d); err != nil {
			return err
		}
		return eventually(ctx, func() error {
			text, err := d.onBoards(ctx, "cat "+files+" 2>/dev/null || true")
			d.results = facts{}
			d.results.add(t.name, text)
			if err == nil && len(d.results) != step.count {
				err = fmt.Errorf("got the facts %v, want %d of them", d.results, step.count)
			}
			return err
		})
	})
	if differing, _ := compare(nil, step.name, t.sides[0].results, t.sides[1].results); err == nil && len(differing) > 0 {
		err = differences(differing)
	}
	if err != nil {
		return fmt.Errorf("project %s: step %q: %w", t.name, step.name, err)
	}
	return nil
}

// onBoards runs a script on each of the side's boards, and returns all output.
func (d *side) onBoards(ctx context.Context, script string) (string, error) {
	var all []string
	for _, board := range d.boards {
		text, err := d.sh(ctx, board, nil, script)
		if err != nil {
			return "", err
		}
		all = append(all, text)
	}
	return strings.Join(all, "\n"), nil
}
