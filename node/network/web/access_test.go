package web

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"golang.org/x/crypto/bcrypt"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

func TestAccessRulesAreEnforced(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the service received the password")
		}
	}))
	defer service.Close()
	hash, err := bcrypt.GenerateFromPassword([]byte("hashed"), bcrypt.MinCost)
	runtest.OK(t, err)
	secrets := map[string]string{"1": "\ufeff# users\r\nann:pla:in\rbob:" + string(hash) + "\n\n", "damaged": "ann"}
	s := New(Options{Logger: slog.New(slog.DiscardHandler), Passwords: func(_ context.Context, a workload.WebAccess) ([]byte, error) {
		if secrets[a.Version] == "" {
			return nil, errors.New("no master is reachable")
		}
		return []byte(secrets[a.Version]), nil
	}})
	use := func(version string) (missing bool) {
		to := at(service.Listener)
		s.Set(map[string]Route{
			"shop.test":       {To: to},
			"shop.test/admin": {To: to, Web: workload.Web{Path: "/admin", Access: workload.WebAccess{BasicAuth: "users", Version: version}}},
			"lan.test":        {To: to, Web: workload.Web{TrustedProxies: "10.0.0.1", Access: workload.WebAccess{AllowFrom: "10.0.0.0/24,fd00::/8"}}},
			"both.test":       {To: to, Web: workload.Web{Access: workload.WebAccess{AllowFrom: "10.0.0.2", BasicAuth: "users", Version: version}}},
		})
		return s.loadUsers(t.Context())
	}
	get := func(url, peer, forwarded string, login ...string) int {
		r, w := httptest.NewRequest(http.MethodGet, url, nil), httptest.NewRecorder()
		r.RemoteAddr = peer + ":1234"
		if r.Header.Set("X-Forwarded-For", forwarded); login != nil {
			r.SetBasicAuth(login[0], login[1])
		}
		if s.ServeHTTP(w, r); (w.Code == http.StatusUnauthorized) != (w.Header().Get("WWW-Authenticate") != "") {
			t.Errorf("status %d with headers %v", w.Code, w.Header())
		}
		return w.Code
	}
	want := func(status, got int) {
		if t.Helper(); got != status {
			t.Errorf("got status %d, want %d", got, status)
		}
	}
	const admin, proxy, inside, outside = "https://shop.test/admin/users", "10.0.0.1", "10.0.0.2", "192.0.2.1"
	use("1")
	want(200, get("http://lan.test/", inside, ""))
	want(200, get("http://lan.test/", "[::ffff:10.0.0.2]", ""))
	want(200, get("http://lan.test/", "[fd00::1]", ""))
	want(200, get("http://lan.test/", proxy, inside))
	want(403, get("http://lan.test/", outside, inside))
	want(403, get("http://lan.test/", proxy, inside+", "+outside))
	want(403, get("http://lan.test/", proxy, "unknown"))
	want(403, get("https://both.test/", outside, "", "ann", "pla:in"))
	want(401, get("https://both.test/", inside, ""))
	want(200, get("http://shop.test/", outside, ""))
	want(307, get("http://shop.test/admin", inside, ""))
	for _, login := range [][]string{nil, {"", ""}, {"ann", ""}, {"ann", "hashed"}, {"bob", string(hash)}, {"eve", "pla:in"}} {
		want(401, get(admin, inside, "", login...))
	}
	for range 2 * maxGuesses {
		want(200, get(admin, inside, "", "ann", "pla:in"))
		want(200, get(admin, inside, "", "bob", "hashed"))
	}
	want(401, get(admin, inside, "", "bob", "wrong"))

	for range 3 * maxGuesses { // devices with old passwords
		for _, login := range [][]string{{"ann", "old"}, {"ann", "older"}, {"bob", "old"}, {"left", "old"}} {
			want(401, get(admin, outside, "", login...))
		}
	}
	want(200, get(admin, outside, "", "ann", "pla:in"))
	want(200, get(admin, outside, "", "bob", "hashed"))

	guess := 0
	blocked := func(name string) bool {
		for range 2 * maxGuesses {
			guess++
			get(admin, "[2001:db8::1]", "", name, strconv.Itoa(guess))
		}
		return get(admin, "[2001:db8::2]", "", name, "pla:in") == 429
	}
	runtest.Until(t, "wrong passwords block the user in the client's network", func() bool { return blocked("ann") })
	runtest.Until(t, "an unknown user is treated alike", func() bool { return blocked("eve" + strconv.Itoa(guess)) })
	want(200, get(admin, "[2001:db8::1]", "", "bob", "hashed"))
	want(200, get(admin, inside, "", "ann", "pla:in"))
	known := s.guard.known.Len()
	for i := range 2 * maxGuessers {
		get(admin, "[2001:db8::1]", "", strconv.Itoa(i), "guess")
	}
	if s.guard.known.Len() != known || s.guard.unknown.Len() != maxGuessers {
		t.Errorf("after invented names: %d entries for users, %d for others", s.guard.known.Len(), s.guard.unknown.Len())
	}

	for _, version := range []string{"2", "damaged"} {
		if !use(version) {
			t.Errorf("version %s is not fetched again", version)
		}
		want(503, get(admin, inside, "", "ann", "pla:in"))
	}
	secrets["2"] = "ann:old"
	use("2")
	want(200, get(admin, outside, "", "ann", "old"))
	want(401, get(admin, inside, "", "bob", "hashed"))
}
