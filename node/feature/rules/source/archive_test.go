package source

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// testCommit begins the ID of every commit.
const testCommit = "0123456789ab"

// tarOf returns an archive like that of `git archive`. files alternates names and contents; "->X" makes a link.
func tarOf(t *testing.T, files ...string) []byte {
	t.Helper()
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	id := fmt.Sprintf("%s%.14x", testCommit, sha256.Sum256(fmt.Append(nil, files)))
	err := w.WriteHeader(&tar.Header{Typeflag: tar.TypeXGlobalHeader, PAXRecords: map[string]string{"comment": id}})
	for i := 0; i < len(files) && err == nil; i += 2 {
		if target, ok := strings.CutPrefix(files[i+1], "->"); ok {
			err = w.WriteHeader(&tar.Header{Name: files[i], Typeflag: tar.TypeSymlink, Linkname: target})
		} else if err = w.WriteHeader(&tar.Header{Name: files[i], Size: int64(len(files[i+1]))}); err == nil {
			_, err = w.Write([]byte(files[i+1]))
		}
	}
	if err != nil || w.Close() != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func zipped(content []byte) []byte {
	var b bytes.Buffer
	w, _ := gzip.NewWriterLevel(&b, gzip.BestSpeed)
	_, _ = w.Write(content)
	_ = w.Close()
	return b.Bytes()
}

func unpacked(content []byte, dir string) (*archive, error) {
	a := &archive{paths: map[string]bool{".": true}}
	return a, a.unpack(bytes.NewReader(content), dir)
}

func TestOnlyValidArchivesAreUnpacked(t *testing.T) {
	good := tarOf(t, "ops/link", "->shop", "ops/shop/compose.yaml", "x", "ops/shop/conf/a", "y", "ops/shopping/b", "z")
	for _, content := range [][]byte{good, zipped(good)} {
		a, err := unpacked(content, "shop")
		if got := fmt.Sprint(slices.Sorted(maps.Keys(a.paths))); err != nil || !strings.HasPrefix(a.commit, testCommit) || got != "[. compose.yaml conf conf/a]" {
			t.Errorf("got %s of commit %q, %v", got, a.commit, err)
		}
		for n := 0; n < len(content); n += max(1, len(content)/512*64) { // includes every block boundary
			if _, err := unpacked(content[:n], "shop"); err == nil {
				t.Errorf("accepted the first %d of %d bytes", n, len(content))
			}
		}
	}
	var many []string
	for i := range 501 {
		many = append(many, fmt.Sprint("ops/shop/", i), "")
	}
	for _, c := range []struct {
		content []byte
		want    string
	}{
		{zipped(good[:len(good)-trailer]), "incomplete"},
		{bytes.Repeat([]byte("<html>sign in</html>"), 100), "not a tar"},
		{tarOf(t, "ops/shop/a", "->/etc/shadow"), "is a link"},
		{tarOf(t, "ops/shop/../../a", "x"), "invalid path"},
		{tarOf(t, "ops/shop//a", "x"), "invalid path"},
		{tarOf(t, "ops/shop/a", "x", "other/shop/a", "x"), "single top-level directory"},
		{tarOf(t, "ops/a", "x"), `no files in the directory "shop"`},
		{tarOf(t, many...), "more than 500 files"},
		{tarOf(t, "ops/shop/a", strings.Repeat("x", 4<<20+1)), "or 4 MiB"},
		{slices.Concat(good, make([]byte, maxUnpacked)), "32 MiB"},
	} {
		if _, err := unpacked(c.content, "shop"); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
	}
}

func TestFetchFollowsOnlySafeRedirects(t *testing.T) {
	content := tarOf(t, "ops/compose.yaml", "x")
	other := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization")+r.Referer() != "" {
			t.Errorf("another server received %v", r.Header)
		}
		_, _ = w.Write(content)
	}))
	defer other.Close()
	forge := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		to := map[string]string{"/away": other.URL, "/loop": "/loop", "/plain": "http://" + r.Host + "/?token=hidden"}[r.URL.Path]
		switch _, password, _ := r.BasicAuth(); {
		case r.Header.Get("Authorization") != "Bearer token" && password != "token":
			w.WriteHeader(http.StatusUnauthorized)
		case to != "":
			http.Redirect(w, r, to, http.StatusFound)
		case r.Header.Get("If-None-Match") == `"1"`:
			w.WriteHeader(http.StatusNotModified)
		default:
			w.Header().Set("ETag", `"2"`)
			_, _ = w.Write(content)
		}
	}))
	defer forge.Close()
	for _, c := range []struct{ path, credentials, etag, want string }{
		{"/", "token", "", "fetched"},
		{"/", "ci:token", `"0"`, "fetched"},
		{"/", "token", `"1"`, "unchanged"},
		{"/", "token", `"2"`, "unchanged"},
		{"/", "", "", "the server returned status 401 (Unauthorized)"},
		{"/away", "token", "", "fetched"},
		{"/loop", "token", "", "too many redirects: the limit is 3"},
		{"/plain", "token", "", "the server redirects to an address without HTTPS"},
	} {
		a, err := fetch(t.Context(), forge.Client().Transport, workload.Source{URL: forge.URL + c.path}, c.credentials, c.etag)
		got := "fetched"
		if err != nil {
			got = err.Error()
		} else if a == nil {
			got = "unchanged"
		}
		if got != c.want {
			t.Errorf("%+v: got %q", c, got)
		}
	}
}
