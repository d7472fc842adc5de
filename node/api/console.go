package api

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// MaxUpload bounds the request that brings a Compose file with its folder, in bytes.
const MaxUpload = 4 << 20

// ConsoleSignIn has one of a token, a name with its password, and a ticket.
type ConsoleSignIn struct {
	Token    string `json:"token,omitempty"`
	Name     string `json:"name,omitempty"`
	Password string `json:"password,omitempty"`
	Ticket   string `json:"ticket,omitempty"`
}

// ConsoleSession is what the console knows of whoever uses it.
type ConsoleSession struct {
	User string    `json:"user"`
	Role auth.Role `json:"role"`
	// Apps to which the actions are limited; none is all.
	Apps    []string      `json:"apps"`
	Actions []auth.Action `json:"actions"`
	// ExpiresAt, Ticket and Proof are absent where the request came without a cookie.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
	Ticket    string    `json:"ticket,omitempty"`
	Proof     string    `json:"proof,omitempty"`
	Now       time.Time `json:"now"`
	Cluster   string    `json:"cluster"`
	// Node is the name of the one that answers.
	Node        string   `json:"node"`
	Masters     []string `json:"masters"`
	UploadLimit int      `json:"upload_limit"`
}

// ConsoleSession tells p what p may do. It needs no majority: the console must open when that is lost.
func (s *Service) ConsoleSession(p auth.Principal) (ConsoleSession, error) {
	if p.Kind == auth.KindNode {
		return ConsoleSession{}, &Error{Kind: KindDenied, Err: auth.ErrDenied, Message: "the console is for people, not for nodes"}
	}
	out := ConsoleSession{
		User: p.User(), Role: auth.RoleAdmin, Apps: []string{}, Now: s.Now().UTC(), Cluster: s.Knowledge.Topology().Name,
		Node: s.Self.Status().Name, Masters: s.MasterOrigins(), UploadLimit: MaxUpload,
	}
	if p.Rights != nil {
		out.Role, out.Apps = p.Rights.Role, append(out.Apps, p.Rights.Apps...)
	}
	for _, action := range auth.Actions() {
		if auth.Authorize(p, action, auth.Filtered()) == nil {
			out.Actions = append(out.Actions, action)
		}
	}
	return out, nil
}

// MasterOrigins are the masters as a browser names them, those that are lost last.
func (s *Service) MasterOrigins() []string {
	living, lost := []string{}, []string{}
	for _, n := range s.Knowledge.Nodes() {
		switch origin := "https://" + workload.HostPort(n.IP, n.APIPort); {
		case n.Role != topology.RoleMaster || n.APIPort == 0:
		case n.Lost():
			lost = append(lost, origin)
		default:
			living = append(living, origin)
		}
	}
	return append(living, lost...)
}

// RecordSignIn keeps that p has opened the console with a token.
func (s *Service) RecordSignIn(ctx context.Context, p auth.Principal) {
	s.record(p, s.entry(ctx, p, "", "sign in", p.User()), nil)
}

// UploadDeployment is what has come of a Compose file that was uploaded, or would.
type UploadDeployment struct {
	// App is its name.
	App string `json:"app"`
	// Notes are those of `piccolo deploy`; the Deployment has the masters' own.
	Notes      []string   `json:"notes"`
	Deployment Deployment `json:"deployment"`
}

// AuthorizeUpload checks that p may deploy some app at least, before the files that say which are read.
func (s *Service) AuthorizeUpload(ctx context.Context, p auth.Principal, app string) error {
	err := s.authorizeOn(p, auth.AppsWrite, auth.Filtered())
	if err != nil {
		_, record := s.auditApp(ctx, p, "deploy", app)
		record(&err)
	}
	return err
}
