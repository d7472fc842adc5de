package daemon_test

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"mime/multipart"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/coder/websocket"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/daemon/nodetest"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/store/storetest"
	"piccolo.io/piccolo/topology"
)

// browser keeps cookies and accepts a node's certificate.
type browser struct {
	t *testing.T
	*http.Client
	// proof is what the page would keep of its sign-in.
	proof *string
}

func newBrowser(t *testing.T) browser {
	jar, err := cookiejar.New(nil)
	ok(t, err)
	transport := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true}
	return browser{t, &http.Client{Jar: jar, Transport: transport}, new(string)}
}

func originOf(n *nodetest.Node) string { return fmt.Sprintf("https://127.0.0.1:%d", n.Options.APIPort) }

// ask returns the status and the body in one text.
func (b browser) ask(n *nodetest.Node, method, path, body string, headers ...string) string {
	b.t.Helper()
	r, err := http.NewRequestWithContext(bounded(b.t), method, originOf(n)+path, strings.NewReader(body))
	ok(b.t, err)
	headers = append([]string{"Content-Type", "application/json", "Origin", originOf(n), "Piccolo-Proof", *b.proof}, headers...)
	for i := 0; i < len(headers); i += 2 {
		r.Header.Set(headers[i], headers[i+1])
	}
	res, err := b.Do(r)
	if err != nil {
		return err.Error()
	}
	defer res.Body.Close()
	text, _ := io.ReadAll(res.Body) // a part is not what is wanted
	if session := (api.ConsoleSession{}); path == sessionPath && json.Unmarshal(text, &session) == nil && session.Proof != "" {
		*b.proof = session.Proof
	}
	return fmt.Sprint(res.StatusCode, " ", string(text))
}

// expect asks again while the masters or the nodes are not ready for it.
func (b browser) expect(status int, says string, n *nodetest.Node, method, path, body string, headers ...string) (answer string) {
	b.t.Helper()
	nodetest.Eventually(b.t, nodetest.Patience, method+" "+path, func() error {
		answer = b.ask(n, method, path, body, headers...)
		// A busy master may not have seen a new key yet.
		if got := answer[:3]; got != fmt.Sprint(status) && slices.Contains([]string{"401", "429", "503"}, got) || strings.Contains(answer, "connection refused") {
			return fmt.Errorf("got %s, want status %v", answer, status)
		}
		return nil
	})
	if !strings.HasPrefix(answer, fmt.Sprint(status, " ")) || !strings.Contains(answer, says) {
		b.t.Fatalf("%s %s at %s: %.600s\nwant %d with %q", method, path, n.Name, answer, status, says)
	}
	return answer[4:]
}

const sessionPath = "/api/v1/console/session"

func signedIn(t *testing.T, c *nodetest.Cluster, at *nodetest.Node, name string, r auth.Rights) (browser, api.Key) {
	t.Helper()
	key, err := c.Master().API().CreateKey(bounded(t), api.KeyRequest{Name: name, Rights: &r})
	ok(t, err)
	b := newBrowser(t)
	b.expect(200, name, at, "POST", sessionPath, `{"token":" `+key.Token+`\n"}`)
	return b, key
}

// A session is good at every master and through a sub, with its own rights, until it is revoked.
func TestConsoleSessionIsValidUntilRevoked(t *testing.T) {
	runtest.Slow(t)
	c := nodetest.New(t, 2)
	first, sub, second := c.Master(), c.Node(1), c.AddMaster("second")
	waitState(t, second, second, topology.StatusReady)
	sub.Options.APIPort, sub.Options.SubConsole = storetest.FreePort(t), true
	sub.Restart()
	stranger := newBrowser(t)
	stranger.expect(200, "style-nonce", sub, "GET", "/", "")
	stranger.expect(200, "BEGIN CERTIFICATE", first, "GET", "/ui/ca.crt", "")
	stranger.expect(401, "requires a token", sub, "GET", sessionPath, "")
	stranger.expect(401, "", sub, "GET", "/api/v1/images", "", "Cookie", "__Host-piccolo=x") // the sub itself may
	stranger.expect(401, "token is incomplete", first, "POST", sessionPath, `{"token":"pica.x"}`)

	b, key := signedIn(t, c, sub, "anna", auth.Rights{Role: auth.RoleViewer, Apps: []string{"shop"}})
	stranger.expect(401, "", sub, "GET", "/api/v1/nodes", "", "Cookie", "__Host-piccolo=x", "Authorization", "Bearer "+key.Token)
	var session api.ConsoleSession
	for _, n := range []*nodetest.Node{sub, first, second} {
		ok(t, json.Unmarshal([]byte(b.expect(200, "", n, "GET", sessionPath, "")), &session))
		b.expect(401, "", n, "GET", sessionPath, "", "Piccolo-Proof", "") // as an app at another port, which gets the cookie
		b.expect(403, "anna", n, "GET", "/api/v1/clusters", "")           // a master that passes it to the leader may
	}
	if !slices.Contains(session.Actions, auth.AppsRead) || slices.Contains(session.Actions, auth.AppsWrite) || len(session.Masters) != 2 {
		t.Errorf("session = %+v, want read-only access to apps and 2 masters", session)
	}
	moved := newBrowser(t)
	moved.expect(200, "anna", first, "POST", sessionPath, `{"ticket":"`+session.Ticket+`"}`)

	const proxy = "https://piccolo.example.org"
	for _, n := range []*nodetest.Node{sub, first} {
		b.expect(403, "trusted_origins", n, "DELETE", sessionPath, "", "Origin", proxy)
	}
	configure(t, first, func(c *topology.Config) { c.TrustedOrigins = proxy + "/" })
	stranger.expect(204, "", first, "DELETE", sessionPath, "", "Origin", proxy)

	_, err := first.API().AddUser(bounded(t), api.UserRequest{Name: "ben", Rights: auth.Rights{Role: auth.RoleOperator}})
	ok(t, err)
	_, err = first.API().PatchUser(bounded(t), "ben", api.UserPatch{Password: new("correct horse")})
	ok(t, err)
	moved.expect(401, "incorrect user name or password", first, "POST", sessionPath, `{"name":"ben","password":"wrong horse"}`)
	moved.expect(200, "operator", first, "POST", sessionPath, `{"name":"ben","password":"correct horse"}`)
	_, err = first.API().Do(bounded(t), "DELETE", "/api/v1/keys/"+key.ID, nil, nil)
	ok(t, err)
	b.expect(401, "was removed", first, "GET", "/api/v1/nodes", "")

	second.Kill()
	moved.expect(200, "ben", sub, "GET", sessionPath, "")
	first.Kill()
	moved.expect(503, "cannot reach a master", sub, "GET", "/ui/", "")
}

// stolen returns a browser with a copy of the cookie and the proof that b has for a node.
func (b browser) stolen(n *nodetest.Node) browser {
	b.t.Helper()
	origin, err := url.Parse(originOf(n))
	ok(b.t, err)
	thief := newBrowser(b.t)
	thief.Jar.SetCookies(origin, b.Jar.Cookies(origin))
	*thief.proof = *b.proof
	return thief
}

func TestSignOutEndsTheSessionOnAllMasters(t *testing.T) {
	runtest.Slow(t)
	const ended = "its user has signed out"
	c := nodetest.New(t, 1)
	first, second := c.Master(), c.AddMaster("second")
	waitState(t, second, second, topology.StatusReady)
	b, key := signedIn(t, c, first, "anna", auth.Rights{Role: auth.RoleViewer})
	phone, moved, thief := newBrowser(t), newBrowser(t), b.stolen(first)
	phone.expect(200, "anna", first, "POST", sessionPath, `{"token":"`+key.Token+`"}`)
	var session api.ConsoleSession
	ok(t, json.Unmarshal([]byte(thief.expect(200, "anna", second, "GET", sessionPath, "")), &session))
	ticket := `{"ticket":"` + session.Ticket + `"}`
	moved.expect(200, "anna", second, "POST", sessionPath, ticket)
	watch, err := http.NewRequestWithContext(bounded(t), "GET", originOf(second)+"/api/v1/watch?proof="+*thief.proof, nil)
	ok(t, err)
	stream, err := thief.Do(watch)
	ok(t, err)
	defer stream.Body.Close()

	b.expect(204, "", first, "DELETE", sessionPath, "")
	for _, n := range []*nodetest.Node{first, second} {
		for _, b := range []browser{thief, moved} {
			b.expect(401, ended, n, "GET", "/api/v1/nodes", "")
		}
		newBrowser(t).expect(401, ended, n, "POST", sessionPath, ticket)
		phone.expect(200, "anna", n, "GET", sessionPath, "")
	}
	if text, err := io.ReadAll(stream.Body); err != nil || !strings.Contains(string(text), ended) {
		t.Errorf("the open stream ended with %v: %s", err, text[max(0, len(text)-300):])
	}

	t.Log("without a quorum, the session ends on one master at once, and on the other when that is back")
	thief = phone.stolen(first)
	first.Kill()
	phone.expect(503, "ended only on second so far", second, "DELETE", sessionPath, "")
	thief.expect(401, ended, second, "GET", sessionPath, "")
	first.Restart()
	eventually(t, "the first master refuses the session", func() error {
		if answer := thief.ask(first, "GET", sessionPath, ""); !strings.Contains(answer, ended) {
			return fmt.Errorf("got %.200s", answer)
		}
		return nil
	})
}

// TestSubLeavesItsPortToContainers: an app that had the port before there was a console keeps it.
func TestSubLeavesItsPortToContainers(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 2)
	master, sub := c.Master().API(), c.Node(1)
	port := storetest.FreePort(t)
	sub.Options.APIPort, sub.Options.SubConsole = port, true
	sub.Restart()
	publishing, inHost := everywhere("publishing"), everywhere("in-host")
	publishing.Services[0].Spec.Ports = []workload.PublishedPort{{HostPort: port, ContainerPort: 443, Protocol: "tcp", OwnNode: true}}
	inHost.Services[0].Spec.NetworkMode = "host"
	b := newBrowser(t)
	for _, app := range []workload.App{publishing, inHost} {
		b.expect(200, "style-nonce", sub, "GET", "/ui/", "")
		_, err := master.Deploy(bounded(t), app, false)
		ok(t, err)
		eventually(t, "the port is free for "+app.Name, func() error {
			if answer := b.ask(sub, "GET", "/ui/", ""); !strings.Contains(answer, "connection refused") {
				return fmt.Errorf("got %.80s, want a refused connection", answer)
			}
			return nil
		})
		ok(t, master.RemoveApp(bounded(t), app.Name))
	}
	b.expect(200, "style-nonce", sub, "GET", "/ui/", "")
}

// Both have the rights and the audit of the command line.
func TestConsoleActionsAreAuthorizedAndAudited(t *testing.T) {
	t.Parallel()
	c := nodetest.New(t, 1)
	m := c.Master()
	self, err := os.Executable()
	ok(t, err)
	m.Options.ReadUpload = []string{self, "read-upload"}
	m.Restart()
	waitState(t, m, m, topology.StatusReady)
	operator, _ := signedIn(t, c, m, "ben", auth.Rights{Role: auth.RoleOperator, Apps: []string{"shop"}, Exec: true})
	viewer, _ := signedIn(t, c, m, "anna", auth.Rights{Role: auth.RoleViewer})
	upload := func(b browser, status int, says, query, more string) {
		t.Helper()
		var body bytes.Buffer
		form := multipart.NewWriter(&body)
		ok(t, form.WriteField("compose.yaml", "services:\n  web:\n    image: localhost/web:1\n    network_mode: none\n    volumes: [./site.conf:/site.conf:ro]\n"+more))
		ok(t, form.WriteField("site.conf", "listen 80"))
		ok(t, form.Close())
		b.expect(status, says, m, "POST", "/api/v1/console/deploy?"+query, body.String(), "Content-Type", form.FormDataContentType())
	}
	upload(operator, 200, "the deploy adds the config shop_site.conf", "name=shop&dry_run=1&file=", "")
	operator.expect(404, "", m, "GET", "/api/v1/apps/shop", "")
	upload(operator, 200, `"warnings":["compose.yaml:6: variable UNSET`, "name=shop&dry_run=1", "    hostname: web${UNSET}")
	upload(viewer, 403, "apps:write", "name=shop", "")
	upload(operator, 403, "only for shop", "name=blog", "")
	upload(operator, 403, "privileged", "name=shop&dry_run=1", "    privileged: true")
	upload(operator, 200, "is uploaded to the cluster as config", "name=shop", "")
	operator.expect(200, "shop_site.conf", m, "GET", "/api/v1/apps/shop", "")
	upload(operator, 400, `"line": 6`, "name=shop", "    imagee: x")
	upload(operator, 200, "", "name=shop", "# a new comment\n")
	operator.expect(200, "# a new comment", m, "GET", "/api/v1/apps/shop/compose", "")
	if answer := viewer.ask(m, "GET", "/api/v1/apps/shop/revisions", ""); strings.Contains(answer, "a new comment") {
		t.Errorf("a viewer can read the file: %s", answer)
	}

	id := instance(t, m, "shop", "other", 1)
	runtest.Eventually(t, "the container is known", func() string {
		if list := operator.ask(m, "GET", "/api/v1/containers", ""); !strings.Contains(list, id) {
			return list
		}
		return ""
	})
	terminal := func(b browser, origin, query, typed string) (screen string) {
		ctx := bounded(t)
		socket, _, err := websocket.Dial(ctx, originOf(m)+"/api/v1/nodes/"+m.Name+"/containers/"+id+"/terminal?"+query,
			&websocket.DialOptions{HTTPClient: b.Client, HTTPHeader: http.Header{"Origin": {origin}, "Piccolo-Proof": {*b.proof}}})
		if err != nil {
			return err.Error()
		}
		defer socket.CloseNow()
		if typed != "" {
			ok(t, socket.Write(ctx, websocket.MessageText, []byte(`{"rows":50,"cols":132}`)))
		}
		for {
			_, b, err := socket.Read(ctx)
			if err != nil {
				return screen
			}
			if screen += string(b); strings.Contains(string(b), "50x132") {
				ok(t, socket.Write(ctx, websocket.MessageBinary, []byte(typed)))
			}
		}
	}
	for want, got := range map[string]string{
		"bye\n" + `{"exit":3}`:     terminal(operator, originOf(m), "command=exit&command=3", ""),
		"|true|30x100":             terminal(operator, originOf(m), "command=env&rows=30&cols=100", ""),
		"50x132\n" + `{"exit":0}`:  terminal(operator, originOf(m), "command=size", "\x04"),
		"between 0 and 65535":      terminal(operator, originOf(m), "rows=-1", ""),
		"anna lacks containers:ex": terminal(viewer, originOf(m), "", ""),
		"but got 403":              terminal(operator, "https://127.0.0.1:1", "command=exit&command=0", ""),
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the terminal shows %q, want %q", got, want)
		}
	}
	runtest.Eventually(t, "the audit", func() string {
		entries, _ := m.API().Audit(bounded(t), api.AuditQuery{})
		all := ""
		for _, e := range entries {
			all += fmt.Sprint(e.User, " ", e.Operation, " ", e.Outcome, ",")
		}
		for _, want := range []string{"ben sign in ok", "ben deploy ok", "ben exec ok", "anna deploy denied"} {
			if !strings.Contains(all, want) {
				return want + " is not in " + all
			}
		}
		return ""
	})
}
