package auth

import "time"

// Creator records who created a credential. It is zero if a master before format 5 has written the credential.
type Creator struct {
	// User is the name of a user or key, or "root".
	User string `json:"user"`
	// TokenID identifies the admin token or key that was used. It is empty for root and for a password session.
	TokenID string `json:"token_id,omitempty"`
	// Host is the caller's address, or the node's name for root.
	Host string `json:"host,omitempty"`
}

// Creator returns the creator of the credentials that p creates from host.
func (p Principal) Creator(host string) Creator {
	return Creator{User: p.User(), TokenID: p.TokenID, Host: host}
}

// Known reports whether the creator was recorded.
func (c Creator) Known() bool { return c.User != "" }

// String describes the creator for a list, as in "admin (abcdefghij) on 10.0.0.5".
func (c Creator) String() string {
	if !c.Known() {
		return "unknown"
	}
	text := c.User
	if c.TokenID != "" {
		text += " (" + c.TokenID + ")"
	}
	if c.Host != "" {
		text += " on " + c.Host
	}
	return text
}

// Use is the time and the caller's address of a request with an admin token or key.
type Use struct {
	At   time.Time `json:"at"`
	From string    `json:"from,omitempty"`
}
