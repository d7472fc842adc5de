package console

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/base64"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func serve(h http.Handler, method, target string, headers ...string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, target, nil), httptest.NewRecorder()
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	h.ServeHTTP(w, r)
	return w
}

func TestPageHasItsPolicy(t *testing.T) {
	f := NewFiles(Options{Masters: func() []string { return []string{"https://10.0.0.2:7443", "https://[fd00::1]:7443"} }})
	first, second := serve(f, "GET", Path), serve(f, "GET", Path)
	nonce := regexp.MustCompile(`<meta name="style-nonce" content="(\w{20,})">`).FindStringSubmatch(first.Body.String())
	policy := first.Header().Get("Content-Security-Policy")
	if nonce == nil || !strings.Contains(policy, "'nonce-"+nonce[1]+"'") || strings.Contains(second.Body.String(), nonce[1]) {
		t.Fatalf("the nonce %q is not that of the policy %q, or is used twice", nonce, policy)
	}
	scripts := regexp.MustCompile(`(?s)<script[^>]*>(.*?)</script>`).FindAllStringSubmatch(first.Body.String(), -1)
	if len(scripts) != 1 {
		t.Fatalf("the page has %d scripts", len(scripts))
	}
	if sum := sha256.Sum256([]byte(scripts[0][1])); !strings.Contains(policy, "script-src 'self' 'sha256-"+base64.StdEncoding.EncodeToString(sum[:])+"';") {
		t.Errorf("the policy does not allow the inline script: %s", policy)
	}
	if strings.Contains(policy, "unsafe") || !strings.Contains(policy, "frame-ancestors 'none'") || !strings.HasSuffix(policy, "connect-src 'self' https://10.0.0.2:7443/healthz") {
		t.Errorf("policy: %s", policy)
	}
}

func TestFilesAreServedWithGzipAndETags(t *testing.T) {
	f := NewFiles(Options{CA: []byte("a certificate")})
	plain, packed := serve(f, "GET", "/ui/app.js", "Accept-Encoding", "gzip;q=0"), serve(f, "GET", "/ui/app.js", "Accept-Encoding", "br, gzip")
	z, err := gzip.NewReader(packed.Body)
	if err != nil {
		t.Fatal(err)
	}
	if text, err := io.ReadAll(z); err != nil || !bytes.Equal(text, plain.Body.Bytes()) || !strings.HasPrefix(plain.Header().Get("Content-Type"), "text/javascript") {
		t.Errorf("app.js differs with gzip, or has the wrong type: %v, %v", err, plain.Header())
	}
	if text := serve(f, "GET", "/ui/vendor/xterm.js").Body.String(); !strings.Contains(text, "The xterm.js authors") {
		t.Errorf("a library that is stored compressed is served as %.40q", text)
	}
	for target, want := range map[string]int{"/ui/app.js": 304, "/ui/style.css": 200, "/ui/ca.crt": 200, "/ui/pages": 404, "/ui/../files.go": 404, "/ui/nothing.js": 404} {
		if got := serve(f, "GET", target, "If-None-Match", plain.Header().Get("ETag")).Code; got != want {
			t.Errorf("%s with the tag of app.js: %d, want %d", target, got, want)
		}
	}
}

// TestFilesFitTheirBudgets limits the compressed size of all files, and of the overview page with everything it loads
// up front.
func TestFilesFitTheirBudgets(t *testing.T) {
	f := NewFiles(Options{})
	size := func(name string) int {
		w := serve(f, "GET", Path+name, "Accept-Encoding", "gzip")
		if w.Code != 200 {
			t.Errorf("%s: status = %d, want 200", name, w.Code)
		}
		return w.Body.Len()
	}
	named := regexp.MustCompile(`(?m)(?:from |^import )'(\.[^']+)'|(?:<link [^>]*href="|<script [^>]*src="|useStyle\(')([\w./-]+)`)
	first, seen := 0, map[string]bool{}
	for todo := []string{"index.html", "pages/overview.js"}; len(todo) > 0; todo = todo[1:] {
		name := todo[0]
		if seen[name] {
			continue
		}
		seen[name], first = true, first+size(name)
		for _, m := range named.FindAllStringSubmatch(serve(f, "GET", Path+name).Body.String(), -1) {
			if m[1] != "" {
				m[2] = path.Join(path.Dir(name), m[1])
			}
			todo = append(todo, path.Clean(m[2]))
		}
	}
	all := 0
	err := fs.WalkDir(web, "web", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			all += size(strings.TrimSuffix(strings.TrimPrefix(name, "web/"), ".gz"))
		}
		return err
	})
	t.Logf("the first page has %d bytes in %d files, all files have %d", first, len(seen), all)
	if err != nil || len(seen) < 6 || first > 40_000 || all > 260_000 {
		t.Errorf("at most 40 000 and 260 000 bytes are allowed: %v", err)
	}
}

// TestNoImportCycle follows the static and dynamic imports of every module.
func TestNoImportCycle(t *testing.T) {
	specifier := regexp.MustCompile("(?:from |import |import\\()['`](\\.[^'`]+)['`]")
	variable := regexp.MustCompile(`\$\{\w+\}`)
	done := map[string]bool{}
	var visit func(name string, chain []string)
	visit = func(name string, chain []string) {
		if slices.Contains(chain, name) {
			t.Errorf("import cycle: %s → %s", strings.Join(chain, " → "), name)
			return
		}
		if done[name] {
			return
		}
		done[name] = true
		text, err := readFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range specifier.FindAllStringSubmatch(string(text), -1) {
			targets, err := fs.Glob(web, path.Join(path.Dir(name), variable.ReplaceAllString(m[1], "*")))
			if name := path.Join(path.Dir(name), m[1]); len(targets) == 0 {
				targets, err = fs.Glob(web, name+".gz")
			}
			if err != nil || len(targets) == 0 {
				t.Errorf("%s imports %s, which does not exist (%v)", name, m[1], err)
			}
			for _, target := range targets {
				visit(strings.TrimSuffix(target, ".gz"), append(slices.Clip(chain), name))
			}
		}
	}
	visit("web/index.html", nil)
	for _, pattern := range []string{"web/*.js", "web/pages/*.js"} {
		names, _ := fs.Glob(web, pattern)
		for _, name := range names {
			if !done[name] {
				t.Errorf("%s is never imported", name)
			}
		}
	}
}
