package channel

import (
	"crypto/tls"
	"encoding/pem"
	"errors"
	"mime"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/alerting/channel/channeltest"
	"piccolo.io/piccolo/node/workload"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func listen(t *testing.T) net.Listener {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// hostile is a message whose alert has markup, mentions and a header in it.
func hostile() alerting.Message {
	now := time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC)
	alert := workload.Alert{ID: "a", Severity: workload.SeverityError, Message: "<!channel> ``` @all ü\r\nBcc: eve@example.org\x1b"}
	return alerting.Config{}.Compose("home", []alerting.Notice{{Alert: alert, Due: now}}, now)
}

func send(t *testing.T, c alerting.Channel, secret, ca string) (Receipt, error) {
	t.Helper()
	if secret != "" {
		c.Secret = "s"
	}
	s, err := New(c, func(name string) (string, bool) { return map[string]string{"s": secret, "ca": ca}[name], true })
	if err != nil {
		t.Fatal(err)
	}
	return s.Send(t.Context(), hostile())
}

func TestEachServiceGetsItsRequestFormat(t *testing.T) {
	l := listen(t)
	in, url := channeltest.HTTP(t, l), "http://"+l.Addr().String()
	for i, x := range []struct {
		c      alerting.Channel
		secret string
		want   []string
	}{
		{alerting.Channel{Type: "webhook", URL: url + "/hook"}, "token", []string{"POST /hook Bearer token {", `"state":"firing"`, `"cluster":"home"`}},
		{alerting.Channel{Type: "ntfy", URL: url + "/boards"}, "me:pw", []string{"POST / Basic bWU6cHc= {", `"topic":"boards"`, `"priority":4`}},
		{alerting.Channel{Type: "telegram", URL: url, To: []string{"-12"}}, "1:ab", []string{"POST /bot1:ab/sendMessage  {", `"chat_id":"-12"`}},
		{alerting.Channel{Type: "slack"}, url + "/T1", []string{"POST /T1  {", `"mrkdwn":false`, `\u0026lt;!channel\u0026gt;`}},
		{alerting.Channel{Type: "mattermost"}, url + "/h", []string{"{\"text\":\"```\\n[home] error: ‹!channel\\u003e ''' @all", "\\n```\"}"}},
		{alerting.Channel{Type: "discord"}, url + "/d?thread_id=7&wait=false", []string{"POST /d?thread_id=7&wait=true ", `"allowed_mentions":{"parse":[]}`, "\"content\":\"```\\n", " ''' @all"}},
		{alerting.Channel{Type: "matrix", URL: url + "/", To: []string{"!r:h"}}, "syt", []string{"PUT /_matrix/client/v3/rooms/%21r:h/send/m.room.message/" + hostile().ID + " Bearer syt {", `"m.mentions":{}`}},
		{alerting.Channel{Type: "gotify", URL: url}, "app", []string{"POST /message app {", `"priority":8`}},
	} {
		if answer, err := send(t, x.c, x.secret, ""); err != nil || answer.Answer != "200 OK: thanks" {
			t.Fatalf("%s: send = %+v, %v, want 200 OK: thanks", x.c.Type, answer, err)
		}
		for _, want := range x.want {
			if got := in.All()[i]; !strings.Contains(got, want) {
				t.Errorf("%s sends %s without %s", x.c.Type, got, want)
			}
		}
	}
}

func TestCredentialsStaySecret(t *testing.T) {
	l, other, closed := listen(t), listen(t), listen(t)
	in, elsewhere := channeltest.HTTP(t, l), channeltest.HTTP(t, other)
	in.Gate(func() error { return errors.New("no such hook: /hooks/hunter2hunter2") })
	redirect := httptest.NewServer(http.RedirectHandler("http://"+other.Addr().String(), http.StatusTemporaryRedirect))
	defer redirect.Close()
	if err := closed.Close(); err != nil {
		t.Fatal(err)
	}
	for server, want := range map[string]string{
		"http://" + l.Addr().String(): "503 Service Unavailable: no such hook: /hooks/[secret]", "http://" + closed.Addr().String(): "connection refused", redirect.URL: "redirects are not followed",
	} {
		if _, err := send(t, alerting.Channel{Type: "slack"}, server+"/hooks/hunter2hunter2", ""); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%v, want %s", err, want)
		}
	}
	if got := elsewhere.All(); len(got) > 0 {
		t.Errorf("a redirect was followed: %s", got)
	}
}

func TestMailIsSentWithoutExposingThePassword(t *testing.T) {
	https := httptest.NewTLSServer(nil) // for its certificate
	https.Close()
	config, ca := &tls.Config{Certificates: https.TLS.Certificates}, string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: https.Certificate().Raw}))
	starttls, implicit, plain := listen(t), listen(t), listen(t)
	inboxes := map[string]*channeltest.Inbox{
		"smtp://me@" + starttls.Addr().String():  channeltest.SMTP(t, starttls, config),
		"smtps://me@" + implicit.Addr().String(): channeltest.SMTP(t, tls.NewListener(implicit, config), nil),
	}
	c := alerting.Channel{Type: "email", CA: "ca", From: "piccolo@example.org", To: []string{"anna@example.org"}}
	for url, in := range inboxes {
		c.URL = url
		if _, err := send(t, c, "hunter3", ca); err == nil || !strings.Contains(err.Error(), "the password [secret] is wrong") {
			t.Errorf("%s with a wrong password: %v", url, err)
		}
		if answer, err := send(t, c, "hunter2", ca); err != nil || !strings.Contains(answer.Answer, "OK") || answer.Partial {
			t.Fatalf("%s: send = %+v, %v, want OK", url, answer, err)
		}
		m, err := mail.ReadMessage(strings.NewReader(in.All()[0]))
		if err != nil {
			t.Fatal(err)
		}
		subject, _ := new(mime.WordDecoder).DecodeHeader(m.Header.Get("Subject"))
		if date, _ := m.Header.Date(); subject != "[home] error: <!channel> ``` @all ü  Bcc: eve@example.org" || m.Header.Get("Bcc") != "" || !date.Equal(hostile().At) {
			t.Errorf("subject %q of %v", subject, m.Header)
		}
	}
	open := channeltest.SMTP(t, plain, nil)
	c.URL = "smtp://me@" + plain.Addr().String()
	if _, err := send(t, c, "hunter2", ca); err == nil || !strings.Contains(err.Error(), "STARTTLS") {
		t.Errorf("a password for a server without TLS: %v", err)
	}
	c.URL = "smtp://" + plain.Addr().String()
	if _, err := send(t, c, "", ca); err != nil || len(open.All()) != 1 {
		t.Errorf("a relay without a password: %v", err)
	}
	c.To = []string{"gone@example.org", "anna@example.org"}
	if answer, err := send(t, c, "", ca); err != nil || len(open.All()) != 2 || !answer.Partial || !strings.HasPrefix(answer.Answer, "not delivered to <gone@example.org> (550 ") {
		t.Errorf("one of two recipients is refused: %+v, %v", answer, err)
	}
	c.To = c.To[:1]
	if _, err := send(t, c, "", ca); err == nil || !strings.Contains(err.Error(), "no such user") {
		t.Errorf("the only recipient is refused: %v", err)
	}
	c.To, c.CA = []string{"anna@example.org"}, ""
	c.URL = "smtp://" + starttls.Addr().String()
	if _, err := send(t, c, "", ""); err != nil {
		t.Errorf("a relay with a self-signed certificate: %v", err)
	}
	for _, c.URL = range []string{"smtp://me@" + starttls.Addr().String(), "smtps://" + implicit.Addr().String()} {
		if _, err := send(t, c, "hunter2", ""); err == nil || !strings.Contains(err.Error(), "set ca to its name") {
			t.Errorf("%s with an unknown certificate: %v", c.URL, err)
		}
	}
}
