package container

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/feature"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
)

const (
	// maxCommands limits the privileged commands that run at once. A forwarded connection needs one only to connect.
	maxCommands = 4
	// waitTimeout limits the wait for a free command, and for a connection.
	waitTimeout = 15 * time.Second
)

// ServeNode adds the part of the feature that works in the containers.
func ServeNode(n *feature.Node) {
	running := make(chan struct{}, maxCommands)
	var plan atomic.Pointer[[]workload.Instance]
	plan.Store(new([]workload.Instance))
	n.OnWholePlan(func(p workload.Plan) { plan.Store(&p.Instances) })
	n.Handle(Command, func(ctx context.Context, request json.RawMessage, s io.ReadWriter) error {
		var j job
		if err := json.Unmarshal(request, &j); err != nil {
			return api.Invalidf("invalid request: %w", err)
		}
		c, err := n.Podman.Inspect(ctx, j.Container)
		if err != nil {
			return api.Unavailablef("cannot find the container: %w", err)
		}
		if err := j.findMount(ctx, n.Podman, *plan.Load(), c); err != nil {
			return err
		}
		select {
		case running <- struct{}{}:
		case <-time.After(waitTimeout):
			return api.Unavailablef("too many copies are running on this node: the limit is %d", maxCommands)
		}
		j.Container = c.ID
		j.PID = c.PID
		var port net.Conn
		err = privileged(ctx, n.Program, j, func(command *net.UnixConn) (err error) {
			if j.Port == 0 {
				return relay(command, s, s)
			}
			port, err = receive(command)
			return err
		})
		<-running
		if tcp, ok := port.(*net.TCPConn); ok {
			defer tcp.Close()
			defer context.AfterFunc(ctx, func() { _ = tcp.Close() })()
			// A server that exits without reading TLS's closing message resets the connection, as PostgreSQL does.
			if err := relay(tcp, s, s); err != nil && !errors.Is(err, syscall.ECONNRESET) {
				return api.Unavailablef("the connection to port %d failed: %w", j.Port, err)
			}
		}
		return err
	})
}

// privileged starts Main for a job, and calls use with the other end of its standard input.
func privileged(ctx context.Context, program string, j job, use func(*net.UnixConn) error) error {
	var ours [2]net.Conn
	var theirs [2]*os.File
	for i := range ours {
		fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		theirs[i] = os.NewFile(uintptr(fds[1]), "socket")
		defer theirs[i].Close()
		if ours[i], err = connOf(fds[0]); err != nil {
			return err
		}
		defer ours[i].Close()
		defer context.AfterFunc(ctx, func() { _ = ours[i].Close() })()
	}
	arg, _ := json.Marshal(j) // cannot fail
	command := []string{program, Command, string(arg)}
	err := unit.Attach(ctx, "piccolo-access", "Piccolo's access to a container", command,
		theirs[0], theirs[1], theirs[1])
	if err = cmp.Or(err, theirs[0].Close(), theirs[1].Close()); err != nil {
		return fmt.Errorf("start piccolo %s: %w", Command, err)
	}
	err = use(ours[0].(*net.UnixConn))
	_ = ours[0].Close()
	status, _ := io.ReadAll(io.LimitReader(ours[1], 64<<10)) // a failed read leaves invalid JSON
	var problem *api.Problem
	if json.Unmarshal(status, &problem) != nil {
		return api.Unavailablef("piccolo %s ended unexpectedly: %.300q", Command, status).
			WithHint("check the node's free memory")
	} else if problem != nil {
		return problem.Err()
	}
	return err
}

// connOf takes ownership of a socket.
func connOf(fd int) (net.Conn, error) {
	f := os.NewFile(uintptr(fd), "socket")
	defer f.Close()
	return net.FileConn(f)
}

// receive returns the connection that connect has sent.
func receive(c *net.UnixConn) (net.Conn, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := c.ReadMsgUnix(make([]byte, 1), control)
	if messages, _ := unix.ParseSocketControlMessage(control[:n]); len(messages) == 1 {
		if fds, _ := unix.ParseUnixRights(&messages[0]); len(fds) == 1 {
			return connOf(fds[0])
		}
	}
	return nil, cmp.Or(err, errors.New("received no connection"))
}

// Main runs the job in arg, which is JSON, and writes an api.Problem or null to status. Standard input must be a
// socket, which carries the archive or receives the connection. The process must exit when Main returns.
func Main(ctx context.Context, arg string, status io.Writer) error {
	var j job
	if err := json.Unmarshal([]byte(arg), &j); err != nil {
		return api.Invalidf("invalid job: %w", err)
	}
	var problem *api.Problem
	if err := j.run(ctx); err != nil {
		problem = new(api.ProblemOf(api.Classify(err), 0, ""))
	}
	return json.NewEncoder(status).Encode(problem)
}

func (j job) run(ctx context.Context) error {
	if j.Source != "" {
		files, err := mounted(j.Source, j.Target)
		if err != nil {
			return explain("open", j.Target, err)
		}
		return j.copy(files)
	}
	process := "/proc/" + strconv.Itoa(j.PID)
	root, rootErr := os.OpenRoot(process + "/root")
	network, networkErr := os.Open(process + "/ns/net")
	info, err := os.Stat(process)
	cgroup, _ := os.ReadFile(process + "/cgroup") // read last, in case the PID was reused
	if cmp.Or(rootErr, networkErr, err) != nil || !strings.Contains(string(cgroup), j.Container) {
		return api.Conflictf("the container is not running").WithHint("run `piccolo ps` to list the running containers")
	}
	if j.Port != 0 {
		return connect(ctx, network, j.Port)
	}
	owner := info.Sys().(*syscall.Stat_t)
	files := tree{
		top:  process + "/root",
		open: func(dir string) (*os.Root, error) { return root.OpenRoot("." + dir) },
		uid:  int(owner.Uid),
		gid:  int(owner.Gid),
	}
	return j.copy(files)
}

func (j job) copy(files tree) error {
	unix.Umask(0)
	if j.Read != "" {
		return files.pack(os.Stdin, j.Read)
	}
	if err := files.unpack(os.Stdin, j.Write, ""); err != nil {
		return err
	}
	return copyStream(io.Discard, os.Stdin)
}

// connect tries a port on the addresses of a network namespace, loopback first, and sends the connection to the daemon.
func connect(ctx context.Context, namespace *os.File, port int) error {
	runtime.LockOSThread()
	if err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET); err != nil {
		return api.Unavailablef("cannot enter the container's network: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	addresses, first := net.InterfaceAddrs()
	for _, a := range addresses {
		host, _, _ := strings.Cut(a.String(), "/")
		c, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(host, strconv.Itoa(port)))
		if err != nil {
			first = cmp.Or(first, err)
			continue
		}
		f, err := c.(*net.TCPConn).File()
		if err != nil {
			return err
		}
		defer f.Close()
		return unix.Sendmsg(unix.Stdin, []byte{0}, unix.UnixRights(int(f.Fd())), nil, 0)
	}
	return api.Conflictf("cannot connect to port %d in the container: %v", port, first).
		WithHint("check that the service listens on that port")
}
