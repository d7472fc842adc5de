package source

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime/multipart"
	"net/http"
	"path"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/deploy"
	"piccolo.io/piccolo/node/feature/images"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology/lean"
)

const (
	fetchTime    = time.Minute
	maxRedirects = 3
	// maxUnpacked limits the whole archive, in bytes.
	maxUnpacked = 32 << 20
	// trailer is the number of zero bytes that end a tar archive.
	trailer = 1024
)

var commitID = lean.Regexp(`^[0-9a-f]{40,64}$`)

var (
	errNoArchive = errors.New("the download is incomplete, or is not a tar or tar.gz archive")
	errUnchanged = errors.New("the commit has not changed")
)

// statusError is a refusal by the server, which may ask for a pause.
type statusError struct {
	code  int
	pause time.Duration
}

func (e *statusError) Error() string {
	return fmt.Sprintf("the server returned status %d (%s)", e.code, http.StatusText(e.code))
}

// archive is the part of a repository that holds an app.
type archive struct {
	// commit and etag are empty if the server does not provide them. The commit stands in for a missing ETag.
	commit, etag string
	// known is the etag of the previous download.
	known string
	// form holds the files as an upload with the given boundary.
	form     bytes.Buffer
	boundary string
	// paths has the files and the directories that contain them.
	paths map[string]bool
}

// fetch downloads an archive. It returns nil if the archive still has the given ETag. Its errors omit the URL, which
// may contain a token.
func fetch(
	ctx context.Context, transport http.RoundTripper, from workload.Source, credentials, etag string,
) (*archive, error) {
	ctx, cancel := context.WithTimeout(ctx, fetchTime)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, from.URL, nil)
	if err != nil {
		return nil, err
	}
	if user, password, ok := strings.Cut(credentials, ":"); ok {
		request.SetBasicAuth(user, password)
	} else if credentials != "" {
		request.Header.Set("Authorization", "Bearer "+credentials)
	}
	if etag != "" {
		request.Header.Set("If-None-Match", etag)
	}
	response, err := (&http.Client{Transport: transport, CheckRedirect: checkRedirect}).Do(request)
	if err != nil {
		return nil, errors.Unwrap(err) // a *url.Error
	}
	defer response.Body.Close()
	switch code := response.StatusCode; {
	case etag != "" && (code == http.StatusNotModified || code == http.StatusOK && response.Header.Get("ETag") == etag):
		return nil, nil // cgit sends an ETag, but ignores If-None-Match
	case code != http.StatusOK:
		pause := images.RetryDelay(response.Header.Get("Retry-After"))
		if code == http.StatusTooManyRequests {
			pause = cmp.Or(pause, time.Minute)
		}
		return nil, &statusError{code, pause}
	}
	a := &archive{etag: response.Header.Get("ETag"), known: etag, paths: map[string]bool{".": true}}
	if err = a.unpack(response.Body, from.Path); errors.Is(err, errUnchanged) {
		return nil, nil
	}
	return a, err
}

func checkRedirect(r *http.Request, via []*http.Request) error {
	r.Header.Del("Referer")
	switch {
	case len(via) > maxRedirects:
		return fmt.Errorf("too many redirects: the limit is %d", maxRedirects)
	case r.URL.Scheme != "https":
		return errors.New("the server redirects to an address without HTTPS")
	case r.URL.Host != via[0].URL.Host: // by default, subdomains and other ports get the credentials
		r.Header.Del("Authorization")
	}
	return nil
}

// unpack keeps the files below dir. It reads the archive to its end, to verify that it is complete.
func (a *archive) unpack(body io.Reader, dir string) error {
	buffered := bufio.NewReader(body)
	content := &io.LimitedReader{R: buffered, N: maxUnpacked + 1}
	var err error
	if magic, _ := buffered.Peek(2); string(magic) == "\x1f\x8b" {
		content.R, err = gzip.NewReader(buffered)
	}
	if err == nil {
		err = a.readEntries(content, dir)
	}
	if err == nil {
		_, err = io.Copy(io.Discard, content) // verifies gzip's checksum
	}
	switch {
	case content.N == 0:
		return fmt.Errorf("the archive is too large: the limit is %d MiB unpacked", maxUnpacked>>20)
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, tar.ErrHeader):
		return errNoArchive
	case err == nil && len(a.paths) == 1:
		return fmt.Errorf("the archive has no files in the directory %q", path.Clean(dir))
	}
	return err
}

func (a *archive) readEntries(content *io.LimitedReader, dir string) error {
	entries := tar.NewReader(content)
	form := multipart.NewWriter(&a.form)
	a.boundary = form.Boundary()
	root := ""
	files := 0
	end := content.N - trailer
	for {
		h, err := entries.Next()
		switch {
		case err == io.EOF && content.N > end: // package tar accepts an archive that is cut between two entries
			return io.ErrUnexpectedEOF
		case err == io.EOF:
			return form.Close()
		case err != nil:
			return err
		}
		end = content.N - h.Size - trailer
		if h.Typeflag == tar.TypeXGlobalHeader {
			a.commit = commitID.Compiled().FindString(h.PAXRecords["comment"])
			if a.etag == "" && a.commit != "" {
				if a.etag = `"` + a.commit + `"`; a.etag == a.known {
					return errUnchanged
				}
			}
			continue
		}
		top, name, nested := strings.Cut(h.Name, "/")
		if !nested && h.Typeflag != tar.TypeDir || root != "" && top != root {
			return errors.New("the archive must have a single top-level directory, " +
				"as with `git archive --prefix=NAME/`")
		}
		root = top
		name, inside := strings.CutPrefix(name, strings.TrimPrefix(dir+"/", "/"))
		switch {
		case !inside || h.Typeflag == tar.TypeDir:
			continue
		case h.Typeflag != tar.TypeReg || !fs.ValidPath(name) || len(name) > deploy.MaxPath:
			return fmt.Errorf("%.100q in the archive is a link, a special file or an invalid path", h.Name)
		case files == deploy.MaxFiles || h.Size > api.MaxUpload-int64(a.form.Len()):
			return fmt.Errorf("the app has more than %d files or %d MiB: select its directory with --path",
				deploy.MaxFiles, api.MaxUpload>>20)
		}
		files++
		for at := name; !a.paths[at]; at = path.Dir(at) {
			a.paths[at] = true
		}
		part, err := form.CreateFormField(name)
		if err == nil {
			_, err = io.Copy(part, entries)
		}
		if err != nil {
			return err
		}
	}
}

// filesDigest identifies the names and contents of the files.
func (a *archive) filesDigest() string {
	sum := sha256.New()
	for part := range bytes.SplitSeq(a.form.Bytes(), []byte(a.boundary)) { // the boundary is random
		sum.Write(part)
	}
	return fmt.Sprintf("%x", sum.Sum(nil))
}

// checkMounts rejects mounts of the repository's files that remain host paths, which the nodes do not have.
func (a *archive) checkMounts(app workload.App) error {
	for _, s := range app.Services {
		for _, m := range s.Spec.Mounts {
			name, own := strings.CutPrefix(m.Source+"/", path.Join(deploy.AppsDir, app.Name)+"/")
			above := !own && strings.HasPrefix(m.Source+"/", deploy.AppsDir+"/") // such as ../common
			if m.Type == workload.MountBind && (above || own && a.paths[path.Clean(name)]) {
				return api.Invalidf("service %s mounts a part of the repository at %s, "+
					"which would be empty on the nodes", s.Name, m.Target).
					WithHint("use a path below the Compose file's directory that the app has not mounted from a node before")
			}
		}
	}
	return nil
}

// checkLFS rejects files of which the archive has only a Git LFS pointer.
func checkLFS(files []compose.File) error {
	for _, f := range files {
		if bytes.HasPrefix(f.Content, []byte("version https://git-lfs.github.com/spec/")) {
			return api.Invalidf("%s %s is stored in Git LFS, so the archive lacks its content", f.Kind, f.Name).
				WithHint("run `git lfs untrack` on the file and commit it again, or put it in the image")
		}
	}
	return nil
}
