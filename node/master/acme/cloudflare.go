package acme

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
)

const (
	cloudflareAPI = "https://api.cloudflare.com/client/v4"
	// cloudflareComment marks the records that Piccolo may delete.
	cloudflareComment = "Piccolo's ACME challenge"
	cloudflareAdvice  = "use an API token with the permissions Zone:Read and DNS:Edit for the zone"
	maxAnswer         = 1 << 20
)

// cloudflare is a client of Cloudflare's DNS API.
type cloudflare struct {
	client *http.Client
	token  string
}

type cloudflareZone struct {
	ID          string   `json:"id"`
	NameServers []string `json:"name_servers"`
}

func newCloudflare(client *http.Client, token string) (provider, error) {
	if !regexp.MustCompile(`^[\w.-]+$`).MatchString(token) {
		return nil, errors.New("the secret must contain only Cloudflare's API token")
	}
	return cloudflare{client: client, token: token}, nil
}

// check writes a record, because a token cannot list its own permissions.
func (p cloudflare) check(ctx context.Context, zone string) error {
	name := "_piccolo-check." + zone
	if err := p.set(ctx, zone, name, "check"); err != nil {
		return err
	}
	return p.set(ctx, zone, name, "")
}

func (p cloudflare) set(ctx context.Context, zone, name, value string) error {
	z, err := p.zone(ctx, zone)
	if err != nil {
		return err
	}
	records := "/zones/" + z.ID + "/dns_records"
	var old []struct{ ID, Name, Comment string }
	if err := p.call(ctx, http.MethodGet, records+"?type=TXT&name="+name, nil, &old); err != nil {
		return err
	}
	for _, r := range old {
		if r.Name != name || r.Comment != cloudflareComment {
			continue
		}
		if err := p.call(ctx, http.MethodDelete, records+"/"+r.ID, nil, nil); err != nil {
			return err
		}
	}
	if value == "" {
		return nil
	}
	record := map[string]any{
		"type":    "TXT",
		"name":    name,
		"content": `"` + value + `"`,
		"ttl":     recordTTL,
		"comment": cloudflareComment,
	}
	body, _ := json.Marshal(record) // cannot fail
	return p.call(ctx, http.MethodPost, records, body, nil)
}

func (p cloudflare) nameServers(ctx context.Context, zone string) ([]string, error) {
	z, err := p.zone(ctx, zone)
	return z.NameServers, err
}

func (p cloudflare) zone(ctx context.Context, name string) (cloudflareZone, error) {
	var found []cloudflareZone
	if err := p.call(ctx, http.MethodGet, "/zones?name="+name, nil, &found); err != nil {
		return cloudflareZone{}, err
	}
	if len(found) == 0 {
		return cloudflareZone{}, errors.New(
			"the token has no such zone at Cloudflare: check the name, and " + cloudflareAdvice)
	}
	return found[0], nil
}

// call sends a request and decodes its result, unless result is nil.
func (p cloudflare) call(ctx context.Context, method, path string, body []byte, result any) error {
	r, err := http.NewRequestWithContext(ctx, method, cloudflareAPI+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+p.token)
	r.Header.Set("Content-Type", "application/json")
	response, err := p.client.Do(r)
	if err != nil {
		return fmt.Errorf("cannot reach Cloudflare: %w", err)
	}
	defer response.Body.Close()
	answer := struct {
		Success bool
		Errors  []struct{ Message string }
		Result  any
	}{Result: result}
	if json.NewDecoder(io.LimitReader(response.Body, maxAnswer)).Decode(&answer) == nil && answer.Success {
		return nil
	}
	why := response.Status
	advice := "try again later"
	if len(answer.Errors) > 0 {
		why = answer.Errors[0].Message
	}
	if response.StatusCode >= http.StatusBadRequest && response.StatusCode <= http.StatusForbidden {
		advice = cloudflareAdvice
	}
	return fmt.Errorf("refused by Cloudflare (%.200s): %s", why, advice)
}
