package target

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// stallTimeout ends a connection on which nothing moves. It leaves a NAS time to spin up its disks.
	stallTimeout = 2 * time.Minute
	dialTimeout  = 15 * time.Second
	// maxObjects limits the entries that one List call examines, in case a server never ends its listing.
	maxObjects = 1_000_000
	maxName    = 512
)

var errTooMany = fmt.Errorf("too many files: the limit is %d", maxObjects)

// ErrFull is wrapped by the error of a Put for which the target may have had no room.
var ErrFull = errors.New("the target is full")

// Full returns an ErrFull with the words of its cause.
func Full(cause error) error { return fullError{cause} }

type fullError struct{ error }

func (e fullError) Unwrap() error      { return e.error }
func (fullError) Is(target error) bool { return target == ErrFull }

// IsRefusal reports whether an error says that the target denies a request, as it does once a download limit is reached.
func IsRefusal(err error) bool {
	response, isS3 := errors.AsType[*s3Error](err)
	return isS3 && response.refuses() || errors.Is(err, fs.ErrPermission)
}

// toEnd is the length of a range that has the rest of an object.
const toEnd = 1 << 62

// Limit returns the first length bytes of an object.
func Limit(r io.ReadCloser, length int64) io.ReadCloser {
	return struct {
		io.Reader
		io.Closer
	}{io.LimitReader(r, length), r}
}

// Kind is the protocol of a target.
type Kind string

// The kinds of target.
const (
	S3        Kind = "s3"
	SFTP      Kind = "sftp"
	Directory Kind = "directory"
)

// Config describes a target and holds its credentials.
type Config struct {
	// URL is s3://BUCKET[/PREFIX], sftp://USER@HOST[:PORT]/PATH or an absolute path. An SFTP path that begins with /~/
	// is relative to the user's home.
	URL string `json:"url"`
	// Endpoint is the URL of the S3 server, by default Amazon's for Region. The default Region is us-east-1.
	Endpoint  string `json:"endpoint,omitempty"`
	Region    string `json:"region,omitempty"`
	AccessKey string `json:"access_key,omitempty"`
	SecretKey string `json:"secret_key,omitempty"`
	// SFTP needs a Password or a PrivateKey in PEM form, and the server's HostKey as a line of an authorized_keys file.
	Password   string `json:"password,omitempty"`
	PrivateKey string `json:"private_key,omitempty"`
	HostKey    string `json:"host_key,omitempty"`
	// Now is the clock for S3 signatures and certificates. Default: time.Now.
	Now func() time.Time `json:"-"`
}

// Kind returns the protocol that the URL selects, or "" if there is none.
func (c Config) Kind() Kind {
	switch {
	case strings.HasPrefix(c.URL, "s3://"):
		return S3
	case strings.HasPrefix(c.URL, "sftp://"):
		return SFTP
	case path.IsAbs(c.URL):
		return Directory
	}
	return ""
}

// SCPStyle matches an address such as user@host:path or host:/path, which is not a valid URL.
var SCPStyle = lean.Regexp(`^[^/:]+(@[^/:]+:|:/([^/]|$))`)

// Validate checks everything but HostKey, without contacting the target. Its errors never quote the URL, which may
// contain a password.
func (c Config) Validate() error {
	kind := c.Kind()
	switch {
	case kind == "" && SCPStyle.MatchString(c.URL):
		return topology.Invalidf("invalid target: write sftp://USER@HOST/PATH instead of USER@HOST:PATH")
	case kind == "":
		return topology.Invalidf("invalid target: must be s3://BUCKET/PREFIX, " +
			"sftp://USER@HOST/PATH or an absolute path")
	case kind != S3 && c.Endpoint+c.Region+c.AccessKey+c.SecretKey != "":
		return topology.Invalidf("only an s3:// target takes an endpoint, a region or an access key")
	case kind != SFTP && c.Password+c.PrivateKey+c.HostKey != "":
		return topology.Invalidf("only an sftp:// target takes a password, a private key or a host key")
	case kind == Directory:
		return nil
	}
	u, err := url.Parse(c.URL)
	if err != nil || u.Hostname() == "" || u.RawQuery != "" || u.Fragment != "" {
		return topology.Invalidf("invalid target: must be s3://BUCKET/PREFIX or sftp://USER@HOST[:PORT]/PATH")
	}
	if _, set := u.User.Password(); set {
		return topology.Invalidf("the target's URL must not contain a password, because it is shown to users")
	}
	if kind == S3 {
		_, err = newBucket(c, u)
	} else {
		_, err = sshConfig(c, u)
	}
	return err
}

// Object is a stored object. Name is relative to the target's root.
type Object struct {
	Name string `json:"name"`
	Size int64  `json:"size"`
}

// Target is an open target. Names consist of letters, digits, '.', '_' and '-', in segments joined by '/'. No segment
// begins with a dot. It is safe for concurrent use.
type Target interface {
	// Put stores r under name, replacing any object of that name. If it fails, that object is unchanged.
	Put(ctx context.Context, name string, r io.Reader) error
	// Get opens an object. The error wraps fs.ErrNotExist if there is none.
	Get(ctx context.Context, name string) (io.ReadCloser, error)
	// GetRange is like Get for length bytes from offset on, which must be at least one. If the object is too short, it
	// returns fewer or fails.
	GetRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error)
	// List returns all objects below dir, sorted by name. An empty dir is the root.
	List(ctx context.Context, dir string) ([]Object, error)
	// Delete removes an object if it exists.
	Delete(ctx context.Context, name string) error
	// Warning describes a property of the target that will cause trouble later, or is empty. Call it after Check.
	Warning(ctx context.Context) string
	Close() error
}

// Open connects to a target. The connection ends with ctx. The bucket or directory must exist: it is never created,
// because a missing directory may be a disk that is not mounted.
func Open(ctx context.Context, c Config) (Target, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	if c.Kind() == Directory {
		return openDirectory(c.URL)
	}
	u, err := url.Parse(c.URL)
	if err != nil {
		return nil, err
	}
	if c.Kind() == SFTP {
		return openSFTP(ctx, c, u)
	}
	return newBucket(c, u)
}

// Check verifies that the target stores, lists, returns and deletes an object.
func Check(ctx context.Context, t Target) (err error) {
	name := "check/" + rand.Text()
	want := []byte(rand.Text())
	if err := t.Put(ctx, name, bytes.NewReader(want)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, t.Delete(ctx, name)) }()
	list, err := t.List(ctx, "check")
	if err != nil {
		return err
	}
	r, err := t.Get(ctx, name)
	if err != nil {
		return err
	}
	defer r.Close()
	got, err := io.ReadAll(io.LimitReader(r, int64(len(want))+1))
	listed := slices.Contains(list, Object{Name: name, Size: int64(len(want))})
	intact := listed && bytes.Equal(got, want)
	if err == nil && !intact {
		return errors.New("the target accepted a test file but did not return it unchanged")
	}
	return err
}

// validName reports whether name is safe in a path, a URL and a terminal.
func validName(name string) bool {
	for segment := range strings.SplitSeq(name, "/") {
		if segment == "" || segment[0] == '.' || strings.ContainsFunc(segment, invalidInName) {
			return false
		}
	}
	return len(name) <= maxName
}

func invalidInName(r rune) bool {
	lower := 'a' <= r && r <= 'z'
	upper := 'A' <= r && r <= 'Z'
	digit := '0' <= r && r <= '9'
	return !lower && !upper && !digit && !strings.ContainsRune("._-", r)
}

func checkName(name string) error {
	if !validName(name) {
		return topology.Invalidf("invalid object name %.80q", name)
	}
	return nil
}

func sorted(list []Object) []Object {
	lean.SortFunc(list, func(a, b Object) int { return strings.Compare(a.Name, b.Name) })
	return list
}

// dial returns a connection that fails after stallTimeout without progress.
func dial(ctx context.Context, network, address string) (net.Conn, error) {
	c, err := (&net.Dialer{Timeout: dialTimeout}).DialContext(ctx, network, address)
	if err != nil {
		return nil, err
	}
	return watchedConn{c}, nil
}

type watchedConn struct{ net.Conn }

func (c watchedConn) Read(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallTimeout)) // Read reports a closed connection
	return c.Conn.Read(p)
}

func (c watchedConn) Write(p []byte) (int, error) {
	_ = c.SetDeadline(time.Now().Add(stallTimeout))
	return c.Conn.Write(p)
}

// contextReader stops reading when its context ends.
type contextReader struct {
	ctx context.Context
	io.Reader
}

func (r contextReader) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	return r.Reader.Read(p)
}
