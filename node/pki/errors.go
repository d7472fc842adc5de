package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"time"
)

// Errors about a peer, a certificate or the clock. Test for them with errors.Is.
var (
	// ErrWrongFingerprint means that the peer is a master of a different cluster than the token's.
	ErrWrongFingerprint = errors.New("the CA fingerprint does not match the token")
	// ErrOtherCluster means that the certificate was not issued by this cluster's CA.
	ErrOtherCluster = errors.New("the certificate belongs to another cluster")
	// ErrNotAMaster means that the peer belongs to the cluster but is not a master.
	ErrNotAMaster = errors.New("the peer is not a master")
	// ErrNotPiccolo means that the peer is not a Piccolo node.
	ErrNotPiccolo = errors.New("the peer is not a piccolo node")
	// ErrExpired means that the certificate has expired.
	ErrExpired = errors.New("the certificate has expired")
	// ErrClock means that the local clock is wrong. See ClockError.
	ErrClock = errors.New("this machine's clock is wrong")
	// ErrRevoked means that the node was removed from the cluster.
	ErrRevoked = errors.New("the node's identity has been revoked")
	// ErrNoCertificate means that the peer or this node has no certificate.
	ErrNoCertificate = errors.New("no certificate")
	// ErrBadCertificate means that the data is not a Piccolo certificate.
	ErrBadCertificate = errors.New("not a valid piccolo certificate")
	// ErrBadCSR means that a certificate request is malformed or its key is not ECDSA P-256.
	ErrBadCSR = errors.New("not a valid certificate request")
	// ErrBadKey means that a key file does not contain an ECDSA P-256 key.
	ErrBadKey = errors.New("not a valid private key")
	// ErrWrongKey means that a certificate or node ID does not match the key.
	ErrWrongKey = errors.New("key mismatch")
	// ErrNotProven means that a request was not signed with its key for the connection it arrived on.
	ErrNotProven = errors.New("the sender did not prove that it holds the node's key")
	// ErrPermissions means that a private file is accessible to other users.
	ErrPermissions = errors.New("the file is accessible to other users")
)

// ClockError reports that a certificate cannot be validated because the local clock is clearly wrong. It matches
// ErrClock.
type ClockError struct {
	// Now is the local time.
	Now time.Time
	// NotBefore and NotAfter are the validity period of the certificate that the peer presented.
	NotBefore, NotAfter time.Time
}

func (e *ClockError) Error() string {
	return fmt.Sprintf("%v: it reads %s, but the peer's certificate is valid from %s to %s; "+
		"set the clock (timedatectl set-ntp true, or date -s) and try again; "+
		"if it is right, run `piccolo status` on a master",
		ErrClock, stamp(e.Now), stamp(e.NotBefore), stamp(e.NotAfter))
}

// Is reports whether target is ErrClock.
func (e *ClockError) Is(target error) bool { return target == ErrClock }

// FileError identifies an unusable file in a data directory.
type FileError struct {
	// Name is relative to the directory.
	Name string
	Err  error
}

func (e *FileError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *FileError) Unwrap() error { return e.Err }

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// alerts maps the TLS alerts of RFC 8446 §6 to this package's errors.
var alerts = []struct {
	code  tls.AlertError
	cause error
	what  string
}{
	{40, ErrNotPiccolo, "handshake rejected"},
	{42, ErrBadCertificate, "the peer rejected this node's certificate"},
	{44, ErrRevoked, "the peer rejected this node's certificate"},
	{45, ErrExpired, "the peer rejected this node's certificate"},
	{48, ErrOtherCluster, "the peer does not trust the issuer of this node's certificate"},
	{70, ErrNotPiccolo, "TLS 1.3 is not supported"},
	{120, ErrNotPiccolo, "it supports TLS, but neither h2 nor http/1.1"},
}

// Explain wraps an error from crypto/tls or crypto/x509 in the matching error of this package, and returns other errors
// unchanged. Use it for read errors too: in TLS 1.3, the client learns that its certificate was rejected on the first
// read after the handshake.
func Explain(err error) error {
	var (
		record  tls.RecordHeaderError
		remote  *net.OpError
		unknown x509.UnknownAuthorityError
		invalid x509.CertificateInvalidError
	)
	switch {
	case err == nil:
		return nil
	case errors.As(err, &record):
		return fmt.Errorf("%w: it does not use TLS (is this the API port?): %w", ErrNotPiccolo, err)
	case errors.As(err, &remote) && remote.Op == "remote error":
		return explainAlert(remote.Err, err)
	case errors.As(err, &unknown):
		return fmt.Errorf("%w: %w", ErrOtherCluster, err)
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return fmt.Errorf("%w: %w", ErrExpired, err)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the peer closed the connection: %w", err)
	}
	return err
}

// explainAlert matches the alert by its text, because crypto/tls returns alerts as an unexported type with the same
// text as AlertError.
func explainAlert(alert, err error) error {
	for _, a := range alerts {
		if alert.Error() == a.code.Error() {
			return fmt.Errorf("%w: %s: %w", a.cause, a.what, err)
		}
	}
	return err
}
