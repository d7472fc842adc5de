package fencer

import (
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"
)

// sendTimeout is the timeout for connecting or writing to the fencer, which always reads unless it hangs.
const sendTimeout = time.Second

// Client is the daemon's client for the fencing process. It is not safe for concurrent use.
type Client struct {
	socket  string
	command []string
	conn    net.Conn
	child   *exec.Cmd
	// dialed is true after the attempt to connect to a previous daemon's fencer.
	dialed bool
}

// New returns a Client without starting the process. The process listens on socket, whose directory must be private to
// the daemon. It is started with command, which must call Main.
func New(socket string, command ...string) *Client { return &Client{socket: socket, command: command} }

// Hold sends a lease to the fencer. If Hold returns nil, the lease is enforced even if this process dies. Hold reuses a
// fencer left by a previous daemon, or starts one when there is a target. The fencer exits when no targets remain.
func (g *Client) Hold(w Lease) error {
	line, err := json.Marshal(w)
	if err != nil {
		return err
	}
	for try := 1; ; try++ {
		if g.conn == nil && !g.dialed {
			g.conn, _ = net.DialTimeout("unix", g.socket, sendTimeout)
			g.dialed = true
		}
		if g.conn == nil && len(w.Targets) == 0 {
			return nil
		}
		if g.conn == nil {
			if err := g.spawn(); err != nil {
				return fmt.Errorf("start the fencing process: %w", err)
			}
		}
		err := g.send(append(line, '\n'))
		if err != nil || len(w.Targets) == 0 {
			g.drop()
		}
		if err == nil {
			return nil
		}
		if try == 2 {
			return fmt.Errorf("send the lease to the fencing process: %w", err)
		}
	}
}

func (g *Client) send(line []byte) error {
	if err := g.conn.SetWriteDeadline(time.Now().Add(sendTimeout)); err != nil {
		return err
	}
	_, err := g.conn.Write(line)
	return err
}

// spawn starts a fencing process. It creates the listener itself so that it can connect immediately.
func (g *Client) spawn() error {
	if err := os.Remove(g.socket); err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: g.socket, Net: "unix"})
	if err != nil {
		return err
	}
	l.SetUnlinkOnClose(false)
	defer l.Close()
	f, err := l.File()
	if err != nil {
		return err
	}
	defer f.Close()
	child := exec.Command(g.command[0], g.command[1:]...)
	child.Args[0] = filepath.Base(os.Args[0]) // the name shown by ps
	child.Dir = "/"
	child.Env = []string{}
	child.Stderr = os.Stderr
	child.ExtraFiles = []*os.File{f}
	child.SysProcAttr = &syscall.SysProcAttr{Setsid: true} // do not receive the terminal's Ctrl-C
	if err := child.Start(); err != nil {
		return err
	}
	g.child = child
	g.conn, err = net.DialTimeout("unix", g.socket, sendTimeout)
	return err
}

// drop disconnects from a fencer that has exited, hangs or is no longer needed, and kills it if it is a child.
func (g *Client) drop() {
	g.conn.Close()
	g.conn = nil
	if g.child != nil {
		_ = g.child.Process.Kill()
		_ = g.child.Wait()
		g.child = nil
	}
}

// Close disconnects from the fencer, which continues to enforce the last lease.
func (g *Client) Close() {
	if g.conn != nil {
		g.conn.Close()
		g.conn = nil
	}
	if g.child != nil {
		_ = g.child.Process.Release()
	}
}
