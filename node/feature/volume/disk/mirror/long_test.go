//go:build long

package mirror

import "testing"

func TestNoFlushedWriteIsLostInManyFaults(t *testing.T) {
	for seed := range 12 {
		runModel(t, uint64(100+seed), 1+seed%2, 100, false)
	}
}

func TestNoFlushedWriteIsLostAroundBursts(t *testing.T) {
	for seed := range 8 {
		runModel(t, uint64(200+seed), 1+seed%2, 100, true)
	}
}
