package logship

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/workload/streamproto"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
)

// connect opens a sink for the queue's target, using the current secrets.
func (q *queue) connect(ctx context.Context) (sink, error) {
	t := q.target
	if t.To == topology.LogsToFile {
		return files{q.opts.Dir}, nil
	}
	secrets := map[string][]byte{}
	for _, name := range []string{t.Secret, t.CA} {
		if name == "" {
			continue
		}
		content, err := q.opts.Secret(ctx, name)
		if err != nil {
			return nil, fmt.Errorf("get secret %s: %w", name, err)
		}
		secrets[name] = textfile.Decode(content)
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.CA != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(secrets[t.CA]) {
			return nil, fmt.Errorf("secret %s contains no PEM certificate", t.CA)
		}
	}
	u, err := url.Parse(t.URL)
	if err != nil {
		return nil, err
	}
	if t.To == topology.LogsToLoki {
		return newLoki(*u, strings.TrimSpace(string(secrets[t.Secret])), config), nil
	}
	if t.Secret != "" {
		pair, err := tls.X509KeyPair(secrets[t.Secret], secrets[t.Secret])
		if err != nil {
			return nil, fmt.Errorf("secret %s must contain a certificate and its key in PEM format", t.Secret)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return dialSyslog(ctx, u, config)
}

// loki sends lines to Loki's JSON push API. It does not follow redirects.
type loki struct {
	url, credential, tenant string
	transport               *http.Transport
}

// newLoki reads the tenant from the URL's query. The tenant defaults to the user name, as Loki gateways expect. With a
// token, the gateway derives the tenant itself.
func newLoki(u url.URL, credential string, config *tls.Config) loki {
	if strings.Trim(u.Path, "/") == "" {
		u.Path = "/loki/api/v1/push"
	}
	query := u.Query()
	tenant := query.Get("tenant")
	switch user, _, basic := strings.Cut(credential, ":"); {
	case tenant != "":
		query.Del("tenant")
		u.RawQuery = query.Encode()
	case basic:
		tenant = user
	case credential == "":
		tenant = "piccolo"
	}
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config}
	return loki{url: u.String(), credential: credential, tenant: tenant, transport: transport}
}

func (l loki) close() { l.transport.CloseIdleConnections() }

func (l loki) send(ctx context.Context, cluster, node string, lines []line) error {
	type stream struct {
		Stream map[string]string `json:"stream"`
		Values [][2]string       `json:"values"`
	}
	var streams []*stream
	known := map[string]*stream{}
	for _, line := range lines {
		src := line.at.Source
		r := line.record
		s := known[src.Container+r.Stream]
		if s == nil {
			s = &stream{Stream: map[string]string{
				"cluster": cluster,
				"node":    node,
				"app":     src.App,
				"service": src.Service,
				"slot":    src.Slot,
				"stream":  r.Stream,
			}}
			// Loki rejects lines much older than the newest in their stream, so each container needs its own stream.
			s.Stream["container_id"] = src.Container[:min(len(src.Container), 12)]
			known[src.Container+r.Stream] = s
			streams = append(streams, s)
		}
		s.Values = append(s.Values, [2]string{strconv.FormatInt(r.Time.UnixNano(), 10), r.Text})
	}
	body, err := json.Marshal(map[string]any{"streams": streams})
	if err != nil {
		return err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, l.url, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("Content-Type", "application/json")
	if l.tenant != "" {
		request.Header.Set("X-Scope-OrgID", l.tenant)
	}
	if user, password, basic := strings.Cut(l.credential, ":"); basic {
		request.SetBasicAuth(user, password)
	} else if l.credential != "" {
		request.Header.Set("Authorization", "Bearer "+l.credential)
	}
	answer, err := l.transport.RoundTrip(request)
	if err != nil {
		return err
	}
	defer func() { _ = answer.Body.Close() }()                // read-only
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 4<<10)) // the status code decides the result
	if answer.StatusCode == http.StatusOK || answer.StatusCode == http.StatusNoContent {
		return nil
	}
	if answer.StatusCode == http.StatusBadRequest && aboutLines(string(text)) { // Loki accepts the other lines
		return fmt.Errorf("%w: %s", errRejected, l.quote(string(text)))
	}
	return errors.New(strings.TrimSuffix("the server returned "+answer.Status+": "+l.quote(string(text)), ": "))
}

// aboutLines reports whether Loki rejected lines because of their timestamp or size. Any other 400 indicates a
// configuration error, such as http:// on a TLS port or a label limit, and is retried until that is fixed.
func aboutLines(answer string) bool {
	reasons := []string{"timestamp too old", "timestamp too new", "too far behind", "out of order", "max entry size"}
	return slices.ContainsFunc(reasons, func(reason string) bool {
		return strings.Contains(strings.ToLower(answer), reason)
	})
}

// quote formats a response body as one line and redacts the credential, which a proxy may echo.
func (l loki) quote(answer string) string {
	password := l.credential[strings.Index(l.credential, ":")+1:]
	if password != "" {
		encoded := base64.StdEncoding.EncodeToString([]byte(l.credential))
		answer = strings.NewReplacer(encoded, "[secret]", password, "[secret]").Replace(answer)
	}
	return fmt.Sprintf("%.500s", strings.ToValidUTF8(strings.Join(strings.Fields(answer), " "), ""))
}

// maxFile is the size at which a file is rotated to FILE.1, replacing the previous FILE.1.
const maxFile = 10 << 20

// files appends JSON lines to one file per app.
type files struct{ dir string }

func (files) close() {}

func (f files) send(_ context.Context, _, node string, lines []line) error {
	texts := map[string][]byte{}
	for _, l := range lines {
		src := l.at.Source
		slot, _ := strconv.Atoi(src.Slot) // a global service has no slot
		text, err := json.Marshal(streamproto.LogLine{
			NodeName: node,
			App:      src.App,
			Service:  src.Service,
			Slot:     slot,
			Time:     l.record.Time,
			Stream:   l.record.Stream,
			Text:     l.record.Text,
		})
		if err != nil {
			return err
		}
		texts[src.App] = append(append(texts[src.App], text...), '\n')
	}
	if err := os.MkdirAll(f.dir, 0o700); err != nil {
		return err
	}
	for app, text := range texts {
		path := filepath.Join(f.dir, filepath.Base(app)+".log")
		if info, err := os.Stat(path); err == nil && info.Size() >= maxFile {
			if err := os.Rename(path, path+".1"); err != nil {
				return err
			}
		}
		file, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		_, err = file.Write(text)
		if err := errors.Join(err, file.Close()); err != nil {
			return err
		}
	}
	return nil
}
