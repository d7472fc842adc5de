//go:build long

package mirror

import "testing"

func TestNoFlushedWriteIsLostInManyFaults(t *testing.T) {
	for seed := range 12 {
		runModel(t, uint64(100+seed), 1+seed%2, 100)
	}
}
