package channel

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net/url"
	"strconv"
	"strings"

	"github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	"piccolo.io/piccolo/node/alerting"
)

// mail sends m as a plain-text email. It never sends a password without TLS.
func (s *Sender) mail(ctx context.Context, m alerting.Message) (Receipt, error) {
	u, err := url.Parse(s.URL)
	if err != nil {
		return Receipt{}, err
	}
	port, err := strconv.Atoi(cmp.Or(u.Port(), map[string]string{"smtp": "587", "smtps": "465"}[u.Scheme]))
	if err != nil {
		return Receipt{}, err
	}
	config := s.tls.Clone()
	config.ServerName = u.Hostname()
	options := []mail.Option{mail.WithPort(port), mail.WithTimeout(Timeout), mail.WithTLSConfig(config)}
	switch {
	case u.Scheme == "smtps":
		options = append(options, mail.WithSSL())
	case u.User == nil:
		// This relay would get the message without TLS too, so an unverified certificate loses nothing (RFC 7435).
		config.InsecureSkipVerify = s.CA == ""
		options = append(options, mail.WithTLSPolicy(mail.TLSOpportunistic))
	}
	if u.User != nil {
		// Servers offer CRAM-MD5 and the like even for accounts whose hashed password cannot answer them.
		options = append(options, mail.WithOpportunisticSMTPAuth(mail.SMTPAuthPlain, mail.SMTPAuthLogin),
			mail.WithUsername(u.User.Username()), mail.WithPassword(s.secret))
	}
	client, err := mail.NewClient(u.Hostname(), options...)
	if err != nil {
		return Receipt{}, err
	}
	msg := mail.NewMsg(mail.WithNoDefaultUserAgent())
	if err := errors.Join(msg.From(s.From), msg.To(s.To...)); err != nil {
		return Receipt{}, err
	}
	msg.Subject(m.Title)
	msg.SetDateWithValue(m.At) // use cluster time: the system clock may be in 1970
	msg.SetMessageIDWithValue(m.ID + "@piccolo.invalid")
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	msg.SetBodyString(mail.TypeTextPlain, m.Text+"\n")
	conn, err := client.DialToSMTPClientWithContext(ctx)
	if errors.As(err, new(*tls.CertificateVerificationError)) {
		return Receipt{}, fmt.Errorf("%w: for a self-signed certificate or a private CA, "+
			"store the certificate in a secret and set ca to its name", err)
	} else if err != nil {
		return Receipt{}, err
	}
	defer func() { // the result is already known
		_ = conn.Quit()
		_ = conn.Close()
	}()
	return deliver(conn, msg)
}

// deliver sends msg to the recipients that the server accepts. The library's Send fails if any is rejected.
func deliver(conn *smtp.Client, msg *mail.Msg) (Receipt, error) {
	from, noSender := msg.GetSender(false)
	recipients, noRecipients := msg.GetRecipients()
	if err := errors.Join(noSender, noRecipients, conn.UpdateDeadline(Timeout)); err != nil {
		return Receipt{}, err
	}
	if err := conn.Mail(from); err != nil {
		return Receipt{}, fmt.Errorf("sender %s rejected: %w", from, err)
	}
	var refused []string
	for _, to := range recipients {
		if err := conn.Rcpt(to); err != nil {
			refused = append(refused, fmt.Sprintf("%s (%v)", to, err))
		}
	}
	if len(refused) == len(recipients) {
		return Receipt{}, errors.New("all recipients rejected: " + strings.Join(refused, ", "))
	}
	body, err := conn.Data()
	if err == nil {
		_, err = msg.WriteTo(body)
	}
	if err == nil {
		err = body.Close()
	}
	switch {
	case err != nil:
		return Receipt{}, fmt.Errorf("send the message: %w", err)
	case len(refused) > 0:
		answer := "not delivered to " + strings.Join(refused, ", ") + "; delivered to the other recipients"
		return Receipt{Answer: answer, Partial: true}, nil
	}
	return Receipt{Answer: body.(*smtp.DataCloser).ServerResponse()}, nil
}
