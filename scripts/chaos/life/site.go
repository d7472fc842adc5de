package life

import (
	"context"
	"math/rand/v2"
	"net"
	"net/http"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"piccolo.io/piccolo/scripts/chaos/witness"
)

// Site is a cluster as the operations see it: a lab or a simulation.
type Site interface {
	// Boards returns the names of the nodes. The first has created the cluster.
	Boards() []string
	// Type runs piccolo on the laptop, and returns its output and exit code.
	Type(ctx context.Context, c Command) (out string, code int)
	// Read gets a path of the API from a master.
	Read(path string, answer any) error
	// Ask sends a query of service.sh to an app's database or, with port 80, to its website.
	Ask(app string, port int, query string) (string, error)
	// Rows lists the rows of the database in an exported volume.
	Rows(archive string) (string, error)
	// Contents lists a board's containers, volumes and disks.
	Contents(board string) (string, error)
	// ExpectReboot returns a function that fails until the board has shut down and is switched on again.
	ExpectReboot(board string) (func() error, error)
	// ExpectPowerOff returns a function that fails until the board has shut down.
	ExpectPowerOff(board string) (func() error, error)
	// SwitchOn starts a board whose clock is off by skew, until correct is called.
	SwitchOn(board string, skew time.Duration) (correct func() error, err error)
	// Stall blocks a board's card for some time.
	Stall(board string, seconds int) error
	// Fault injects a fault, logs it, and ends it.
	Fault(random *rand.Rand, log func(string, ...any), forecast Forecaster) error
	// Running returns APP/SERVICE for each running container of a board.
	Running(board string) ([]string, error)
	// CutPower switches a board off without a shutdown.
	CutPower(board string) (switchOn func() error, err error)
	// CutOff separates a board from the other boards, but not from the laptop.
	CutOff(board string) (reconnect func() error, err error)
	// Leave stops the containers of a sub that was removed, and deletes its identity. Join adds it again.
	Leave(board string) error
	Join(board string) error
	// ReadData returns the files of a name in a board's directory or Podman volume, and in its subdirectories.
	ReadData(board, place, file string) (string, error)
	// StepClocks moves the clocks of all boards, and unplugs the boards for the time Disconnection.
	StepClocks(by time.Duration) error
}

// Command is one run of piccolo.
type Command struct {
	Args      []string
	Dir, Home string
	// Interrupt, unless it is 0, is the time after which the user presses Ctrl-C.
	Interrupt time.Duration
}

// Simulation is a cluster of one master and three subs in this process. Run must be called on its laptop, where a registry
// listens on RegistryAddress.
type Simulation struct {
	Site Site
	// Dir gets the users' files. It has the forge's certificate and key, as crt and key.
	Dir string
	// API is the master's address.
	API                     string
	AdminToken, RecoveryKey string
	// Witnesses receives the reports of the simulated journals.
	Witnesses *witness.Panel
}

func (w *world) inLab() bool { return w.Lab != nil }

func (w *world) awaitsUpgrade() bool { return w.inLab() && w.Lab.Binary != w.Binary }

func (u *user) startSimulation() {
	u.forge = &forge{dir: u.dir, transport: new(http.Transport), small: static.NewLayer(make([]byte, 1024), types.OCIUncompressedLayer)}
	require(harness, u.forge.serve(u.ctx, must(net.Listen("tcp", forgeAddress))))
	u.login(admin, u.Simulation.AdminToken)
	u.write("recovery.key", u.Simulation.RecoveryKey)
}
