package placement

import (
	"flag"
	"os"
	"testing"

	"go.uber.org/goleak"
)

// TestMain lowers the number of cases per property, because each one simulates a cluster. `make test-long` sets
// RAPID_CHECKS.
func TestMain(m *testing.M) {
	if os.Getenv("RAPID_CHECKS") == "" {
		if err := flag.Set("rapid.checks", "30"); err != nil {
			panic(err)
		}
	}
	goleak.VerifyTestMain(m)
}
