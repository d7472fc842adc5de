//go:build sim

package sim

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"os"
	"path/filepath"
	"runtime/pprof"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-containerregistry/pkg/registry"

	"piccolo.io/piccolo/scripts/chaos/life"
	"piccolo.io/piccolo/scripts/sim/kernel"
)

var (
	seed       = flag.Uint64("seed", 1, "seed of the operations, faults and delays")
	operations = flag.Int("operations", 200, "end after the round with this many operations")
	losses     = flag.Int("losses", 0, "only compare this many power cuts with their forecasts")
	edits      = flag.String("edits", "", "run only these comma-separated edits, or all")
	profile    = flag.String("profile", "", "file for a CPU profile")
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func writeFile(path string, content []byte, mode os.FileMode) {
	check(os.MkdirAll(filepath.Dir(path), 0o755))
	check(os.WriteFile(path, content, mode))
}

// TestLife prints the timeline and the daemons' logs. It exits the process, because libraries leave goroutines in the bubble.
// The caller provides an empty TMPDIR, and removes it.
func TestLife(t *testing.T) {
	selected, err := life.ParseEdits(*edits)
	if err != nil || selected != nil && *losses > 0 {
		t.Fatalf("invalid -edits: %v", cmp.Or(err, errors.New("it cannot be used with -losses")))
	}
	dir := os.TempDir()
	t.Setenv("SSL_CERT_FILE", dir+"/users/crt")
	t.Setenv("SSL_CERT_DIR", dir+"/none")
	t.Setenv("PATH", dir+"/bin")
	installPrograms(dir + "/bin")
	if *profile != "" {
		check(pprof.StartCPUProfile(must(os.Create(*profile))))
	}
	check(kernel.Start(*seed))
	exit := make(chan int)
	go func() {
		code := <-exit
		pprof.StopCPUProfile()
		syscall.Exit(code)
	}()
	go watchClock()
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(time.Until(time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)))
		c := &cluster{t: t, dir: dir, laptop: kernel.NewHost(netip.MustParseAddr(life.LaptopAddress), dir+"/laptop")}
		c.laptop.NewProcess(dir).Do(func() { c.live(selected) })
		exit <- int(min(c.violations.Load(), 1))
		<-exit
	})
}

// ticks counts the simulated seconds.
var ticks atomic.Int64

// watchClock ends a run whose simulated time stands still.
func watchClock() {
	for last := int64(-1); ticks.Load() != last; {
		last = ticks.Load()
		for range 1500 { // short steps take longer in a starved or suspended process
			time.Sleep(20 * time.Millisecond)
		}
	}
	fmt.Println("VIOLATION: simulated time stands still: a goroutine loops, or waits for something that scripts/sim/kernel does not simulate")
	check(pprof.Lookup("goroutine").WriteTo(os.Stdout, 2))
	syscall.Exit(1)
}

func note(format string, args ...any) {
	fmt.Printf("%s %s\n", time.Now().UTC().Format(timeFormat), fmt.Sprintf(format, args...))
}

const timeFormat = "15:04:05.000"

func (c *cluster) violation(promise, format string, args ...any) {
	c.violations.Add(1)
	note("VIOLATION of %q: %s", promise, fmt.Sprintf(format, args...))
}

func (c *cluster) live(edits []string) {
	go func() {
		for range time.Tick(time.Second) {
			ticks.Add(1)
		}
	}()
	users := c.dir + "/users"
	certify(users)
	listener := must(net.Listen("tcp", life.RegistryAddress))
	go func() { check(http.Serve(listener, registry.New(registry.Logger(log.New(io.Discard, "", 0))))) }()
	c.start()
	init := c.nodes.Init
	note("RESULT %s", life.Run(c.t.Context(), life.Options{
		Seed: *seed, Operations: *operations, Losses: *losses, Edits: edits, Note: note, Say: note, Violation: c.violation,
		Simulation: life.Simulation{
			Site: c, Dir: users, API: init.API, AdminToken: string(must(os.ReadFile(init.AdminToken))), RecoveryKey: string(must(os.ReadFile(init.RecoveryKey))),
			Witnesses: &c.witnesses,
		},
	}))
	if c.t.Failed() {
		c.violation("run", "a daemon did not start or stop properly; see above")
	}
}

// certify writes the forge's certificate and key.
func certify(dir string) {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	c := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().AddDate(20, 0, 0), IPAddresses: []net.IP{net.ParseIP(life.LaptopAddress)}}
	writeFile(dir+"/crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, c, c, key.Public(), key))}), 0o600)
	writeFile(dir+"/key", pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}), 0o600)
}
