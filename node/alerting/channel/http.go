package channel

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"strings"

	"piccolo.io/piccolo/node/alerting"
)

// request is an HTTP request to a service. User-supplied text appears only in the JSON body.
type request struct {
	method, url string
	header      map[string]string
	body        any
}

type object = map[string]any

// request builds the request for the channel's service. Text is truncated to fit the service's limit, allowing for
// characters that count twice.
func (s *Sender) request(m alerting.Message) request {
	r := request{method: http.MethodPost, url: s.address()}
	base := strings.TrimRight(r.url, "/")
	whole := m.Title + "\n" + m.Text
	rank := max(0, m.Severity.Rank())
	switch s.Type {
	case alerting.Ntfy:
		server, topic := path.Split(base)
		r.url = server
		r.header = s.authorization()
		r.body = object{
			"topic":    topic,
			"title":    m.Title,
			"message":  alerting.Cut(m.Text, 1000),
			"priority": [...]int{2, 3, 4}[rank],
		}
	case alerting.Telegram: // no parse_mode, so plain text
		r.url = cmp.Or(base, "https://api.telegram.org") + "/bot" + url.PathEscape(s.secret) + "/sendMessage"
		r.body = object{
			"chat_id":              s.To[0],
			"text":                 alerting.Cut(whole, 2000),
			"link_preview_options": object{"is_disabled": true},
		}
	case alerting.Slack:
		escaper := strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
		r.body = object{"text": escaper.Replace(alerting.Cut(whole, 3000)), "mrkdwn": false, "unfurl_links": false}
	case alerting.Mattermost: // Mattermost parses Slack's <…> syntax before Markdown
		r.body = object{"text": fenced(strings.ReplaceAll(alerting.Cut(whole, 3000), "<", "‹"))}
	case alerting.Discord:
		if u, err := url.Parse(r.url); err == nil {
			// without wait, Discord reports success for a message that it then drops
			query := u.Query()
			query.Set("wait", "true")
			u.RawQuery = query.Encode()
			r.url = u.String()
		}
		r.body = object{"content": fenced(alerting.Cut(whole, 990)), "allowed_mentions": object{"parse": []string{}}}
	case alerting.Matrix: // the ID makes retries idempotent
		r.method = http.MethodPut
		r.header = s.authorization()
		r.url = base + "/_matrix/client/v3/rooms/" + url.PathEscape(s.To[0]) + "/send/m.room.message/" + m.ID
		r.body = object{"msgtype": "m.text", "body": alerting.Cut(whole, 8000), "m.mentions": object{}}
	case alerting.Gotify:
		r.url = base + "/message"
		r.header = map[string]string{"X-Gotify-Key": s.secret}
		r.body = object{"title": m.Title, "message": m.Text, "priority": [...]int{2, 5, 8}[rank]}
	default:
		r.header = s.authorization()
		r.body = m
	}
	return r
}

// fenced wraps text in a Markdown code block, which disables markup and mentions.
func fenced(text string) string { return "```\n" + strings.ReplaceAll(text, "`", "'") + "\n```" }

// authorization returns a Basic header for a USER:PASSWORD secret and a Bearer header for a token.
func (s *Sender) authorization() map[string]string {
	switch {
	case s.secret == "" || s.SecretIsURL():
		return nil
	case strings.Contains(s.secret, ":") && s.Type != alerting.Matrix:
		return map[string]string{"Authorization": "Basic " + basic(s.secret)}
	}
	return map[string]string{"Authorization": "Bearer " + s.secret}
}

func basic(secret string) string { return base64.StdEncoding.EncodeToString([]byte(secret)) }

// exchange sends r and returns the response. It does not follow redirects, which could leak the credential.
func (s *Sender) exchange(ctx context.Context, r request) (string, error) {
	var body bytes.Buffer
	if r.body != nil {
		if err := json.NewEncoder(&body).Encode(r.body); err != nil {
			return "", err
		}
	}
	out, err := http.NewRequestWithContext(ctx, r.method, r.url, &body)
	if err != nil {
		return "", errors.New("invalid URL")
	}
	out.Header.Set("User-Agent", "piccolo")
	if r.body != nil {
		out.Header.Set("Content-Type", "application/json")
	}
	for name, value := range r.header {
		out.Header.Set(name, value)
	}
	client := &http.Client{
		Transport: &http.Transport{
			Proxy:                  http.ProxyFromEnvironment,
			TLSClientConfig:        s.tls,
			DisableKeepAlives:      true,
			MaxResponseHeaderBytes: 64 << 10,
		},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	in, err := client.Do(out)
	if err != nil {
		return "", err
	}
	defer func() { _ = in.Body.Close() }()
	text, _ := io.ReadAll(io.LimitReader(in.Body, 8<<10)) // the status alone determines the result
	answer := strings.TrimSuffix(in.Status+": "+strings.TrimSpace(string(text)), ": ")
	switch in.StatusCode / 100 {
	case 2:
		return answer, nil
	case 3:
		return "", errors.New(in.Status + ": redirects are not followed; configure the target URL instead")
	}
	return "", errors.New(answer)
}
