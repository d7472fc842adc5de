//go:build sim

package sim

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/chaos/life"
	"piccolo.io/piccolo/scripts/chaos/witness"
	"piccolo.io/piccolo/scripts/sim/kernel"
	"piccolo.io/piccolo/topology"
)

// cluster implements life.Site.
type cluster struct {
	t          *testing.T
	dir        string
	laptop     *kernel.Host
	nodes      *nodetest.Cluster
	boards     []*board
	violations atomic.Int64
	witnesses  witness.Panel
}

func (c *cluster) start() {
	for n := 1; n <= 4; n++ {
		c.boards = append(c.boards, c.newBoard(n))
	}
}

func (c *cluster) board(name string) *board { return c.boards[slices.Index(c.Boards(), name)] }

func (c *cluster) Boards() (names []string) {
	for _, b := range c.boards {
		names = append(names, b.Name)
	}
	return names
}

// terminal collects a command's two outputs.
type terminal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (t *terminal) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.Write(b)
}

func (c *cluster) Type(ctx context.Context, command life.Command) (_ string, code int) {
	ctx, interrupt := context.WithCancel(ctx)
	defer interrupt()
	if command.Interrupt > 0 {
		defer time.AfterFunc(command.Interrupt, interrupt).Stop()
	}
	process := c.laptop.NewProcess(command.Dir)
	defer process.Kill()
	var out terminal
	process.Do(func() {
		code = cli.Run(ctx, append([]string{"piccolo"}, command.Args...), cli.Streams{In: strings.NewReader(""), Out: &out, Err: &out},
			cli.Environment{Lookup: func(name string) (string, bool) {
				value, ok := map[string]string{"HOME": command.Home}[name]
				return value, ok
			}})
	})
	out.mu.Lock()
	defer out.mu.Unlock()
	return out.text.String(), code
}

// Read takes the first current answer of a board that is not cut off.
func (c *cluster) Read(path string, answer any) error {
	problem := errors.New("no master has a current answer")
	for _, b := range c.boards {
		if b.isolated.Load() {
			continue
		}
		var raw json.RawMessage
		asOf, err := b.API().Do(c.t.Context(), http.MethodGet, path, nil, &raw)
		if err == nil && asOf == nil {
			return json.Unmarshal(raw, answer)
		} else if err != nil {
			problem = fmt.Errorf("%w; %s: %w", problem, b.Name, err)
		}
	}
	return problem
}

func (c *cluster) Contents(name string) (string, error) {
	podman := c.board(name).Podman
	names := podman.VolumeNames()
	for _, container := range podman.Containers() {
		names = append(names, container.Name)
	}
	return strings.Join(names, "\n"), nil
}

func (c *cluster) ExpectReboot(name string) (func() error, error) {
	b := c.board(name)
	before := b.boots.Load()
	return func() error {
		if b.boots.Load() == before {
			return errors.New("it has not")
		}
		return nil
	}, nil
}

func (c *cluster) ExpectPowerOff(name string) (func() error, error) {
	b := c.board(name)
	before := b.halts.Load()
	return func() error {
		if b.halts.Load() == before {
			return errors.New("it has not")
		}
		return nil
	}, nil
}

func (c *cluster) SwitchOn(name string, skew time.Duration) (func() error, error) {
	b := c.board(name)
	b.host.StepClock(skew)
	b.boot()
	return func() error { b.host.StepClock(-skew); return nil }, nil
}

func (c *cluster) Stall(name string, seconds int) error {
	c.board(name).host.Stall(time.Duration(seconds) * time.Second)
	time.Sleep(time.Duration(seconds) * time.Second)
	return nil
}

func (c *cluster) Running(name string) (services []string, _ error) {
	for _, container := range c.board(name).Podman.Containers() {
		if container.PID != 0 {
			services = append(services, container.Labels[workload.LabelApp]+"/"+container.Labels[workload.LabelService])
		}
	}
	return services, nil
}

func (c *cluster) CutPower(name string) (func() error, error) {
	b := c.board(name)
	b.powerOff()
	return func() error { b.boot(); return nil }, nil
}

func (c *cluster) CutOff(name string) (func() error, error) {
	b := c.board(name)
	b.cutFrom(c.boards)
	return func() error { b.heal(); return nil }, nil
}

// Leave resets the board instead, because a daemon that leaves would remove the cluster network from the real machine.
func (c *cluster) Leave(name string) (err error) {
	b := c.board(name)
	b.stopDaemon()
	b.stopContainers()
	b.system.Do(func() { err = setup.Reset(c.t.Context(), b.setupOptions()) })
	return err
}

// Join asks the first board, which must be a master.
func (c *cluster) Join(name string) error {
	b := c.board(name)
	token, err := c.boards[0].API().CreateToken(c.t.Context(), api.TokenRequest{Role: topology.RoleSub})
	if err != nil {
		return err
	}
	o := c.nodes.JoinOptions(b.Node)
	o.Options = b.setupOptions()
	o.Token = token.Token
	var joined setup.JoinResult
	b.system.Do(func() { joined, err = setup.Join(c.t.Context(), o) })
	if err != nil {
		return err
	}
	b.ID = joined.NodeID
	b.startDaemon()
	return nil
}

// StepClocks also moves the laptop's clock.
func (c *cluster) StepClocks(by time.Duration) error {
	c.laptop.StepClock(by)
	for _, b := range c.boards {
		b.unplug()
		b.host.StepClock(by)
	}
	time.Sleep(life.Disconnection)
	for _, b := range c.boards {
		b.heal()
	}
	return nil
}

// faults return the function that ends them.
var faults = []struct {
	name string
	do   func(on *board, others []*board) func()
}{
	{"orderly restart", func(on *board, _ []*board) func() { on.stopDaemon(); return on.startDaemon }},
	{"kill", func(on *board, _ []*board) func() { on.killDaemon(); return on.startDaemon }},
	{"power cut", func(on *board, _ []*board) func() { on.powerOff(); return on.boot }},
	{"unplug", func(on *board, _ []*board) func() { on.unplug(); return on.heal }},
	{"cut", func(on *board, others []*board) func() { on.cutFrom(others[:1]); return on.heal }},
	{"partition", func(on *board, others []*board) func() { on.cutFrom(others); return on.heal }},
	{"clock step", func(on *board, _ []*board) func() {
		const decade = 10 * 365 * 24 * time.Hour
		steps := []time.Duration{time.Hour, -time.Hour, decade, -decade}
		step := steps[rand.IntN(len(steps))]
		note("    the clock of %s moves by %s", on.Name, step)
		on.host.StepClock(step)
		return func() { on.host.StepClock(-step) }
	}},
}

// Fault hits the leader four times in ten, and otherwise a random board.
func (c *cluster) Fault(random *rand.Rand, log func(string, ...any), forecast life.Forecaster) error {
	boards := slices.Clone(c.boards)
	random.Shuffle(len(boards), func(i, j int) { boards[i], boards[j] = boards[j], boards[i] })
	if leader := slices.IndexFunc(boards, (*board).leads); random.IntN(10) < 4 && leader > 0 {
		boards[0], boards[leader] = boards[leader], boards[0]
	}
	f := faults[random.IntN(len(faults))]
	compare := func() {}
	if f.name == "power cut" {
		compare = forecast(boards[0].Name)
	}
	log("# %s: %s (from %s)", f.name, boards[0].Name, boards[1].Name)
	end := f.do(boards[0], boards[1:])
	time.Sleep(time.Duration(500+random.IntN(20000)) * time.Millisecond)
	compare()
	end()
	log("# the fault ends")
	return nil
}
