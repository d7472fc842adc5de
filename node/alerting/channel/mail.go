package channel

import (
	"cmp"
	"context"
	"errors"
	"net/url"
	"strconv"

	"github.com/wneessen/go-mail"

	"piccolo.io/piccolo/node/alerting"
)

// mail sends plain text. A password never goes without TLS.
func (s *Sender) mail(ctx context.Context, m alerting.Message) (string, error) {
	u, err := url.Parse(s.URL)
	if err != nil {
		return "", err
	}
	port, err := strconv.Atoi(cmp.Or(u.Port(), map[string]string{"smtp": "587", "smtps": "465"}[u.Scheme]))
	if err != nil {
		return "", err
	}
	s.tls.ServerName = u.Hostname()
	options := []mail.Option{mail.WithPort(port), mail.WithTimeout(Timeout), mail.WithTLSConfig(s.tls)}
	switch {
	case u.Scheme == "smtps":
		options = append(options, mail.WithSSL())
	case u.User == nil:
		options = append(options, mail.WithTLSPolicy(mail.TLSOpportunistic))
	}
	if u.User != nil {
		options = append(options, mail.WithSMTPAuth(mail.SMTPAuthAutoDiscover), mail.WithUsername(u.User.Username()), mail.WithPassword(s.secret))
	}
	client, err := mail.NewClient(u.Hostname(), options...)
	if err != nil {
		return "", err
	}
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	if err := errors.Join(msg.From(s.From), msg.To(s.To...)); err != nil {
		return "", err
	}
	msg.Subject(m.Title)
	msg.SetDateWithValue(m.At) // the cluster's time: the board's own may be 1970
	msg.SetMessageIDWithValue(m.ID + "@piccolo.invalid")
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.Text+"\n")
	if err := client.DialAndSendWithContext(ctx, msg); err != nil && !msg.IsDelivered() {
		return "", err
	}
	return msg.ServerResponse(), nil
}
