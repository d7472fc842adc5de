package target

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path"
	"strings"
	"sync"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"piccolo.io/piccolo/node/host/wake"
)

const (
	// bytesInFlight limits a transfer's buffers.
	bytesInFlight = 1 << 20
	// Every server accepts requests of smallRequest bytes. Those of largeRequest take less CPU time.
	smallRequest, largeRequest = 32 << 10, 128 << 10
)

// server is a fileSystem on an SFTP server. It connects again when its connection breaks.
type server struct {
	retrier
	root string
	// ctx ends the connection, and cancel ends ctx.
	ctx    context.Context
	cancel func()
	config Config
	url    *url.URL

	mu sync.Mutex
	// client is nil while there is no connection. disconnect closes it.
	client     *sftp.Client
	disconnect func()
}

func openSFTP(ctx context.Context, c Config, u *url.URL) (Target, error) {
	s := &server{root: path.Clean(u.Path), config: c, url: u}
	if rest, home := strings.CutPrefix(s.root+"/", "/~/"); home {
		s.root = path.Clean(rest)
	}
	s.ctx, s.cancel = context.WithCancel(ctx)
	if _, err := s.connection(); err != nil {
		s.cancel()
		return nil, err
	}
	s.reached.Store(true)
	return tree{s}, nil
}

// connection returns the current connection, or opens one.
func (s *server) connection() (_ *sftp.Client, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client != nil {
		return s.client, nil
	}
	config, err := sshConfig(s.config, s.url)
	if err == nil {
		err = requireHostKey(config, s.config.HostKey)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(s.ctx)
	defer func() {
		if err != nil {
			cancel()
		}
	}()
	conn, err := connect(ctx, s.url, config)
	if err != nil {
		return nil, err
	}
	c, err := newClient(conn)
	if err != nil {
		return nil, fmt.Errorf("cannot start SFTP on %s: %w", s.url.Host, err)
	}
	if _, err := c.Stat(s.root); err != nil { // not wrapped, because callers take fs.ErrNotExist for a missing object
		advice := "create it, or mount its disk"
		if path.IsAbs(s.root) {
			advice += "; if it is in the user's home, as on a storage box, use the path /~" + s.root
		}
		return nil, fmt.Errorf("cannot use directory %s on %s (%v): %s", s.root, s.url.Host, err, advice)
	}
	// Keep the connection from timing out while the caller has nothing to send. This uses SFTP rather than SSH, so that
	// the connection does time out if the server hangs on its disk.
	go func() {
		for wake.Sleep(ctx, stallTimeout/4) {
			_, _ = c.Stat(s.root)
		}
	}()
	s.client = c
	s.disconnect = cancel
	return c, nil
}

// newClient starts SFTP with the largest requests that the server is known to accept. The library would take the shorter
// response of another server for the end of the file.
func newClient(conn *ssh.Client) (*sftp.Client, error) {
	c, err := sftp.NewClient(conn)
	if err != nil {
		return nil, err
	}
	// OpenSSH has this extension since version 8.6, and allows almost 256 KiB. Other servers have it with other limits.
	_, hasLimits := c.HasExtension("limits@openssh.com")
	size := smallRequest
	if hasLimits && bytes.HasPrefix(conn.ServerVersion(), []byte("SSH-2.0-OpenSSH_")) {
		size = largeRequest
	}
	return c, cmp.Or(sftp.MaxPacketUnchecked(size)(c), sftp.MaxConcurrentRequestsPerFile(bytesInFlight/size)(c))
}

// closeIfBroken reports whether a connection has failed, and then closes it. The library's errors do not always tell.
func (s *server) closeIfBroken(c *sftp.Client) bool {
	if _, err := c.Stat(s.root); err == nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client == c {
		s.disconnect()
		s.client = nil
	}
	return true
}

// do calls request, and repeats it on a new connection if the connection has failed.
func (s *server) do(ctx context.Context, request func(*sftp.Client) error) error {
	return s.retry(ctx, func() error {
		c, err := s.connection()
		if err == nil {
			if err = request(c); err == nil || !s.closeIfBroken(c) {
				return err
			}
		}
		return cmp.Or[error](context.Cause(s.ctx), temporary{err})
	})
}

// write uploads a file, over several connections if necessary. Each outage gets the full time for retries, as long as
// the upload has advanced since the last one.
func (s *server) write(ctx context.Context, name string, r io.Reader) error {
	u := &upload{name: path.Join(s.root, name), data: replay{source: r}}
	var err error
	for again := true; again; {
		again = false
		err = s.do(ctx, func(c *sftp.Client) error {
			before := u.data.end
			err := u.resume(c)
			if again = err != nil && u.data.end > before && s.closeIfBroken(c); again {
				return nil // the upload has advanced, so this is a new outage
			}
			return err
		})
	}

	if status := (*sftp.StatusError)(nil); errors.As(err, &status) && status.FxCode() == sftp.ErrSSHFxFailure {
		if u.written <= maxFATFile && u.data.end > maxFATFile {
			return fmt.Errorf("%w: %s", err, fatLimit)
		}
		return Full(fmt.Errorf("%w: check that the server's disk is not full", err))
	}
	if err == nil && u.data.err != io.EOF { // the library takes io.ErrUnexpectedEOF for the end of the file
		return u.data.err
	}
	return err
}

// upload is a file that may be written over several connections.
type upload struct {
	name string
	data replay
	// written is the number of bytes that the server has acknowledged.
	written int64
}

// resume writes the rest of the file.
func (u *upload) resume(c *sftp.Client) (err error) {
	flags := os.O_WRONLY | os.O_CREATE | os.O_TRUNC
	if u.written > 0 {
		info, err := c.Stat(u.name)
		if err != nil {
			return err
		}
		flags = os.O_WRONLY
		u.written = min(u.written, info.Size())
	}
	if !u.data.rewind(u.written) {
		return errors.New("the server has lost a part of the file, as after a power cut")
	}
	f, err := c.OpenFile(u.name, flags)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, f.Close()) }()
	_ = f.Chmod(0o600) // some servers have no modes
	if _, err := f.Seek(u.written, io.SeekStart); err != nil {
		return err
	}
	_, err = f.ReadFromWithConcurrency(&u.data, 0) // 0 selects the limit from newClient
	u.written, _ = f.Seek(0, io.SeekCurrent)       // the offset of the first write that failed
	if _, can := c.HasExtension("fsync@openssh.com"); can && err == nil {
		err = f.Sync()
	}
	return err
}

func (s *server) rename(ctx context.Context, from, to string) error {
	from = path.Join(s.root, from)
	to = path.Join(s.root, to)
	sent := false
	return s.do(ctx, func(c *sftp.Client) error {
		if _, err := c.Stat(from); sent && errors.Is(err, fs.ErrNotExist) { // only the response was lost
			_, err = c.Stat(to)
			return err
		} else if err != nil {
			return err
		}
		if err := c.MkdirAll(path.Dir(to)); err != nil {
			return err
		}
		sent = true
		if _, can := c.HasExtension("posix-rename@openssh.com"); can {
			return c.PosixRename(from, to)
		}
		// The standard request replaces nothing, so move an existing file aside.
		old := from + "-old"
		replaces := c.Rename(to, old) == nil
		err := c.Rename(from, to)
		if replaces && err != nil {
			return errors.Join(err, c.Rename(old, to))
		} else if replaces {
			_ = c.Remove(old) // or a later Put does
		}
		return err
	})
}

func (s *server) open(ctx context.Context, name string, start, length int64) (io.ReadCloser, error) {
	r, err := startDownload(start, func(offset int64) (io.ReadCloser, error) {
		var f *sftp.File
		err := s.do(ctx, func(c *sftp.Client) (err error) {
			if f, err = c.Open(path.Join(s.root, name)); err == nil {
				_, err = f.Seek(offset, io.SeekStart)
			}
			return err
		})
		return f, err
	})
	if err != nil {
		return nil, err
	}
	// Only large reads are pipelined.
	return struct {
		io.Reader
		io.Closer
	}{bufio.NewReaderSize(io.LimitReader(r, length), int(min(length, bytesInFlight))), r}, nil
}

func (s *server) readDir(ctx context.Context, name string) (files []fs.FileInfo, err error) {
	err = s.do(ctx, func(c *sftp.Client) (err error) {
		ctx, cancel := context.WithTimeout(ctx, stallTimeout)
		defer cancel()
		files, err = c.ReadDirContext(ctx, path.Join(s.root, name))
		return err
	})
	return files, err
}

func (s *server) remove(ctx context.Context, name string) error {
	return s.do(ctx, func(c *sftp.Client) error { return c.Remove(path.Join(s.root, name)) })
}

// Warning returns nothing, because SFTP does not reveal the type of a file system.
func (*server) Warning(context.Context) string { return "" }

func (s *server) Close() error {
	s.cancel()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.client != nil {
		_ = s.client.Wait() // reports only that the connection was closed
	}
	return nil
}
