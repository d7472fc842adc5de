package channeltest

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"

	"github.com/emersion/go-sasl"
	"github.com/emersion/go-smtp"
)

// Inbox is what a server has taken.
type Inbox struct {
	mu   sync.Mutex
	got  []string
	gate func() error
}

// All returns it, oldest first.
func (in *Inbox) All() []string {
	in.mu.Lock()
	defer in.mu.Unlock()
	return slices.Clone(in.got)
}

// Gate has each message wait for f, and be refused if that fails; nil lets all pass.
func (in *Inbox) Gate(f func() error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.gate = f
}

func (in *Inbox) receive(head string, r io.Reader) error {
	body, err := io.ReadAll(r)
	in.mu.Lock()
	gate := in.gate
	in.mu.Unlock()
	if err == nil && gate != nil {
		err = gate()
	}
	if err == nil {
		in.mu.Lock()
		defer in.mu.Unlock()
		in.got = append(in.got, head+string(body))
	}
	return err
}

// HTTP serves until the test ends. It keeps a request as "METHOD PATH CREDENTIAL BODY".
func HTTP(t testing.TB, l net.Listener) *Inbox {
	in := &Inbox{}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		credentials := r.Header.Get("Authorization") + r.Header.Get("X-Gotify-Key")
		if err := in.receive(r.Method+" "+r.RequestURI+" "+credentials+" ", r.Body); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_, _ = io.WriteString(w, "thanks")
	})}
	serve(t, l, server.Serve, server.Close)
	return in
}

// SMTP serves until the test ends. With a configuration it offers STARTTLS, and takes the password hunter2.
// It refuses the recipient gone@example.org.
func SMTP(t testing.TB, l net.Listener, config *tls.Config) *Inbox {
	in := &Inbox{}
	server := smtp.NewServer(smtp.BackendFunc(func(*smtp.Conn) (smtp.Session, error) { return session{in}, nil }))
	server.Domain = "mail.test"
	server.TLSConfig = config
	server.AllowInsecureAuth = true
	serve(t, l, server.Serve, func() error { return errors.Join(server.Close(), l.Close()) })
	return in
}

func serve(t testing.TB, l net.Listener, run func(net.Listener) error, stop func() error) {
	var running sync.WaitGroup
	running.Go(func() { _ = run(l) }) // it ends with an error
	t.Cleanup(func() {
		_ = stop()
		running.Wait()
	})
}

type session struct{ in *Inbox }

func (session) Reset()                               {}
func (session) Logout() error                        { return nil }
func (session) Mail(string, *smtp.MailOptions) error { return nil }
func (s session) Data(r io.Reader) error             { return s.in.receive("", r) }

// AuthMechanisms offers CRAM-MD5 although Auth refuses it, like a server that keeps hashed passwords.
func (session) AuthMechanisms() []string { return []string{"CRAM-MD5", sasl.Plain} }

func (session) Rcpt(to string, _ *smtp.RcptOptions) error {
	if to == "gone@example.org" {
		return &smtp.SMTPError{Code: 550, Message: "no such user"}
	}
	return nil
}

func (session) Auth(mechanism string) (sasl.Server, error) {
	if mechanism != sasl.Plain {
		return nil, smtp.ErrAuthFailed
	}
	return sasl.NewPlainServer(func(_, _, password string) error {
		if password != "hunter2" {
			return errors.New("the password " + password + " is wrong")
		}
		return nil
	}), nil
}
