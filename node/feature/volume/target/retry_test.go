package target

import (
	"bytes"
	"crypto/ed25519"
	"crypto/md5"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/pkg/sftp"
	"golang.org/x/crypto/ssh"
)

func TestRetriesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r retrier
		for i, step := range []struct {
			outage   time.Duration
			survives bool
		}{{time.Minute, false}, {time.Second, true}, {maxOutage, true}, {maxOutage + time.Minute, false}, {time.Minute, false}} {
			start := time.Now()
			err := r.retry(t.Context(), func() error {
				if time.Since(start) < step.outage {
					return temporary{net.ErrClosed}
				}
				return nil
			})
			if (err == nil) != step.survives {
				t.Errorf("step %d, an outage of %s: %v", i, step.outage, err)
			}
		}
	})
}

// listen serves connections on loopback until the test ends, and returns the address.
func listen(t *testing.T, serve func(net.Conn)) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() { serve(conn); conn.Close() }()
		}
	}()
	return l.Addr().String()
}

// flaky returns the address of a proxy that breaks a connection after limit bytes in either direction, and then drops
// the next one. It calls broke each time.
func flaky(t *testing.T, server string, limit int64, broke func()) string {
	var down atomic.Bool
	return listen(t, func(near net.Conn) {
		if down.Swap(false) {
			return
		}
		far, err := net.Dial("tcp", server)
		if err != nil {
			return
		}
		defer far.Close()
		ended := make(chan error, 2)
		forward := func(to, from net.Conn) { _, err := io.CopyN(to, from, limit); ended <- err }
		go forward(far, near)
		go forward(near, far)
		if <-ended == nil {
			down.Store(true)
			broke()
		}
	})
}

// survivesOutages uploads and downloads an object over connections that keep breaking.
func survivesOutages(t *testing.T, c Config, server string) {
	var outages atomic.Int32
	proxy := flaky(t, server, partSize+500_001, func() { outages.Add(1) })
	c.URL, c.Endpoint = strings.Replace(c.URL, server, proxy, 1), strings.Replace(c.Endpoint, server, proxy, 1)
	target, data := open(t, c), make([]byte, 3*partSize-1)
	rand.NewChaCha8([32]byte{}).Read(data)
	must(t, target.Put(t.Context(), "outage/a", bytes.NewReader(data)))
	r, err := target.Get(t.Context(), "outage/a")
	must(t, err)
	defer r.Close()
	if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) || outages.Load() < 4 {
		t.Errorf("got %d bytes of %d after %d outages, %v", len(got), len(data), outages.Load(), err)
	}
}

// serveSFTP starts a server that takes its password only by keyboard-interactive authentication.
func serveSFTP(t *testing.T, dir string, serve func(ssh.Channel)) (c Config, address string) {
	_, private, _ := ed25519.GenerateKey(nil)
	key, err := ssh.NewSignerFromKey(private)
	must(t, err)
	config := &ssh.ServerConfig{KeyboardInteractiveCallback: func(_ ssh.ConnMetadata, ask ssh.KeyboardInteractiveChallenge) (*ssh.Permissions, error) {
		if got, _ := ask("", "", []string{"Password:"}, []bool{false}); !slices.Equal(got, []string{"hunter2"}) {
			return nil, os.ErrPermission
		}
		return nil, nil
	}}
	config.AddHostKey(key)
	address = listen(t, func(conn net.Conn) {
		_, channels, _, err := ssh.NewServerConn(conn, config)
		if err != nil {
			return
		}
		for opened := range channels {
			if channel, requests, err := opened.Accept(); err == nil {
				(<-requests).Reply(true, nil)
				serve(channel)
			}
		}
	})
	return Config{URL: "sftp://me@" + address + dir, Password: "hunter2", HostKey: string(ssh.MarshalAuthorizedKey(key.PublicKey()))}, address
}

func serveFiles(channel ssh.Channel) {
	s, _ := sftp.NewServer(channel)
	s.Serve()
}

func TestSFTPTargetSurvivesOutages(t *testing.T) {
	c, address := serveSFTP(t, t.TempDir(), serveFiles)
	survivesOutages(t, c, address)
}

func TestSFTPServerLosesWrites(t *testing.T) {
	dir := t.TempDir()
	var one sync.Mutex
	c, address := serveSFTP(t, dir, func(channel ssh.Channel) {
		one.Lock()
		defer one.Unlock()
		serveFiles(channel)
		partial, _ := filepath.Glob(filepath.Join(dir, partialPrefix+"*"))
		for _, name := range partial {
			os.Truncate(name, 1)
		}
	})
	c.URL = strings.Replace(c.URL, address, flaky(t, address, 2*replaySize, func() {}), 1)
	wantError(t, open(t, c).Put(t.Context(), "a", bytes.NewReader(make([]byte, 3*replaySize))), "lost a part of the file")
}

func TestMissingSFTPDirectorySuggestsTheHome(t *testing.T) {
	home := t.TempDir()
	must(t, os.Mkdir(home+"/piccolo-backups", 0o700))
	c, _ := serveSFTP(t, "/piccolo-backups", func(channel ssh.Channel) {
		s, _ := sftp.NewServer(channel, sftp.WithServerWorkingDirectory(home))
		s.Serve()
	})
	_, err := Open(t.Context(), c)
	if err == nil || !strings.HasSuffix(err.Error(), "use the path /~/piccolo-backups") {
		t.Fatalf("got %v, want an error that names the path in the home", err)
	}
	c.URL = strings.Replace(c.URL, "/piccolo-backups", "/~/piccolo-backups", 1)
	must(t, open(t, c).Put(t.Context(), "a", strings.NewReader("text")))
	_, err = os.Stat(home + "/piccolo-backups/a")
	must(t, err)
}

func TestSFTPWithoutPosixRename(t *testing.T) {
	must(t, sftp.SetSFTPExtensions())
	defer sftp.SetSFTPExtensions("hardlink@openssh.com", "posix-rename@openssh.com", "statvfs@openssh.com")
	c, _ := serveSFTP(t, "/", func(channel ssh.Channel) { sftp.NewRequestServer(channel, sftp.InMemHandler()).Serve() })
	contract(t, open(t, c), 0, 100)
}

func TestCipherOrderDependsOnAESInstructions(t *testing.T) {
	if slow, fast := ciphers(false), ciphers(true); slow[0] != ssh.CipherChaCha20Poly1305 || fast[0] == slow[0] || len(slow) != len(fast) {
		t.Errorf("without AES instructions: %v, with them: %v", slow, fast)
	}
}

// TestS3TargetRetriesOnlyRecoverableErrors covers what a local server does not do on request.
func TestS3TargetRetriesOnlyRecoverableErrors(t *testing.T) {
	upload := func(key string, age time.Duration) string {
		return fmt.Sprintf("<Upload><Key>%s</Key><UploadId>1</UploadId><Initiated>%s</Initiated></Upload>", key, time.Now().Add(-age).Format(time.RFC3339))
	}
	script := []struct {
		request      string
		status       int
		header, body string
	}{
		{"GET /b?prefix=p%2Fc%2F&uploads=", 200, "", "<R>" + upload("p/c/active", time.Hour) + upload("p/other/x", 2*maxUploadAge) + upload("p/c/dead", 2*maxUploadAge) + "</R>"},
		{"DELETE /b/p/c/dead?uploadId=1", 204, "", ""},
		{"POST /b/p/c/x?uploads=", 200, "", "<R><UploadId>2</UploadId></R>"},
		{"PUT /b/p/c/x?partNumber=1&uploadId=2", 400, "", "<Error><Code>RequestTimeout</Code></Error>"},
		{"PUT /b/p/c/x?partNumber=1&uploadId=2", 200, "", ""},
		{"POST /b/p/c/x?uploadId=2", 200, "", "<Error><Code>InternalError</Code></Error>"},
		{"POST /b/p/c/x?uploadId=2", 200, "", "<R/>"},
		{"GET /b/p/c/x", 200, "Content-Length:4", "ab"},
		{"GET /b/p/c/xbytes=2-", 206, "Content-Length:2", "c"},
		{"GET /b/p/c/xbytes=3-", 200, "", "abcd"},
		{"PUT /b/p/full", 507, "", ""},
		{"DELETE /b/p/c/x", 204, "X-Amz-Delete-Marker:true", ""},
	}
	var next atomic.Int32
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		if sum := md5.Sum(body); r.Method == http.MethodPut && r.Header.Get("Content-MD5") != base64.StdEncoding.EncodeToString(sum[:]) {
			t.Errorf("%s has no valid checksum", r.URL)
		}
		step := script[min(int(next.Add(1)), len(script))-1]
		if got := r.Method + " " + r.RequestURI + r.Header.Get("Range"); got != step.request {
			t.Errorf("got %s, want %s", got, step.request)
		}
		if name, value, ok := strings.Cut(step.header, ":"); ok {
			w.Header().Set(name, value)
		}
		w.WriteHeader(step.status)
		io.WriteString(w, step.body)
	}))
	defer s.Close()
	ctx, target := t.Context(), open(t, Config{URL: "s3://b/p", Endpoint: s.URL, AccessKey: "a", SecretKey: "s"})
	must(t, target.Put(ctx, "c/x", bytes.NewReader(make([]byte, partSize))))
	r, err := target.Get(ctx, "c/x")
	must(t, err)
	got, err := io.ReadAll(r)
	if wantError(t, err, "cannot resume"); string(got) != "abc" {
		t.Errorf("got %q", got)
	}
	wantError(t, target.Put(ctx, "full", strings.NewReader("")), "status 507")
	must(t, errors.Join(r.Close(), target.Delete(ctx, "c/x")))
	if got := target.Warning(ctx); !strings.Contains(got, "lifecycle rule") {
		t.Errorf("got warning %q", got)
	}
}
