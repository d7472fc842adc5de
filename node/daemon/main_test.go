package daemon

import (
	"context"
	"os"
	"testing"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/api/deploy"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 2 && os.Args[1] == "read-upload" { // a master of a test has started this process
		if deploy.Main(context.Background(), os.Stdin, os.Stdout) != nil {
			os.Exit(1)
		}
		return
	}
	goleak.VerifyTestMain(patient{m})
}

// patient lets what was stopped end before leaks are looked for: etcd's read
// deadline of 5 s can win over its wish to close a connection.
type patient struct{ m *testing.M }

func (p patient) Run() int {
	code := p.m.Run()
	for deadline := time.Now().Add(15 * time.Second); time.Now().Before(deadline); {
		if goleak.Find() == nil { // waits a little itself
			break
		}
	}
	return code
}
