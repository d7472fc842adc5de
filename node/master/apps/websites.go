package apps

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology/textfile"
)

// websiteFile returns the requested file if it holds the certificate or the passwords of a website in plan.
func (m *Manager) websiteFile(plan workload.Plan, kind workload.FileKind, name string) (workload.File, bool) {
	for _, w := range plan.Network.Websites() {
		of, use := w.CertificateFile()
		passwords := kind == workload.KindSecret && w.Access.BasicAuth == name
		if !passwords && (of != kind || use.Name != name) {
			continue
		}
		if kind == workload.KindSecret {
			f, err := m.File(kind, name)
			return f, err == nil
		}
		c, ok := m.Certs.Get(name)
		return workload.File{Name: name, Version: c.Version, Content: c.PEM}, ok
	}
	return workload.File{}, false
}

// restartsOf returns a number that changes when a service of the host is restarted.
func (m *Manager) restartsOf(host string) (n int) {
	for _, app := range m.Standing() {
		record, _ := m.apps.Get(app.Name)
		for _, s := range app.Services {
			if s.Web != nil && s.Web.Host == host {
				n += record.Value.Turns[s.Name]
			}
		}
	}
	return n
}

// Expiries returns the expiry time of each certificate supplied in a secret, by host.
func (m *Manager) Expiries() map[string]time.Time {
	out := map[string]time.Time{}
	for _, r := range m.apps.All() {
		app, _ := m.revisions.Get(revisionKey(r.Key, r.Value.Revision))
		for _, s := range app.Value.Services {
			if s.Web == nil || s.Web.Secret == "" {
				continue
			}
			secret, _ := m.filesOf(workload.KindSecret).Get(s.Web.Secret)
			text := textfile.Decode(secret.Value.Content)
			start := max(0, bytes.Index(text, []byte("-----BEGIN CERTIFICATE")))
			if block, _ := pem.Decode(text[start:]); block != nil {
				if c, err := x509.ParseCertificate(block.Bytes); err == nil {
					out[s.Web.Host] = c.NotAfter
				}
			}
		}
	}
	return out
}
