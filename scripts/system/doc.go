// Package system tests Piccolo from the outside, on lab boards with the real binary and real Podman. The tests need root:
//
//	go test -tags lab ./scripts/system
//
// Each test has its own lab, and its subtests run in order on the same cluster. Deadlines are generous, because
// `make bench` measures speed.
package system
