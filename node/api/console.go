package api

import (
	"context"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// MaxUpload is the maximum size, in bytes, of a request that uploads a Compose file with its directory.
const MaxUpload = 4 << 20

// ConsoleSignIn holds a token, a name and password, or a ticket.
type ConsoleSignIn struct {
	Token    string `json:"token,omitempty"`
	Name     string `json:"name,omitempty"`
	Password string `json:"password,omitempty"`
	// Ticket comes from a ConsoleSession on another master.
	Ticket string `json:"ticket,omitempty"`
}

// ConsoleSession describes the signed-in console user.
type ConsoleSession struct {
	User string    `json:"user"`
	Role auth.Role `json:"role"`
	// Apps lists the apps to which Actions are limited. Empty means all apps.
	Apps    []string      `json:"apps"`
	Actions []auth.Action `json:"actions"`
	// ExpiresAt, Ticket and Proof are omitted if the request had no cookie.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
	// Ticket continues the session on another master, because a cookie is sent to only one host. It is valid for 3
	// minutes.
	Ticket string `json:"ticket,omitempty"`
	// Proof must accompany the cookie, in the header Piccolo-Proof or in the parameter proof of a GET.
	Proof   string    `json:"proof,omitempty"`
	Now     time.Time `json:"now"`
	Cluster string    `json:"cluster"`
	// Node is the name of the responding node.
	Node string `json:"node"`
	// Masters lists the masters as https://host:port, with lost masters last.
	Masters []string `json:"masters"`
	// UploadLimit is the maximum size of an upload, in bytes.
	UploadLimit int `json:"upload_limit"`
}

// ConsoleSession returns p's permissions. It needs no quorum, because the console must still open when quorum is lost.
func (s *Service) ConsoleSession(p auth.Principal) (ConsoleSession, error) {
	if p.Kind == auth.KindNode {
		return ConsoleSession{}, &Error{
			Kind:    KindDenied,
			Err:     auth.ErrDenied,
			Message: "a node certificate cannot be used for the console",
		}
	}
	out := ConsoleSession{
		User:        p.User(),
		Role:        auth.RoleAdmin,
		Apps:        []string{},
		Now:         s.Now().UTC(),
		Cluster:     s.Knowledge.Topology().Name,
		Node:        s.Self.Status().Name,
		Masters:     s.MasterOrigins(),
		UploadLimit: MaxUpload,
	}
	if p.Rights != nil {
		out.Role = p.Rights.Role
		out.Apps = append(out.Apps, p.Rights.Apps...)
	}
	for _, action := range auth.Actions() {
		if may(p, action) {
			out.Actions = append(out.Actions, action)
		}
	}
	return out, nil
}

// MasterOrigins returns the web origins of the masters, with lost masters last.
func (s *Service) MasterOrigins() []string {
	living := []string{}
	lost := []string{}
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

// RecordSignIn records that p signed in to the console with a token.
func (s *Service) RecordSignIn(ctx context.Context, p auth.Principal) {
	s.record(p, s.entry(ctx, p, "", "sign in", p.User()), nil)
}

// SignOuts remembers the console sessions that were ended before they expired.
type SignOuts interface {
	// End ends a session on all masters. After an error it has ended only on this master, which keeps trying.
	End(ctx context.Context, user, id string, expiry time.Time) error
	Ended(ctx context.Context, user, id string, expiry time.Time) (bool, error)
}

// RecordSignOut records that p signed out of the console.
func (s *Service) RecordSignOut(ctx context.Context, p auth.Principal) {
	s.record(p, s.entry(ctx, p, "", "sign out", p.User()), nil)
}

// UploadDeployment is the result of deploying an uploaded Compose file, or of a dry run.
type UploadDeployment struct {
	// App is the app name.
	App string `json:"app"`
	// Notes holds the notes that `piccolo deploy` would print. The masters' own notes are in Deployment.
	Notes      []string   `json:"notes"`
	Deployment Deployment `json:"deployment"`
	// Warnings repeats the notes of both lists that need the user's attention.
	Warnings []string `json:"warnings,omitempty"`
	// Undone repeats the warnings about rollbacks and scales that the deploy undoes. They need the parameter undo.
	Undone []string `json:"undone,omitempty"`
	// Removable lists the paths at which a node keeps files that the project no longer has, as values for remove_files.
	Removable []string `json:"removable,omitempty"`
}
