//go:build !linux

package podman

import (
	"errors"
	"net"
	"os"

	"golang.org/x/sys/unix"
)

// These values are never used, because newInotify always fails.
const (
	inModify = 1 << iota
	inCloseWrite
	inMovedTo
	inDelete
	inOnlyDir
	inOverflow
	inIgnored
	inEventSize
)

func newInotify() (int, error)                  { return 0, errors.ErrUnsupported }
func addWatch(int, string, uint32) (int, error) { return 0, errors.ErrUnsupported }
func socketPair() ([2]int, error)               { return [2]int{}, errors.ErrUnsupported }
func peer(net.Conn) int32                       { return 0 }
func openProcess(int) *os.File                  { return nil }
func awaitExit(*os.File)                        {}

func SignalProcess(string, int, string, unix.Signal) error { return errors.ErrUnsupported }
