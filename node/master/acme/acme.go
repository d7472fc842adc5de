package acme

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"golang.org/x/crypto/acme"

	"piccolo.io/piccolo/node/workload"
)

// Options configures Certificate. All fields except DNS and Client are required.
type Options struct {
	// Directory is the ACME directory URL. Setting it accepts the server's terms of service.
	Directory string
	// Account is the cluster's ACME account key.
	Account crypto.Signer
	// Publish blocks until the host serves the challenge.
	Publish func(ctx context.Context, c workload.Challenge) error
	// DNS is used instead of Publish for the hosts in its zones.
	DNS DNS
	// Client makes the ACME requests. The default is http.DefaultClient.
	Client *http.Client
}

// Certificate orders a certificate for host and returns the chain and its new key in PEM format.
func Certificate(ctx context.Context, host string, o Options) ([]byte, error) {
	client := &acme.Client{Key: o.Account, DirectoryURL: o.Directory, HTTPClient: o.Client, UserAgent: "piccolo"}
	_, err := client.Register(ctx, &acme.Account{}, acme.AcceptTOS)
	if err != nil && !errors.Is(err, acme.ErrAccountAlreadyExists) {
		return nil, fmt.Errorf("register with %s: %w", o.Directory, err)
	}
	order, err := client.AuthorizeOrder(ctx, acme.DomainIDs(host))
	if err != nil {
		return nil, fmt.Errorf("order a certificate: %w", err)
	}
	for _, url := range order.AuthzURLs {
		if err := o.prove(ctx, client, host, url); err != nil {
			return nil, fmt.Errorf("validate domain %s: %w", host, err)
		}
	}
	if _, err = client.WaitOrder(ctx, order.URI); err != nil {
		return nil, fmt.Errorf("order a certificate: %w", err)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{host}}, key)
	if err != nil {
		return nil, err
	}
	chain, _, err := client.CreateCertFromOrder(ctx, order, request, true)
	if err != nil {
		return nil, fmt.Errorf("get the certificate: %w", err)
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	var out []byte
	for _, der := range chain {
		out = append(out, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})...)
	}
	return append(out, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})...), nil
}

// prove answers the challenge of one authorization.
func (o Options) prove(ctx context.Context, client *acme.Client, host, url string) error {
	authorization, err := client.GetAuthorization(ctx, url)
	if err != nil || authorization.Status == acme.StatusValid {
		return err
	}
	kind := "http-01"
	byDNS := o.DNS.Config.ZoneOf(host) != ""
	respond := client.HTTP01ChallengeResponse
	if byDNS {
		kind = "dns-01"
		respond = client.DNS01ChallengeRecord
	}
	i := slices.IndexFunc(authorization.Challenges, func(c *acme.Challenge) bool { return c.Type == kind })
	if i < 0 {
		return fmt.Errorf("the ACME server does not offer the %s challenge", kind)
	}
	c := authorization.Challenges[i]
	response, err := respond(c.Token)
	if err != nil {
		return err
	}
	validate := func() error {
		if _, err := client.Accept(ctx, c); err != nil {
			return err
		}
		_, err := client.WaitAuthorization(ctx, url)
		return err
	}
	if byDNS {
		return o.DNS.withRecord(ctx, host, response, validate)
	}
	if err := o.Publish(ctx, workload.Challenge{Token: c.Token, Response: response}); err != nil {
		return err
	}
	return validate()
}
