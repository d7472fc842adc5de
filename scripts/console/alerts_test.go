//go:build lab && long

package console

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp/kb"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/scripts/lab"
	"piccolo.io/piccolo/topology"
)

// webhook is a server that the boards reach. It ends with the test.
func (c *cluster) webhook(handler http.HandlerFunc) string {
	c.t.Helper()
	var listener net.Listener
	var err error
	if c.lab != nil {
		listener, err = lab.ListenIn(c.switchNamespace(), "10.77.0.1:0")
	} else {
		listener, err = net.Listen("tcp", "127.0.0.1:0")
	}
	c.must(err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.Start()
	c.t.Cleanup(server.Close)
	return server.URL
}

// alertRules replaces the channels and rules. Each rule holds at once.
func (c *cluster) alertRules(channels []alerting.Channel, rules ...alerting.Rule) {
	c.t.Helper()
	for i := range rules {
		rules[i].For = new(topology.Duration(0))
	}
	_, err := c.api.PutAlertConfig(c.t.Context(), alerting.Config{Channels: channels, Rules: rules}, false)
	c.must(err)
}

// boardRule raises an error for the first board.
func (c *cluster) boardRule(message string) alerting.Rule {
	return alerting.Rule{Name: "hot", When: fmt.Sprintf("any(nodes, .name == %q)", c.names[0]), Severity: workload.SeverityError, Message: message}
}

// wantSilences fails unless the cluster has silences with these comments, and no others.
func (c *cluster) wantSilences(comments ...string) []alerting.Silence {
	c.t.Helper()
	silences, err := c.api.Silences(c.t.Context())
	c.must(err)
	if !slices.EqualFunc(silences.Value, comments, func(s alerting.Silence, comment string) bool { return s.Comment == comment }) {
		c.t.Fatalf("the silences are %+v, want those with the comments %q", silences.Value, comments)
	}
	return silences.Value
}

func TestAlertsPage(t *testing.T) {
	t.Parallel()
	c := start(t, 1)
	var tests atomic.Int32
	hook := c.webhook(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path == "/broken" {
			http.Error(w, hostile, http.StatusForbidden)
		} else if strings.Contains(string(body), "admin-key") {
			tests.Add(1)
		}
	})
	channels := []alerting.Channel{{Name: "phone", Type: "webhook", URL: hook + "/secret-topic"}, {Name: "chat", Type: "webhook", URL: hook + "/broken"}}
	c.alertRules(channels)
	b := c.as(auth.RoleAdmin)
	b.open("#/alerts")
	b.waitText("No silences found.")

	t.Log("an alert appears while the page is open")
	c.alertRules(channels, c.boardRule("is too hot"))
	b.waitText("is too hot")
	alert := "Rule/hot on " + c.names[0]

	t.Log("a dialog that is left changes nothing")
	b.enter("Acknowledge " + alert)
	b.waitText("is no longer repeated or escalated")
	b.press(kb.Escape)
	b.waitNoDialog()
	c.wantSilences()

	t.Log("acknowledge it and take that back, with the keyboard")
	b.enter("Acknowledge " + alert)
	b.enter("Acknowledge")
	b.waitText("It stays active until its cause is resolved", "with the alert")
	b.waitFor(`document.activeElement.matches('[role=status]')`)
	b.enter("End the silence for alert " + c.wantSilences("")[0].Alert)
	b.enter("End")
	b.waitText(" ended.", "No silences found.")
	c.wantSilences()

	t.Log("a silence begins with what matches its alert, and a refusal keeps what was typed")
	b.click("Silence " + alert)
	b.choose("Duration", "2 hours")
	b.fill("Comment", strings.Repeat("x", 300))
	b.click("Silence")
	b.waitText("comment and kind together exceed")
	b.check("alerts-silence")
	b.fill("Comment", "new fan")
	b.click("Silence")
	b.waitText("created for node "+c.names[0]+", kind Rule/hot", "new fan")
	if s := c.wantSilences("new fan")[0]; s.Kind != "Rule/hot" || s.NodeName != c.names[0] || s.App != "" {
		t.Errorf("the silence is %+v", s)
	}
	b.open("#/alerts")
	b.check("alerts")
	if strings.Contains(b.text(), "secret-topic") {
		t.Error("the page shows the path of a channel's address")
	}
	b.click("End the silence for node " + c.names[0] + ", kind Rule/hot")
	b.click("End")
	b.waitText("No silences found.")

	t.Log("hostile text stays text")
	b.click("Add a silence")
	b.fill("Kind", hostile)
	b.fill("Comment", hostile)
	b.press(kb.Enter)
	b.waitText("created for kind " + hostile)
	c.wantSilences(hostile)

	t.Log("test a channel that works, and one that does not")
	b.click("Test phone")
	b.click("Test")
	b.waitText("Channel phone accepted the notification")
	if n := tests.Load(); n != 1 {
		t.Errorf("the channel got %d test messages", n)
	}
	b.click("Test chat")
	b.click("Test")
	b.waitText("Cannot send to channel chat", "403")
	b.click("Cancel")
	b.waitNoDialog()
	b.check("")

	t.Log("the alert goes with its cause")
	c.alertRules(nil)
	b.waitNoText("is too hot")
}

func TestAddChannel(t *testing.T) {
	c := withoutBoards(t, 1)
	var alerted atomic.Bool
	hook := c.webhook(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.Header.Get("Authorization") == "Bearer hunter2" && strings.Contains(string(body), "is too hot") {
			alerted.Store(true)
		}
	})
	rule := c.boardRule("is too hot")
	rule.For = new(topology.Duration(0))
	_, err := c.api.PutAlertConfig(t.Context(), alerting.Config{
		Channels: []alerting.Channel{{Name: "old", Type: "webhook", URL: hook}}, Routes: []alerting.Route{{Channels: []string{"old"}}}, Rules: []alerting.Rule{rule},
	}, false)
	c.must(err)
	b := c.as(auth.RoleAdmin)
	b.open("#/alerts")
	b.enter("Add a channel")
	b.fill("Name", "old")
	b.choose("Type", "webhook")
	b.fill("URL", "no URL")
	b.fill("Token", "hunter2")
	b.press(kb.Enter)
	b.waitInDialog("already exists")
	b.fill("Name", "phone")
	b.press(kb.Enter)
	b.waitInDialog("invalid URL")
	b.check("channel-refused")
	b.fill("URL", hook)
	b.press(kb.Enter)
	b.waitText("Channel phone added")
	c.eventually("the new channel receives the alert", func() error {
		if !alerted.Load() {
			return fmt.Errorf("it has not")
		}
		return nil
	})
	b.click("Remove channel old")
	b.click("Remove")
	b.waitText("Channel old removed")
	b.check("channels")
	b.open("#/secrets")
	if n := strings.Count(b.text(), "alerts-webhook-"); n != 1 {
		t.Errorf("a refused and an accepted channel left %d secrets", n)
	}
}
