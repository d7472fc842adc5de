package workload

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"piccolo.io/piccolo/topology/lean"
	"piccolo.io/piccolo/topology/textfile"
)

// WebAccess restricts a website. A request must meet every condition that is set.
type WebAccess struct {
	// Port replaces the website's own port, which must be 0. A client that drops the restriction
	// therefore has no port to forward to.
	Port int `json:"port"`
	// AllowFrom is a comma-separated list of the clients' addresses and networks.
	AllowFrom string `json:"allow_from,omitempty"`
	// BasicAuth names a secret with one USER:PASSWORD on each line. In JSON, it is "(forward_auth)" if ForwardAuth is
	// set, which keeps version 1.0 from serving the website.
	BasicAuth string `json:"basic_auth,omitempty"`
	// Version is the current version of that secret. The masters set it.
	Version string `json:"version,omitempty"`
	// ForwardAuth puts a login service before the website. It cannot be combined with BasicAuth.
	ForwardAuth ForwardAuth `json:"forward_auth,omitzero"`
}

// Forwards reports whether ForwardAuth is set.
func (a WebAccess) Forwards() bool { return a.ForwardAuth != ForwardAuth{} }

// NeedsLogin reports whether clients must send a password or a session, which requires HTTPS.
func (a WebAccess) NeedsLogin() bool { return a.BasicAuth != "" || a.Forwards() }

// Restricted reports whether the website has an access restriction.
func (w Web) Restricted() bool { return w.Access != WebAccess{} }

// Target returns the container's HTTP port. It is 0 if a client has dropped Access.
func (w Web) Target() int { return cmp.Or(w.Access.Port, w.Port) }

// Networks parses AllowFrom.
func (a WebAccess) Networks() ([]netip.Prefix, error) { return parseNetworks("client", a.AllowFrom) }

func (w Web) validateAccess(f findings) {
	if !w.Restricted() {
		return
	}
	if w.Port != 0 {
		f.add("a website with access must set access.port instead of port")
	}
	switch {
	case w.Access.BasicAuth != "" && w.Access.Forwards():
		f.add("basic_auth and forward_auth cannot be combined")
	case w.Access.BasicAuth != "":
		f.check(ValidateFileName(w.Access.BasicAuth))
	case w.Access.Forwards():
		f.check(w.Access.ForwardAuth.Validate())
	case w.Access.AllowFrom == "":
		f.add("access needs allow_from, basic_auth or forward_auth")
	}
	_, err := w.Access.Networks()
	f.check(err)
}

// WebLogin is the password of a website's user.
type WebLogin struct {
	// Password is a bcrypt hash if Hashed is set.
	Password string
	Hashed   bool
}

var (
	// bcryptHash matches costs up to 12. Each further step doubles the work that any visitor can cause.
	bcryptHash = lean.Regexp(`^\$2[aby]\$(0[4-9]|1[0-2])\$[./A-Za-z0-9]{53}$`)
	anyHash    = lean.Regexp(`^(\$+\w+\$|\{[A-Z0-9]+\})`)
)

// ParseWebLogins parses the secret of WebAccess.BasicAuth, by user. Its errors do not quote the content.
func ParseWebLogins(content []byte) (map[string]WebLogin, error) {
	logins := map[string]WebLogin{}
	// A lone CR ends a line too. Otherwise all other logins would become a part of the first password.
	text := strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(textfile.Decode(string(content)))
	for i, line := range strings.Split(text, "\n") {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		user, password, _ := strings.Cut(line, ":")
		user = strings.TrimSpace(user)
		password = strings.TrimSpace(password)
		hashed := bcryptHash.MatchString(password)
		switch _, repeated := logins[user]; {
		case user == "" || password == "":
			return nil, fmt.Errorf("line %d is not USER:PASSWORD", i+1)
		case repeated:
			return nil, fmt.Errorf("line %d repeats a user", i+1)
		case !hashed && anyHash.MatchString(password):
			return nil, fmt.Errorf("line %d has a hash other than bcrypt with a cost of at most 12", i+1)
		}
		logins[user] = WebLogin{password, hashed}
	}
	if len(logins) == 0 {
		return nil, errors.New("it has no user")
	}
	return logins, nil
}
