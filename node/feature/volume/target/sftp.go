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
	"net"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"

	"piccolo.io/piccolo/topology"
)

// requestsInFlight limits a transfer's buffers, of 32 KiB each.
const requestsInFlight = 32

// server is a fileSystem on an SFTP server.
type server struct {
	client *sftp.Client
	root   string
	cancel func()
}

func sshConfig(c Config, u *url.URL) (*ssh.ClientConfig, error) {
	config := &ssh.ClientConfig{User: u.User.Username()}
	if config.User == "" {
		return nil, topology.Invalidf("the target has no user name: use sftp://USER@HOST/PATH")
	}
	if c.PrivateKey != "" {
		key, err := ssh.ParsePrivateKey([]byte(c.PrivateKey))
		if _, locked := errors.AsType[*ssh.PassphraseMissingError](err); locked {
			return nil, topology.Invalidf("invalid private key (%w): create one without a passphrase with `ssh-keygen -N ''`", err)
		} else if err != nil {
			return nil, topology.Invalidf("invalid private key (%w): copy the whole file, including its BEGIN and END lines", err)
		}
		config.Auth = append(config.Auth, ssh.PublicKeys(key))
	}
	if c.Password != "" {
		config.Auth = append(config.Auth, ssh.Password(c.Password))
	}
	if config.Auth == nil {
		return nil, topology.Invalidf("an sftp:// target needs a private key or a password")
	}
	return config, nil
}

// connect opens an SSH connection, which ends with ctx.
func connect(ctx context.Context, u *url.URL, config *ssh.ClientConfig) (*ssh.Client, error) {
	address := net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "22"))
	raw, err := dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	context.AfterFunc(ctx, func() { raw.Close() })
	conn, channels, requests, err := ssh.NewClientConn(raw, address, config)
	if err != nil {
		return nil, fmt.Errorf("cannot log in to %s: %w", address, err)
	}
	return ssh.NewClient(conn, channels, requests), nil
}

// HostKey returns the first key of an SFTP server that accept approves, for Config.HostKey, or "" if there is none. It
// sends no credentials.
func HostKey(ctx context.Context, c Config, accept func(line, fingerprint string) bool) (string, error) {
	if err := c.Validate(); err != nil {
		return "", err
	}
	u, err := url.Parse(c.URL)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// A server presents one key per connection, so each attempt omits the types already seen.
	algorithms := []string{ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	for first := true; len(algorithms) > 0; first = false {
		presented := make(chan ssh.PublicKey, 1)
		_, err = connect(ctx, u, &ssh.ClientConfig{HostKeyAlgorithms: algorithms, HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			presented <- key
			return errors.ErrUnsupported // ends the handshake
		}})
		if _, noMore := errors.AsType[*ssh.AlgorithmNegotiationError](err); noMore && !first {
			break
		} else if len(presented) == 0 {
			return "", err
		}
		key := <-presented
		if line := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(key))); accept(line, ssh.FingerprintSHA256(key)) {
			return line, nil
		}
		i := slices.Index(algorithms, key.Type())
		if i < 0 { // RSA, which is last
			break
		}
		algorithms = algorithms[i+1:]
	}
	return "", nil
}

// pin makes config accept only the host key in line.
func pin(config *ssh.ClientConfig, line string) error {
	want, _, _, _, err := ssh.ParseAuthorizedKey([]byte(line))
	if err != nil {
		return topology.Invalidf("invalid host key: must be a line such as that in /etc/ssh/ssh_host_ed25519_key.pub")
	}
	config.HostKeyAlgorithms = []string{want.Type()}
	if want.Type() == ssh.KeyAlgoRSA {
		config.HostKeyAlgorithms = []string{ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	}
	config.HostKeyCallback = func(_ string, _ net.Addr, got ssh.PublicKey) error {
		if bytes.Equal(got.Marshal(), want.Marshal()) {
			return nil
		}
		return fmt.Errorf("the server's host key is %s instead of %s: if the server was reinstalled, add the target again",
			ssh.FingerprintSHA256(got), ssh.FingerprintSHA256(want))
	}
	return nil
}

func openSFTP(ctx context.Context, c Config, u *url.URL) (_ Target, err error) {
	config, err := sshConfig(c, u)
	if err == nil {
		err = pin(config, c.HostKey)
	}
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer func() {
		if err != nil {
			cancel()
		}
	}()
	conn, err := connect(ctx, u, config)
	if err != nil {
		return nil, err
	}
	s := server{root: path.Clean(u.Path), cancel: cancel}
	if rest, home := strings.CutPrefix(s.root+"/", "/~/"); home {
		s.root = path.Clean(rest)
	}
	if s.client, err = sftp.NewClient(conn, sftp.MaxConcurrentRequestsPerFile(requestsInFlight)); err != nil {
		return nil, fmt.Errorf("cannot start SFTP on %s: %w", u.Host, err)
	}
	if _, err := s.client.Stat(s.root); err != nil {
		return nil, fmt.Errorf("cannot use directory %s on %s (%w): create it, or mount its disk", s.root, u.Host, err)
	}
	go s.keepAlive(ctx)
	return tree{s}, nil
}

// keepAlive keeps the connection from timing out while the caller has nothing to send. It uses SFTP rather than SSH, so
// that the connection does time out if the server hangs on its disk.
func (s server) keepAlive(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(stallTimeout / 4):
			_, _ = s.client.Stat(s.root)
		}
	}
}

func (s server) write(name string, r io.Reader) error {
	f, err := s.client.OpenFile(path.Join(s.root, name), os.O_WRONLY|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return err
	}
	_ = f.Chmod(0o600) // some servers have no modes
	// The library takes io.ErrUnexpectedEOF from its source for the end of the file.
	source := &failingReader{Reader: r}
	_, err = f.ReadFromWithConcurrency(source, requestsInFlight)
	if _, can := s.client.HasExtension("fsync@openssh.com"); can && err == nil {
		err = f.Sync()
	}
	if status := (*sftp.StatusError)(nil); errors.As(err, &status) && status.FxCode() == sftp.ErrSSHFxFailure {
		err = fmt.Errorf("%w: check that the server's disk is not full", err)
	}
	if err = cmp.Or(err, f.Close()); err != nil {
		return err
	}
	return source.err
}

// failingReader remembers an error other than io.EOF.
type failingReader struct {
	io.Reader
	err error
}

func (r *failingReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil && err != io.EOF {
		r.err = err
	}
	return n, err
}

func (s server) rename(from, to string) error {
	from, to = path.Join(s.root, from), path.Join(s.root, to)
	if err := s.client.MkdirAll(path.Dir(to)); err != nil {
		return err
	}
	if _, can := s.client.HasExtension("posix-rename@openssh.com"); can {
		return s.client.PosixRename(from, to)
	}
	return s.client.Rename(from, to)
}

func (s server) open(name string) (io.ReadCloser, error) {
	f, err := s.client.Open(path.Join(s.root, name))
	if err != nil {
		return nil, err
	}
	// Only large reads are pipelined.
	return struct {
		io.Reader
		io.Closer
	}{bufio.NewReaderSize(f, requestsInFlight<<15), f}, nil
}

func (s server) readDir(ctx context.Context, name string) ([]fs.FileInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, stallTimeout)
	defer cancel()
	return s.client.ReadDirContext(ctx, path.Join(s.root, name))
}

func (s server) remove(name string) error { return s.client.Remove(path.Join(s.root, name)) }

func (s server) Close() error {
	s.cancel()
	_ = s.client.Wait() // reports only that the connection was closed
	return nil
}
