package workload

import (
	"cmp"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// ForwardAuthFormat is the first format that knows WebAccess.ForwardAuth.
const ForwardAuthFormat = 6

// ForwardAuth names the login service that decides about each request for a website.
type ForwardAuth struct {
	// Address is a URL whose host is SERVICE for a service of the same app, or else SERVICE.APP.
	Address string `json:"address"`
	// Headers is a comma-separated list of the login service's response headers that the website's service receives.
	Headers string `json:"headers,omitempty"`
}

// LoginService is a parsed ForwardAuth.Address.
type LoginService struct {
	App, Service string
	Port         uint16
	URL          url.URL
}

// Ref returns APP/SERVICE.
func (l LoginService) Ref() string { return l.App + "/" + l.Service }

// Login returns the login service of a website of the given app. The website may be nil.
func (w *Web) Login(app string) (_ LoginService, has bool) {
	if w == nil || !w.Access.Forwards() {
		return LoginService{}, false
	}
	login, _ := parseLoginAddress(w.Access.ForwardAuth.Address) // an invalid address names no service
	login.App = cmp.Or(login.App, app)
	return login, true
}

// UsesLoginOf reports whether a service of the named app is the login service of one of a's websites.
func (a App) UsesLoginOf(name string) bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		login, has := s.Web.Login(a.Name)
		return has && login.App == name
	})
}

const maxLoginAddress, maxLoginHeaders = 500, 32

func parseLoginAddress(address string) (LoginService, error) {
	invalid := fmt.Errorf("invalid address %.70q: must be the URL of a service in this cluster, "+
		"as in http://SERVICE:PORT/PATH, or http://SERVICE.APP:PORT/PATH for another app", address)
	u, err := url.Parse(address)
	if err != nil || len(address) > maxLoginAddress || u.User != nil || u.Fragment != "" {
		return LoginService{}, invalid
	}
	defaultPort := map[string]string{"http": "80", "https": "443"}[u.Scheme]
	port, err := strconv.ParseUint(cmp.Or(u.Port(), defaultPort), 10, 16)
	if defaultPort == "" || err != nil || port == 0 {
		return LoginService{}, invalid
	}
	service, app, ofOtherApp := strings.Cut(u.Hostname(), ".")
	if topology.ValidateName(service) != nil || ofOtherApp && topology.ValidateName(app) != nil {
		return LoginService{}, invalid
	}
	return LoginService{App: app, Service: service, Port: uint16(port), URL: *u}, nil
}

// HeaderNames splits Headers.
func (f ForwardAuth) HeaderNames() []string {
	return strings.FieldsFunc(f.Headers, func(c rune) bool { return c == ',' })
}

// headersBeyond returns the header names of f that other lacks.
func (f ForwardAuth) headersBeyond(other ForwardAuth) []string {
	known := strings.Split(strings.ToLower(other.Headers), ",")
	return slices.DeleteFunc(f.HeaderNames(), func(name string) bool {
		return slices.Contains(known, strings.ToLower(name))
	})
}

var (
	headerName = lean.Regexp(`^[A-Za-z0-9_-]{1,64}$`)
	// reservedHeader matches the headers that describe the request itself, and not its user.
	reservedHeader = lean.Regexp(`(?i)^(host|cookie|connection|upgrade|te|trailer|transfer-encoding|content-.*|` +
		`x-real-ip|x-forwarded-(for|host|proto))$`)
)

// Validate returns the first error in f.
func (f ForwardAuth) Validate() error {
	if _, err := parseLoginAddress(f.Address); err != nil {
		return err
	}
	names := f.HeaderNames()
	if len(names) > maxLoginHeaders {
		return fmt.Errorf("too many headers: the limit is %d", maxLoginHeaders)
	}
	for _, name := range names {
		if !headerName.MatchString(name) || reservedHeader.MatchString(name) {
			return fmt.Errorf("invalid header %.70q: must name a header about the user, such as Remote-User", name)
		}
	}
	return nil
}

// lockedSecret is the BasicAuth that version 1.0 reads in a website with ForwardAuth. No secret can have this name.
//
// That version drops the fields that it does not know, so it would serve such a website to everyone: on a node that
// joins late, and after a return from an upgrade, from the saved plan or the stored app. Instead, it now waits for
// passwords that never arrive, and protects the other spellings of the path.
const lockedSecret = "(forward_auth)"

// plainAccess is WebAccess without its methods.
type plainAccess WebAccess

// MarshalJSON sets basic_auth beside forward_auth, so that version 1.0 keeps the website closed.
func (a WebAccess) MarshalJSON() ([]byte, error) {
	if a.Forwards() {
		a.BasicAuth = cmp.Or(a.BasicAuth, lockedSecret)
	}
	return json.Marshal(plainAccess(a))
}

// UnmarshalJSONFrom undoes MarshalJSON. A website that has passed through version 1.0 stays closed.
func (a *WebAccess) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	err := jsonv2.UnmarshalDecode(d, (*plainAccess)(a))
	if a.Forwards() && a.BasicAuth == lockedSecret {
		a.BasicAuth = ""
	}
	return err
}

// WithLoginsLocked returns the network as a node of version 1.0 understands it. Sending that makes the node's plan
// change with its upgrade. Otherwise the node would keep its saved plan, which lacks the login services.
func (n *ClusterNetwork) WithLoginsLocked() *ClusterNetwork {
	if n == nil {
		return nil
	}
	out := *n
	out.Services = slices.Clone(n.Services)
	for i, v := range out.Services {
		if v.Web != nil && v.Web.Access.Forwards() {
			locked := *v.Web
			locked.Access.ForwardAuth = ForwardAuth{}
			locked.Access.BasicAuth = lockedSecret
			out.Services[i].Web = &locked
		}
	}
	return &out
}
