package pki

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"testing"
	"time"
)

// TestHostCertificateIsNoNodeIdentity: a host's certificate serves browsers that trust the cluster's authority, and no
// node takes its holder for another one.
func TestHostCertificateIsNoNodeIdentity(t *testing.T) {
	ca := newCA(t, "home", newClock(t, time.Now))
	text, err := ca.SignHost("shop.example.org")
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(text, text)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(ca.Certificate())
	if _, err := pair.Leaf.Verify(x509.VerifyOptions{DNSName: "shop.example.org", Roots: roots, CurrentTime: ca.clock.Now()}); err != nil {
		t.Error(err)
	}
	if _, err := CertificatePeer(pair.Leaf); !errors.Is(err, ErrNotPiccolo) {
		t.Errorf("as a node: %v, want ErrNotPiccolo", err)
	}
	for _, host := range []string{MasterDNSName, "*.example.org", ""} {
		if _, err := ca.SignHost(host); err == nil {
			t.Errorf("%q was signed", host)
		}
	}
}
