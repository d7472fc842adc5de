package acme

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/asn1"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// Window is the period in which an ACME server wants a certificate to be renewed.
type Window struct {
	Start time.Time `json:"start"`
	End   time.Time `json:"end"`
	// RetryAfter is how long the server wants the client to wait before it asks again, or 0 if it does not say.
	RetryAfter time.Duration `json:"-"`
}

// ErrNoRenewalInfo means that an ACME server suggests no renewal times.
var ErrNoRenewalInfo = errors.New("the ACME server offers no renewal information")

// RenewalWindow asks an ACME server when to renew a certificate (RFC 9773). chain is a result of Certificate, and
// client may be nil. The requests need no account, and the ACME library does not implement them.
func RenewalWindow(ctx context.Context, client *http.Client, directoryURL string, chain []byte) (Window, error) {
	id, err := certificateID(chain)
	if err != nil {
		return Window{}, err
	}
	client = cmp.Or(client, http.DefaultClient)
	var directory struct {
		RenewalInfo string `json:"renewalInfo"`
	}
	if _, err := getJSON(ctx, client, directoryURL, &directory); err != nil {
		return Window{}, err
	}
	if directory.RenewalInfo == "" {
		return Window{}, ErrNoRenewalInfo
	}
	var info struct {
		Window Window `json:"suggestedWindow"`
	}
	header, err := getJSON(ctx, client, strings.TrimSuffix(directory.RenewalInfo, "/")+"/"+id, &info)
	if err != nil {
		return Window{}, err
	}
	window := info.Window
	if window.Start.IsZero() || !window.End.After(window.Start) {
		return Window{}, errors.New("the ACME server suggests an invalid renewal window")
	}
	window.RetryAfter = retryAfter(header.Get("Retry-After"))
	return window, nil
}

// certificateID returns the issuer's key ID and the serial number of a chain's first certificate, as RFC 9773 encodes
// them.
func certificateID(chain []byte) (string, error) {
	pair, err := tls.X509KeyPair(chain, chain)
	if err != nil {
		return "", err
	}
	var serial asn1.RawValue // its bytes begin with a zero if the first bit of the number is set
	der, err := asn1.Marshal(pair.Leaf.SerialNumber)
	if err == nil {
		_, err = asn1.Unmarshal(der, &serial)
	}
	encode := base64.RawURLEncoding.EncodeToString
	return encode(pair.Leaf.AuthorityKeyId) + "." + encode(serial.Bytes), err
}

// retryAfter parses a Retry-After header, which holds seconds or a date.
func retryAfter(text string) time.Duration {
	if seconds, err := strconv.ParseUint(text, 10, 32); err == nil {
		return time.Duration(seconds) * time.Second
	}
	if at, err := http.ParseTime(text); err == nil {
		return time.Until(at)
	}
	return 0
}

func getJSON(ctx context.Context, client *http.Client, url string, result any) (http.Header, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	request.Header.Set("User-Agent", "piccolo")
	response, err := client.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("get %s: %s", url, response.Status)
	}
	if err := json.NewDecoder(io.LimitReader(response.Body, maxAnswer)).Decode(result); err != nil {
		return nil, fmt.Errorf("get %s: %w", url, err)
	}
	return response.Header, nil
}
