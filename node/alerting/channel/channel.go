package channel

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"time"

	"piccolo.io/piccolo/node/alerting"
)

const (
	// Timeout limits one delivery attempt.
	Timeout = 8 * time.Second
	// maxAnswer limits the displayed part of a server response, in characters.
	maxAnswer = 300
)

// Sender sends messages to one channel.
type Sender struct {
	alerting.Channel
	secret string
	tls    *tls.Config
}

// New returns a Sender for c, with the channel's secrets loaded.
func New(c alerting.Channel, secrets alerting.Secrets) (*Sender, error) {
	s := &Sender{Channel: c, tls: &tls.Config{MinVersion: tls.VersionTLS12}}
	var ok bool
	if s.secret, ok = secrets(c.Secret); c.Secret != "" && !ok {
		return nil, fmt.Errorf("secret %s not found", c.Secret)
	}
	if c.CA != "" {
		pem, _ := secrets(c.CA)
		if s.tls.RootCAs = x509.NewCertPool(); !s.tls.RootCAs.AppendCertsFromPEM([]byte(pem)) {
			return nil, fmt.Errorf("secret %s contains no PEM certificate", c.CA)
		}
	}
	return s, nil
}

// Receipt is the result of a delivery.
type Receipt struct {
	// Answer is the server's response.
	Answer string
	// Partial means that an email reached only some recipients.
	Partial bool
}

// Send makes one delivery attempt.
func (s *Sender) Send(ctx context.Context, m alerting.Message) (r Receipt, err error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	if s.Type == alerting.Email {
		r, err = s.mail(ctx, m)
	} else {
		r.Answer, err = s.exchange(ctx, s.request(m))
	}
	r.Answer, err = s.redact(r.Answer, err)
	return r, err
}

// Call sends a heartbeat as a GET request to the channel's URL.
func (s *Sender) Call(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	_, err := s.redact(s.exchange(ctx, request{method: "GET", url: s.address()}))
	return err
}

func (s *Sender) address() string {
	if s.SecretIsURL() {
		return s.secret
	}
	return s.URL
}

// redact removes credentials from a response or error, because servers may echo the request.
func (s *Sender) redact(answer string, err error) (string, error) {
	if failed, ok := errors.AsType[*url.Error](err); ok { // its text includes the URL
		err = failed.Err
	}
	if err != nil {
		answer = err.Error()
	}
	hidden := []string{s.secret, url.PathEscape(s.secret), basic(s.secret)}
	if u, bad := url.Parse(s.address()); bad == nil { // the path often acts as a token
		hidden = append(hidden, u.RawQuery)
		for part := range strings.SplitSeq(u.Path, "/") {
			if len(part) >= 12 {
				hidden = append(hidden, part)
			}
		}
	}
	for _, text := range hidden {
		if text != "" {
			answer = strings.ReplaceAll(answer, text, "[secret]")
		}
	}
	answer = alerting.Cut(strings.TrimSpace(alerting.OneLine(answer)), maxAnswer)
	if err != nil {
		return "", errors.New(answer)
	}
	return answer, nil
}
