package target

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/pkg/sftp"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v, want %q", err, text)
	}
}

func open(t *testing.T, c Config) Target {
	t.Helper()
	target, err := Open(t.Context(), c)
	must(t, err)
	t.Cleanup(func() { target.Close() })
	return target
}

// contract checks the behavior that all kinds of target share.
func contract(t *testing.T, target Target, sizes ...int) {
	ctx := t.Context()
	must(t, Check(ctx, target))
	var want []Object
	for i, size := range sizes {
		name, data := fmt.Sprintf("a/b/%d.age", i), make([]byte, size)
		rand.NewChaCha8([32]byte{byte(i)}).Read(data)
		must(t, target.Put(ctx, name, strings.NewReader("replaced")))
		must(t, target.Put(ctx, name, bytes.NewReader(data)))
		truncated := io.MultiReader(bytes.NewReader(make([]byte, size)), iotest.ErrReader(io.ErrUnexpectedEOF))
		if err := target.Put(ctx, name, truncated); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("put of a truncated source of %d bytes: %v, want ErrUnexpectedEOF", size, err)
		}
		r, err := target.Get(ctx, name)
		must(t, err)
		if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data) {
			t.Errorf("got %d bytes of %d, %v", len(got), size, err)
		}
		r.Close()
		if size >= 3 {
			r, err = target.GetRange(ctx, name, int64(size/3), int64(size/2))
			must(t, err)
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, data[size/3:][:size/2]) {
				t.Errorf("got %d bytes of a range of %d, %v", len(got), size/2, err)
			}
			r.Close()
		}
		want = append(want, Object{name, int64(size)})
	}
	must(t, target.Put(ctx, "ab/other", strings.NewReader("x")))
	for dir, want := range map[string][]Object{"a": want, "": append(slices.Clone(want), Object{"ab/other", 1}), "none": nil} {
		if got, err := target.List(ctx, dir); err != nil || !slices.Equal(got, want) {
			t.Errorf("list %q: got %v, %v, want %v", dir, got, err, want)
		}
	}
	must(t, target.Delete(ctx, want[0].Name))
	must(t, target.Delete(ctx, want[0].Name))
	if _, err := target.Get(ctx, want[0].Name); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("get of a deleted object: %v, want ErrNotExist", err)
	}
	if got, err := target.List(ctx, "a"); err != nil || !slices.Equal(got, want[1:]) {
		t.Errorf("after a delete: got %v, %v", got, err)
	}
	for _, name := range []string{"", "../x", "/x", "a//b", "a/.b", "a b"} {
		wantError(t, target.Put(ctx, name, strings.NewReader("")), "invalid object name")
	}
}

func TestDirectoryTargetMeetsContractAndCleansUp(t *testing.T) {
	dir := t.TempDir()
	abandoned, active := filepath.Join(dir, partialPrefix+"OLD"), filepath.Join(dir, partialPrefix+"NEW")
	must(t, errors.Join(os.WriteFile(abandoned, nil, 0o600), os.WriteFile(active, nil, 0o600)))
	must(t, os.Chtimes(abandoned, time.Time{}, time.Now().Add(-2*abandonedAfter)))
	contract(t, open(t, Config{URL: dir}), 0, 100_000)
	if left, _ := filepath.Glob(filepath.Join(dir, partialPrefix+"*")); !slices.Equal(left, []string{active}) {
		t.Errorf("partial files: %v", left)
	}
	_, err := Open(t.Context(), Config{URL: dir + "/usb"})
	wantError(t, err, "create it, or mount its disk")
}

func TestInvalidTargetIsRefusedWithItsCause(t *testing.T) {
	for text, c := range map[string]Config{
		"or an absolute path":                  {URL: "backups"},
		"instead of USER@HOST:PATH":            {URL: "nas:/backups"},
		"must not contain a password":          {URL: "sftp://me:hunter2@nas/x"},
		"no user name":                         {URL: "sftp://nas/x", Password: "x"},
		"needs a private key":                  {URL: "sftp://me@nas/x"},
		"invalid private key":                  {URL: "sftp://me@nas/x", PrivateKey: "ssh-ed25519 AAAA"},
		"needs an access key":                  {URL: "s3://bucket"},
		"the server's address is the endpoint": {URL: "s3://nas:8333/bucket"},
		"invalid endpoint":                     {URL: "s3://bucket", Endpoint: "https://me:hunter2@nas"},
		"invalid region":                       {URL: "s3://bucket", Region: "example.org/"},
		"only an s3:// target":                 {URL: "/mnt/usb", Region: "eu"},
	} {
		err := c.Validate()
		if wantError(t, err, text); strings.Contains(fmt.Sprint(err), "hunter2") {
			t.Errorf("the error shows the password: %v", err)
		}
	}
}

func TestFaultyS3ServerIsDetected(t *testing.T) {
	serve := func(status int, body string) Target {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			io.Copy(io.Discard, r.Body)
			w.WriteHeader(status)
			io.WriteString(w, body)
		}))
		t.Cleanup(s.Close)
		return open(t, Config{URL: "s3://bucket", Endpoint: s.URL, AccessKey: "a", SecretKey: "s"})
	}
	ctx := t.Context()
	wantError(t, Check(ctx, serve(200, "<html>Welcome</html>")), "check that the endpoint is an S3 server")
	wantError(t, Check(ctx, serve(200, "<ListBucketResult/>")), "did not return it unchanged")
	wantError(t, Check(ctx, serve(403, "<Error><Code>AccessDenied</Code><Message>a&#10;b</Message></Error>")), `a\nb": check the keys`)
	wantError(t, serve(200, "<Error><Code>InvalidPart</Code></Error>").Put(ctx, "x", bytes.NewReader(make([]byte, partSize))), "InvalidPart")
	_, err := serve(200, "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>").List(ctx, "")
	wantError(t, err, "too many files")
	if list, err := serve(200, "<ListBucketResult><Contents><Key>../x</Key></Contents></ListBucketResult>").List(ctx, ""); len(list) > 0 || err != nil {
		t.Errorf("got %v, %v", list, err)
	}
}

// Abandoned files may be the reason why the disk is full and every upload fails.
func TestFailedUploadRemovesAbandoned(t *testing.T) {
	dir := t.TempDir()
	near, far := net.Pipe()
	remote, err := sftp.NewServer(far)
	must(t, err)
	go remote.Serve()
	client, err := sftp.NewClientPipe(near, near)
	must(t, err)
	defer client.Close()
	abandoned, active := filepath.Join(dir, partialPrefix+"OLD"), filepath.Join(dir, partialPrefix+"NEW")
	for _, source := range []io.Reader{strings.NewReader("x"), iotest.ErrReader(io.ErrShortWrite)} {
		must(t, errors.Join(os.WriteFile(abandoned, nil, 0o600), os.WriteFile(active, nil, 0o600)))
		must(t, os.Chtimes(abandoned, time.Time{}, time.Now().Add(-2*abandonedAfter)))
		err := tree{&server{client: client, root: dir}}.Put(t.Context(), "a", source)
		if left, _ := filepath.Glob(filepath.Join(dir, partialPrefix+"*")); !slices.Equal(left, []string{active}) {
			t.Errorf("partial files after an upload with error %v: %v", err, left)
		}
	}
}
