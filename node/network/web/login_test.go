package web

import (
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"piccolo.io/piccolo/node/workload"
)

// loginSite is wiki.test behind a login service, with an open path /open. The client of proxied.test is a trusted proxy.
type loginSite struct {
	*Server
	// asked and served hold the last request that the login service and the website's service have received.
	asked, served atomic.Pointer[http.Request]
}

func newLoginSite(t *testing.T, login http.HandlerFunc) *loginSite {
	site := &loginSite{Server: New(Options{Logger: slog.New(slog.DiscardHandler)})}
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		site.served.Store(r.Clone(t.Context()))
		body, _ := io.ReadAll(r.Body)
		http.SetCookie(w, &http.Cookie{Name: "page", Value: "1"})
		fmt.Fprintf(w, "PRIVATE %s", body)
	}))
	t.Cleanup(service.Close)
	auth := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		site.asked.Store(r.Clone(t.Context()))
		login(w, r)
	}))
	t.Cleanup(auth.Close)
	forward := workload.ForwardAuth{Address: "http://auth.sso:9091/verify?a=b", Headers: "remote-user,X-Team"}
	access := workload.WebAccess{ForwardAuth: forward}
	site.Set(map[string]Route{
		"proxied.test":   {To: at(service.Listener), Login: at(auth.Listener), Web: workload.Web{Access: access, TrustedProxies: "10.0.0.2"}},
		"wiki.test":      {To: at(service.Listener), Login: at(auth.Listener), Web: workload.Web{Access: access}},
		"wiki.test/open": {To: at(service.Listener), Web: workload.Web{Path: "/open"}},
	})
	return site
}

// post sends a form, with headers given as "Name: value".
func (s *loginSite) post(url string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(http.MethodPost, url, strings.NewReader("form"))
	r.RemoteAddr = "10.0.0.2:40000"
	for _, line := range headers {
		name, value, _ := strings.Cut(line, ": ")
		r.Header.Add(name, value)
	}
	w := httptest.NewRecorder()
	s.ServeHTTP(w, r)
	return w
}

func admitAnn(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Remote-User", "ann")
	w.Header().Set("X-Token", "unlisted")
	w.Header().Set("Set-Cookie", "session=renewed")
	fmt.Fprint(w, "OK")
}

func TestLoginServiceIsAskedAboutEachRequest(t *testing.T) {
	site := newLoginSite(t, admitAnn)
	w := site.post("https://wiki.test/a%2Fb?c=d", "Cookie: session=1", "Authorization: Bearer x", "Content-Type: text/plain")
	if w.Code != http.StatusOK || w.Body.String() != "PRIVATE form" || fmt.Sprint(w.Header()["Set-Cookie"]) != "[session=renewed page=1]" {
		t.Fatalf("got %d %q with %v", w.Code, w.Body, w.Header())
	}
	asked := site.asked.Load()
	got := fmt.Sprintln(asked.Method, asked.Host, asked.RequestURI, asked.ContentLength, asked.Header)
	const want = "GET auth.sso:9091 /verify?a=b 0 map[Authorization:[Bearer x] Cookie:[session=1] X-Forwarded-For:[10.0.0.2] X-Forwarded-Host:[wiki.test] " +
		"X-Forwarded-Method:[POST] X-Forwarded-Proto:[https] X-Forwarded-Uri:[/a%2Fb?c=d] X-Real-Ip:[10.0.0.2]]\n"
	if got != want {
		t.Errorf("the login service got\n%swant\n%s", got, want)
	}
	if h := site.served.Load().Header; h.Get("Remote-User") != "ann" || h.Get("X-Token") != "" || h["X-Team"] != nil {
		t.Errorf("the service got %v, want only the listed header", h)
	}
}

func TestClientCannotClaimAnIdentityOrAnotherURL(t *testing.T) {
	site := newLoginSite(t, admitAnn)
	claims := []string{"Connection: Remote-User"}
	for name := range strings.FieldsSeq("Remote-User Remote_User remote.user X-Team X_TEAM Remote-Groups X-Auth-Request-Email X-Forwarded-User X-Original-Url") {
		claims = append(claims, name+": forged")
	}
	wantNone := func(who string, r *http.Request) {
		t.Helper()
		if strings.Contains(fmt.Sprint(r.Header), "forged") {
			t.Errorf("%s got %v", who, r.Header)
		}
	}
	site.post("https://wiki.test/", claims...)
	wantNone("the service", site.served.Load())
	if got := site.served.Load().Header.Values("Remote-User"); fmt.Sprint(got) != "[ann]" {
		t.Errorf("the service got the users %q, want ann", got)
	}
	site.post("https://wiki.test/open", claims[1:]...)
	wantNone("the open path", site.served.Load())
	site.post("https://wiki.test/", append(claims[1:], "X-Forwarded-Uri: forged", "X_Forwarded_Host: forged", "X-Original-Method: forged", "Forwarded: forged")...)
	wantNone("the login service", site.asked.Load())
}

func TestLoginServiceIsAskedAboutTheHostThatIsServed(t *testing.T) {
	site := newLoginSite(t, admitAnn)
	for stated, want := range map[string]string{
		"public.test":                "proxied.test",
		"proxied.test:1@public.test": "proxied.test",
		"proxied.test:8443":          "proxied.test:8443",
	} {
		site.post("https://proxied.test/", "X-Forwarded-Host: "+stated)
		if got := site.asked.Load().Header.Get("X-Forwarded-Host"); got != want {
			t.Errorf("with %s from the proxy, the login service was asked about %s, want %s", stated, got, want)
		}
	}
}

func TestOnlyAnApprovalOpensTheWebsite(t *testing.T) {
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "https://auth.test/")
			w.WriteHeader(code)
			fmt.Fprint(w, "sign in")
		}
	}
	hangUp := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	for name, c := range map[string]struct {
		login  http.HandlerFunc
		url    string
		status int
		text   string
	}{
		"a redirect":        {status(302), "https://wiki.test/", 302, "sign in https://auth.test/"},
		"a refusal":         {status(401), "https://wiki.test/", 401, "sign in"},
		"an error":          {status(500), "https://wiki.test/", 500, "sign in"},
		"an upgrade":        {status(101), "https://wiki.test/", 503, "is closed"},
		"no answer":         {hangUp, "https://wiki.test/", 503, "is closed"},
		"plain HTTP":        {admitAnn, "http://wiki.test/a", 307, "https://wiki.test/a"},
		"a path with dots":  {admitAnn, "https://wiki.test/public/%2e%2e/admin", 400, "plain spelling"},
		"from an open path": {admitAnn, "https://wiki.test/open/..;/admin", 400, "plain spelling"},
	} {
		site := newLoginSite(t, c.login)
		w := site.post(c.url)
		text := w.Body.String() + " " + w.Header().Get("Location")
		if w.Code != c.status || !strings.Contains(text, c.text) || site.served.Load() != nil {
			t.Errorf("%s: got %d %q, want %d %q and no request to the service", name, w.Code, text, c.status, c.text)
		}
	}
}
