package storetest

import (
	"flag"
	"runtime"
	"runtime/debug"
	"strconv"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// Main runs the tests of a package that starts clusters, checks for leaked goroutines and exits.
//
// Such tests mostly wait, so Main runs five for every two CPUs unless -parallel is given. It keeps Go's default with
// -short, which accompanies the race detector: clusters that are starved of CPU lose their quorum.
func Main(m *testing.M) {
	flag.Parse()
	keep := testing.Short()
	flag.Visit(func(f *flag.Flag) { keep = keep || f.Name == "test.parallel" })
	if !keep {
		_ = flag.Set("test.parallel", strconv.Itoa(runtime.GOMAXPROCS(0)*5/2))
	}
	debug.SetGCPercent(300)
	VerifyMain(m)
}

// VerifyMain is like goleak.VerifyTestMain, for tests that run store members.
func VerifyMain(m *testing.M, ignore ...goleak.Option) {
	ignore = append(ignore, stuckInEtcd())
	goleak.VerifyTestMain(draining{m, ignore}, ignore...)
}

// stuckInEtcd ignores a fault of etcd v3.7, which closes its database before its peer listener. A peer's request for
// /version in between panics with a lock held, and the next one waits forever. It affects only the stopped server.
func stuckInEtcd() goleak.Option {
	return goleak.IgnoreAnyFunction("go.etcd.io/etcd/server/v3/etcdserver.(*EtcdServer).StorageVersion")
}

// draining waits for connections between members to close before the leak check. They can outlive their server until
// etcd's read deadline of 5s or, if they were never used, until the first keep-alive probe after 30s.
type draining struct {
	m      *testing.M
	ignore []goleak.Option
}

func (d draining) Run() int {
	code := d.m.Run()
	for deadline := time.Now().Add(45 * time.Second); time.Now().Before(deadline); {
		if goleak.Find(d.ignore...) == nil { // Find retries for a while itself
			break
		}
	}
	return code
}
