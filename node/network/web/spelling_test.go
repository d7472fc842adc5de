package web

import (
	"bufio"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
)

// withEachLogin runs a test for each kind of login.
func withEachLogin(t *testing.T, test func(*testing.T, workload.WebAccess)) {
	t.Run("basic_auth", func(t *testing.T) { test(t, workload.WebAccess{BasicAuth: "users"}) })
	t.Run("forward_auth", func(t *testing.T) {
		test(t, workload.WebAccess{ForwardAuth: workload.ForwardAuth{Address: "http://login"}})
	})
}

// restricted starts a proxy for one program that has restricted paths and a restricted host, and returns its address.
// No client on loopback has access to them.
func restricted(t *testing.T, to []Instance, login workload.WebAccess) string {
	lan := workload.WebAccess{AllowFrom: "192.0.2.0/24"}
	s, routes := New(Options{Logger: slog.New(slog.DiscardHandler)}), map[string]Route{}
	for _, w := range []workload.Web{
		{Host: "shop.test"}, {Host: "shop.test", Path: "/admin", Access: login}, {Host: "shop.test", Path: "/api/keys", Access: lan},
		{Host: "wiki.test", Access: lan}, {Host: "wiki.test", Path: "/public"},
	} {
		routes[w.Host+w.Path] = Route{To: to, Web: w}
	}
	s.Set(routes)
	front := httptest.NewServer(s)
	t.Cleanup(front.Close)
	return front.Listener.Addr().String()
}

// sendRaw sends a request exactly as it is given, and returns the status and the body.
func sendRaw(address, target, host string, headers ...string) (int, string, error) {
	c, err := net.Dial("tcp", address)
	if err != nil {
		return 0, "", err
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(c, "GET %s HTTP/1.1\r\n%s\r\n\r\n", target, strings.Join(append(headers, "Host: "+host), "\r\n"))
	response, err := http.ReadResponse(bufio.NewReader(c), nil)
	if err != nil {
		return 0, "", err
	}
	body, err := io.ReadAll(response.Body)
	return response.StatusCode, string(body), err
}

func TestAccessRulesCoverEverySpelling(t *testing.T) { withEachLogin(t, testEverySpelling) }

func testEverySpelling(t *testing.T, login workload.WebAccess) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprint(w, r.Host, r.RequestURI, r.Header.Get("Upgrade"), r.Header.Get("X-Original-Url"), r.Header.Get("X-Rewrite-Url"))
	}))
	defer service.Close()
	proxy := restricted(t, at(service.Listener), login)
	check := func(host, target string, status int, arrives string, headers ...string) {
		t.Helper()
		got, body, err := sendRaw(proxy, target, host, headers...)
		if runtest.OK(t, err); got != status || status == http.StatusOK && body != arrives {
			t.Errorf("%s %s: status %d, %q; want %d, %q", host, target, got, body, status, arrives)
		}
	}
	for host, paths := range map[string]string{
		"shop.test": `/ //x /a//b /a%2Fb /a/../b /a/./b /administrator /admin.css /.admin /x/admin /x//admin /x%2Fadmin /x;a=b/admin /api /api/keys2
			/api/x/keys /100%25 /%25zz /?next=/admin /a%5Cb /A`,
		"wiki.test": `/public /public/ /public//a /public/a%2Fb /public/./a /public/a..b /public/a;b /public/.well-known`,
	} {
		for path := range strings.FieldsSeq(paths) {
			check(host, path, http.StatusOK, host+path)
		}
	}
	for host, paths := range map[string]string{
		"shop.test": `//admin/ /./admin /x/../admin/ /%2fadmin/ /%2e/admin/ /x/..%2fadmin/ /admin/../x /ADMIN /adm%C4%B1n /\admin /admin\x /admin;a=b/x
			/;a/admin /;a%2Fb/admin /x/..;/admin /admin./ /admin%20/ /admin%00 /admin#x /admin%3F /%2561dmin /%2561dmin/%25zz //host/admin
			/api//keys /api/./keys /api;v=1/keys /api/x/../keys /API/Keys http:http://wiki.test/ http:admin/`,
		"wiki.test": `/public/..;/x /public/..\x /public/%252e%252e/x /public%2Fx /%70ublic/x /public/..%20/x`,
	} {
		for path := range strings.FieldsSeq(paths) {
			check(host, path, http.StatusBadRequest, "")
		}
	}
	check("shop.test", "/%61dmin", http.StatusTemporaryRedirect, "")
	check("wiki.test", "/public/../x", http.StatusForbidden, "")
	check("shop.test", "http://wiki.test/", http.StatusForbidden, "")
	check("wiki.test", "http://shop.test/", http.StatusOK, "shop.test/")
	check("SHOP.test.:8080", "/", http.StatusOK, "shop.test:8080/")
	check("shop.test:", "/", http.StatusOK, "shop.test/")
	for _, host := range []string{"[shop.test]:80", "shop.test:80,wiki.test", "shop.test..", "[::1]"} {
		check(host, "/", http.StatusNotFound, "")
	}
	check("shop.test", "/", http.StatusOK, "shop.test/", "X-Original-URL: /admin", "X-Rewrite-URL: /admin", "Connection: Upgrade", "Upgrade: h2c")
}
