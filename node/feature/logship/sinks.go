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

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// connect makes the way to the queue's target, with the secrets as they are now.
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
		var err error
		if secrets[name], err = q.opts.Secret(ctx, name); err != nil {
			return nil, fmt.Errorf("get secret %s: %w", name, err)
		}
	}
	config := &tls.Config{MinVersion: tls.VersionTLS12}
	if t.CA != "" {
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(secrets[t.CA]) {
			return nil, fmt.Errorf("secret %s has no certificate in PEM", t.CA)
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
			return nil, fmt.Errorf("secret %s has no certificate with its key in PEM", t.Secret)
		}
		config.Certificates = []tls.Certificate{pair}
	}
	return dialSyslog(ctx, u, config)
}

// loki pushes JSON. It follows no redirect.
type loki struct {
	url, credential, tenant string
	transport               *http.Transport
}

// newLoki takes the tenant from the URL's query. Without one it is the user's name, as gateways in front of Loki
// expect; a gateway derives a token's tenant itself.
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
	return loki{u.String(), credential, tenant, &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: config}}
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
		src, r := line.at.Source, line.record
		s := known[src.Container+r.Stream]
		if s == nil {
			s = &stream{Stream: map[string]string{"cluster": cluster, "node": node, "app": src.App, "service": src.Service, "slot": src.Slot, "stream": r.Stream}}
			// Loki refuses lines far behind the newest of their stream, so a container and its successor must not share one.
			s.Stream["container_id"] = src.Container[:min(len(src.Container), 12)]
			known[src.Container+r.Stream], streams = s, append(streams, s)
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
	defer func() { _ = answer.Body.Close() }()                // only read
	text, _ := io.ReadAll(io.LimitReader(answer.Body, 4<<10)) // the status says what counts
	if answer.StatusCode == http.StatusOK || answer.StatusCode == http.StatusNoContent {
		return nil
	}
	if answer.StatusCode == http.StatusBadRequest && aboutLines(string(text)) { // Loki keeps the other lines
		return fmt.Errorf("%w: %s", errRejected, l.quote(string(text)))
	}
	return errors.New(strings.TrimSuffix("the server answers "+answer.Status+": "+l.quote(string(text)), ": "))
}

// aboutLines reports whether Loki refused lines for their time or size. Any other 400 comes from a wrong setup, such
// as http:// for a TLS port or a limit on labels, and the lines wait until that is corrected.
func aboutLines(answer string) bool {
	reasons := []string{"timestamp too old", "timestamp too new", "too far behind", "out of order", "max entry size"}
	return slices.ContainsFunc(reasons, func(reason string) bool { return strings.Contains(strings.ToLower(answer), reason) })
}

// quote makes one line of an answer, without the credential, which a proxy may repeat.
func (l loki) quote(answer string) string {
	password := l.credential[strings.Index(l.credential, ":")+1:]
	if password != "" {
		answer = strings.NewReplacer(base64.StdEncoding.EncodeToString([]byte(l.credential)), "[secret]", password, "[secret]").Replace(answer)
	}
	return fmt.Sprintf("%.500s", strings.ToValidUTF8(strings.Join(strings.Fields(answer), " "), ""))
}

// maxFile is the size from which on a file becomes FILE.1, in place of the one before.
const maxFile = 10 << 20

// files appends JSON lines to a file for each app.
type files struct{ dir string }

func (files) close() {}

func (f files) send(_ context.Context, _, node string, lines []line) error {
	texts := map[string][]byte{}
	for _, l := range lines {
		src := l.at.Source
		slot, _ := strconv.Atoi(src.Slot) // a global service has none
		text, err := json.Marshal(workload.LogLine{NodeName: node, App: src.App, Service: src.Service, Slot: slot, Time: l.record.Time, Stream: l.record.Stream, Text: l.record.Text})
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
