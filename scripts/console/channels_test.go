//go:build lab && long

package console

import (
	"crypto/tls"
	"encoding/pem"
	"fmt"
	"net"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/alerting/channel/channeltest"
	"piccolo.io/piccolo/node/auth"
)

func (c *cluster) listen() net.Listener {
	c.t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	c.must(err)
	return l
}

// Each type of channel is added in its dialog, and its test notification reaches a server on loopback.
func TestEveryTypeOfChannel(t *testing.T) {
	c := withoutBoards(t, 1)
	web, mail := c.listen(), c.listen()
	server := "http://" + web.Addr().String()
	certified := httptest.NewTLSServer(nil) // only for its certificate
	certified.Close()
	requests := channeltest.HTTP(t, web)
	mails := channeltest.SMTP(t, mail, &tls.Config{Certificates: certified.TLS.Certificates})
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certified.Certificate().Raw})
	_, err := c.api.Do(t.Context(), "PUT", "/api/v1/secrets/mail-ca", map[string][]byte{"content": ca}, nil)
	c.must(err)
	b := c.as(auth.RoleAdmin)

	for _, channel := range []struct {
		kind string
		// fields alternates labels and values. The field invalid is first tried with a value that the masters refuse.
		fields        []string
		invalid, want string
	}{
		{"ntfy", []string{"Topic URL", server + "/barn", "Token", "tk1"}, "Topic URL", "POST / Bearer tk1 "},
		{"telegram", []string{"Bot token", "1:a", "Chat ID", "-12", "Bot API server", server}, "Bot API server", "POST /bot1:a/sendMessage "},
		{"slack", []string{"Webhook URL", server + "/slack"}, "Webhook URL", "POST /slack "},
		{"mattermost", []string{"Webhook URL", server + "/mattermost"}, "", "POST /mattermost "},
		{"discord", []string{"Webhook URL", server + "/discord"}, "", "POST /discord?wait=true "},
		{"matrix", []string{"Homeserver", server, "Access token", "tk2", "Room ID", "!a:b"}, "", "PUT /_matrix/client/v3/rooms/%21a:b/"},
		{"gotify", []string{"Server", server, "Application token", "tk3"}, "", "POST /message tk3 "},
		{"email", []string{
			"Server", "smtp://anna@" + mail.Addr().String(), "Password", "hunter2", "CA", "mail-ca",
			"From", "piccolo@example.org", "To", "anna@example.org, ben@example.org,",
		}, "To", "<ben@example.org>"},
	} {
		b.part(c, channel.kind, func(c *cluster, b *browser) {
			fill := func() {
				for field := range slices.Chunk(channel.fields, 2) {
					b.fill(field[0], field[1])
				}
			}
			b.open("#/alerts")
			b.click("Add a channel")
			b.fill("Name", channel.kind)
			b.choose("Type", channel.kind)
			fill()
			if channel.invalid != "" {
				b.fill(channel.invalid, "nonsense")
				b.click("Add a channel")
				b.waitFor(`document.querySelector('dialog [role=alert]')?.innerText.startsWith(` + quote(channel.invalid+": invalid") + `)`)
				if channel.kind == "email" {
					b.check("channel-email")
				}
				fill()
			}
			b.click("Add a channel")
			b.waitText("Channel " + channel.kind + " added")
			b.click("Test " + channel.kind)
			b.click("Test")
			b.waitText("Channel " + channel.kind + " accepted the notification")
			got := append(requests.All(), mails.All()...)
			if !slices.ContainsFunc(got, func(text string) bool { return strings.Contains(text, channel.want) }) {
				c.must(fmt.Errorf("the servers got %q, want %q", got, channel.want))
			}
		})
	}
}
