package topology

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// Kinds of a LogTarget.
const (
	LogsToLoki   = "loki"
	LogsToSyslog = "syslog"
	LogsToFile   = "file"
	// LogsToNone keeps a service out of the cluster's target.
	LogsToNone = "none"
)

// LogTarget is where each node sends what its containers write. The zero one says nothing.
type LogTarget struct {
	To string `json:"to"`
	// URL is Loki's, such as http://host:3100, or tls://host:6514 of a syslog server.
	URL string `json:"url,omitempty"`
	// Secret names the credentials: USER:PASSWORD or a bearer token for Loki, a certificate with its key for syslog.
	Secret string `json:"secret,omitempty"`
	// CA names a secret with the certificate that has signed the server's, if the boards do not know it.
	CA string `json:"ca,omitempty"`
}

// Remote reports whether logs leave the board.
func (t LogTarget) Remote() bool { return t.To == LogsToLoki || t.To == LogsToSyslog }

// Uses reports whether a node needs this secret to send there.
func (t LogTarget) Uses(secret string) bool {
	return secret != "" && (t.Secret == secret || t.CA == secret)
}

// String says where, for people.
func (t LogTarget) String() string { return strings.TrimSpace(t.To + " " + t.URL) }

// Validate names the field that is wrong. It never quotes the URL, which may hold a password.
func (t LogTarget) Validate() error {
	u, err := url.Parse(t.URL)
	switch {
	case t == LogTarget{}, t == LogTarget{To: LogsToFile}, t == LogTarget{To: LogsToNone}:
		return nil
	case t.To == LogsToFile, t.To == LogsToNone:
		return fmt.Errorf("to: %s has no url, secret or ca", t.To)
	case !t.Remote():
		return fmt.Errorf("to: %q is not valid: use loki, syslog, file or none", Shorten(t.To))
	case err == nil && u.User != nil:
		return errors.New("url: it has credentials, which every viewer could read: put them into a secret")
	case t.To == LogsToLoki && (err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "" || len(t.URL) > maxURL):
		return errors.New("url: write it such as http://192.168.1.5:3100")
	case t.To == LogsToSyslog && (err != nil || u.Scheme != "tls" || u.Hostname() == "" || len(t.URL) > maxURL):
		return errors.New("url: write it such as tls://logs.example.org:6514")
	}
	return nil
}
