package console

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"crypto/rand"
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"fmt"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"
)

//go:embed web
var web embed.FS

// Path is the URL prefix of the console's files.
const Path = "/ui/"

// Options configures Files. Both fields may be nil.
type Options struct {
	// CA is the cluster's CA certificate in PEM.
	CA []byte
	// Masters returns the origins that the page may fail over to when its master is unreachable.
	Masters func() []string
}

// Files serves the console's static files without authentication. It caches nothing.
type Files struct {
	opts Options
	// compressing allows one compression at a time, because a compressor uses about 1 MB.
	compressing chan struct{}
}

// NewFiles returns the handler for all URLs under Path.
func NewFiles(o Options) *Files { return &Files{opts: o, compressing: make(chan struct{}, 1)} }

// ServeHTTP handles GET and HEAD requests.
func (f *Files) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	head := w.Header()
	head.Set("X-Content-Type-Options", "nosniff")
	head.Set("Referrer-Policy", "same-origin")
	head.Set("Cross-Origin-Opener-Policy", "same-origin")
	head.Set("Cross-Origin-Resource-Policy", "same-origin")
	head.Set("Content-Security-Policy", closedPolicy)
	name := cmp.Or(strings.TrimPrefix(r.URL.Path, Path), "index.html")
	content, err := readFile("web/" + name)
	if name == "ca.crt" && f.opts.CA != nil {
		content, err = f.opts.CA, nil
	}
	if err != nil {
		http.Error(w, "File not found. The console is at "+Path, http.StatusNotFound)
		return
	}
	head.Set("Content-Type", contentType(name))
	head.Set("Vary", "Accept-Encoding")
	if name == "index.html" {
		nonce := rand.Text()
		content = withNonce(content, nonce)
		head.Set("Content-Security-Policy", f.pagePolicy(nonce, scriptHash(content)))
		head.Set("Cache-Control", "no-store")
	} else {
		sum := sha256.Sum256(content)
		tag := fmt.Sprintf(`"%x"`, sum[:12])
		head.Set("ETag", "W/"+tag) // weak, so it is the same with and without gzip
		head.Set("Cache-Control", "no-cache")
		if strings.Contains(r.Header.Get("If-None-Match"), tag) {
			w.WriteHeader(http.StatusNotModified)
			return
		}
	}
	if acceptsGzip(r.Header.Get("Accept-Encoding")) {
		select {
		case f.compressing <- struct{}{}:
		case <-r.Context().Done():
			return
		}
		content = compress(content)
		<-f.compressing
		head.Set("Content-Encoding", "gzip")
	}
	head.Set("Content-Length", strconv.Itoa(len(content)))
	_, _ = w.Write(content) // fails only if the client is gone
}

// readFile returns an embedded file. A large library is stored as NAME.gz, to keep the binary small.
func readFile(name string) ([]byte, error) {
	packed, err := web.ReadFile(name + ".gz")
	if err != nil {
		return web.ReadFile(name)
	}
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return nil, err
	}
	return io.ReadAll(z)
}

// closedPolicy blocks everything in a file that is opened directly.
const closedPolicy = "default-src 'none'; base-uri 'none'; frame-ancestors 'none'"

func (f *Files) pagePolicy(nonce, script string) string {
	connect := "'self'"
	if f.opts.Masters != nil {
		for _, origin := range f.opts.Masters() {
			if !strings.Contains(origin, "[") { // CSP does not support IPv6 addresses
				connect += " " + origin + "/healthz"
			}
		}
	}
	return closedPolicy +
		"; script-src 'self' '" + script + "'" +
		"; style-src 'self' 'nonce-" + nonce + "'" +
		"; img-src 'self' data:; form-action 'self'; connect-src " + connect
}

// scriptHash returns the CSP source expression that allows the page's single inline script.
func scriptHash(page []byte) string {
	_, rest, _ := bytes.Cut(page, []byte(`<script type="module">`))
	script, _, _ := bytes.Cut(rest, []byte("</script>"))
	sum := sha256.Sum256(script)
	return "sha256-" + base64.StdEncoding.EncodeToString(sum[:])
}

// withNonce sets the page's <meta name="style-nonce">, which provides the nonce for the terminal's style elements.
func withNonce(page []byte, nonce string) []byte {
	const tag = `<meta name="style-nonce"`
	before, rest, found := bytes.Cut(page, []byte(tag))
	if !found {
		return page
	}
	_, after, _ := bytes.Cut(rest, []byte(">"))
	return fmt.Appendf(nil, `%s%s content="%s">%s`, before, tag, nonce, after)
}

// contentType avoids package mime, which loads the system's MIME tables and keeps them in memory.
func contentType(name string) string {
	switch path.Ext(name) {
	case ".html":
		return "text/html; charset=utf-8"
	case ".js", ".mjs":
		return "text/javascript; charset=utf-8"
	case ".css":
		return "text/css; charset=utf-8"
	case ".svg":
		return "image/svg+xml"
	case ".crt":
		return "application/x-x509-ca-cert"
	}
	return "text/plain; charset=utf-8"
}

func acceptsGzip(header string) bool {
	for coding := range strings.SplitSeq(header, ",") {
		if name, weight, _ := strings.Cut(strings.ReplaceAll(coding, " ", ""), ";q="); strings.EqualFold(name, "gzip") {
			return weight == "" || strings.Trim(weight, "0.") != ""
		}
	}
	return false
}

// compressionLevel is the lowest level at which package flate compares several matches. The default level
// is faster, but its output is 2% larger, which exceeds the console's size budget.
const compressionLevel = 7

func compress(content []byte) []byte {
	var out bytes.Buffer
	z, _ := gzip.NewWriterLevel(&out, compressionLevel) // fails only for an invalid level
	_, _ = z.Write(content)                             // writing to a buffer cannot fail
	_ = z.Close()
	return out.Bytes()
}
