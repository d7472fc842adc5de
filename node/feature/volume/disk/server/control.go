package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/feature/volume/disk/mirror"
	"piccolo.io/piccolo/node/feature/volume/disk/state"
)

// A connection to the control socket carries one request: a byte, which may have a descriptor attached, and a JSON
// value. The replies are JSON values too. After an upgrade, the two ends briefly belong to different releases.
type request struct {
	Op string `json:"op"`
	ID string `json:"id,omitempty"`
	// Disks is the argument of opApply.
	Disks []Disk `json:"disks,omitempty"`
	// Query is the argument of opHistory.
	Query *mirror.Query `json:"query,omitempty"`
}

const (
	// opApply sets the node's disks. The service replies with a snapshot, and with another after every change.
	opApply = "apply"
	// opView returns the view of a disk, after announcing its current size to the kernel.
	opView = "view"
	// opAttach serves a disk on the attached FUSE connection and returns its view. The previous device fails.
	opAttach = "attach"
	// opWatch makes a disk's device look for SQLite's journals in the attached fanotify group.
	opWatch = "watch"
	// opFail makes a disk's device fail every request.
	opFail = "fail"
	opLive = "live"
	// opUnblock makes the blocked disks of the app named by ID continue without their copies, and returns their number.
	opUnblock = "unblock"
	// opHistory has no timeout, and its reply may be followed by data.
	opHistory = "history"
)

// callTimeout limits a request other than opApply.
const callTimeout = 30 * time.Second

// ErrNoService means that the service is not running, as during its restart.
var ErrNoService = errors.New("no response from " + serviceName)

type reply[T any] struct {
	Error  string `json:"error,omitempty"`
	Result T      `json:"result"`
}

// snapshot is the state of the service.
type snapshot struct {
	// Binary identifies the file that the service was started from.
	Binary string          `json:"binary"`
	Disks  map[string]view `json:"disks"`
}

// view is the state of one disk in the service.
type view struct {
	Status state.Status `json:"status"`
	// Record is the record that the node has stored, which may be newer than the one in its plan.
	Record state.Record `json:"record"`
	Size   int64        `json:"size"`
	// Serve means that the disk should be mounted, and Ready that it may be attached now.
	Serve bool `json:"serve,omitempty"`
	Ready bool `json:"ready,omitempty"`
	// Device names the working FUSE connection, if there is one.
	Device string `json:"device,omitempty"`
	// Unknown is set by the Client while the service cannot be started. The mount is then left alone.
	Unknown bool `json:"-"`
}

// send connects to the service and sends r with the given descriptors. The connection is closed when ctx ends, which
// the caller must ensure.
func send(ctx context.Context, r request, descriptors ...int) (*json.Decoder, error) {
	conn, err := dial(ctx, r, descriptors...)
	if err != nil {
		return nil, err
	}
	return json.NewDecoder(conn), nil
}

// dial is like send, but returns the connection.
func dial(ctx context.Context, r request, descriptors ...int) (net.Conn, error) {
	conn, err := net.DialUnix("unix", nil, &net.UnixAddr{Name: socketPath})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrNoService, err)
	}
	context.AfterFunc(ctx, func() { conn.Close() })
	var rights []byte
	if len(descriptors) > 0 {
		rights = unix.UnixRights(descriptors...)
	}
	if _, _, err := conn.WriteMsgUnix([]byte{0}, rights, nil); err != nil {
		return nil, err
	}
	return conn, json.NewEncoder(conn).Encode(r)
}

// receive reads the next reply.
func receive[T any](replies *json.Decoder) (T, error) {
	var r reply[T]
	if err := replies.Decode(&r); err != nil {
		return r.Result, fmt.Errorf("%w: %w", ErrNoService, err)
	}
	if r.Error != "" {
		return r.Result, errors.New(r.Error)
	}
	return r.Result, nil
}

// call sends a request that has one reply.
func call[T any](ctx context.Context, r request, descriptors ...int) (result T, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	replies, err := send(ctx, r, descriptors...)
	if err != nil {
		return result, err
	}
	return receive[T](replies)
}

// Unblock makes the app's disks on this node continue without the copies that they are waiting for, and returns the
// number of such disks. It needs root, but neither the daemon nor a master.
func Unblock(ctx context.Context, app string) (int, error) {
	if !exists(runDir) {
		return 0, nil
	}
	return call[int](ctx, request{Op: opUnblock, ID: app})
}

// binaryID identifies the file that this process was started from, even if that file has been replaced.
func binaryID() string {
	var st unix.Stat_t
	_ = unix.Stat("/proc/self/exe", &st) // without /proc, all binaries look alike
	return fmt.Sprint(st.Ino, st.Size)
}
