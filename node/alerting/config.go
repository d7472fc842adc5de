package alerting

import (
	"cmp"
	"errors"
	"fmt"
	"net/mail"
	"net/url"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Config is the cluster's alerting configuration.
type Config struct {
	// Revision is the revision of the stored record. An update that sets it fails if a newer revision exists.
	Revision int64     `json:"revision,omitempty"`
	Channels []Channel `json:"channels,omitempty"`
	Rules    []Rule    `json:"rules,omitempty"`
	// Routes selects the channels for each alert. If it is empty, every channel receives all warnings and errors.
	Routes []Route `json:"routes,omitempty"`
	// Gather is how long an alert waits to be grouped with others in one message. Default: 10 s.
	Gather    topology.Duration `json:"gather,omitempty"`
	Heartbeat *Heartbeat        `json:"heartbeat,omitempty"`
}

// Channel types.
const (
	Email      = "email"
	Webhook    = "webhook"
	Ntfy       = "ntfy"
	Telegram   = "telegram"
	Slack      = "slack"
	Mattermost = "mattermost"
	Discord    = "discord"
	Matrix     = "matrix"
	Gotify     = "gotify"
)

// Channel is a destination for notifications. See docs/alerts.md for the fields that each type requires.
type Channel struct {
	Name string `json:"name"`
	Type string `json:"type"`
	URL  string `json:"url,omitempty"`
	// Secret names the cluster secret that holds the password or token or, if URL is empty, the whole URL.
	Secret string `json:"secret,omitempty"`
	// CA names a secret that holds the server's CA certificate, if the nodes do not already trust it.
	CA   string `json:"ca,omitempty"`
	From string `json:"from,omitempty"`
	// To lists email addresses, or a single chat or room.
	To []string `json:"to,omitempty"`
}

// Heartbeat is a URL that the leader requests periodically, so that an external monitor can detect a total outage.
type Heartbeat struct {
	// URL is the address to request. Alternatively, Secret names a secret that holds it.
	URL    string `json:"url,omitempty"`
	Secret string `json:"secret,omitempty"`
	// Every is the interval between requests. Default: 5 min.
	Every topology.Duration `json:"every,omitempty"`
}

// Route sends the alerts that match all of its conditions to channels. All matching routes apply.
type Route struct {
	Channels []string `json:"channels"`
	// Severity is the minimum severity. Default: warning.
	Severity workload.Severity `json:"severity,omitempty"`
	Apps     []string          `json:"apps,omitempty"`
	// Labels must match the labels of the alert's node and rule. An alert about a child cluster has the label cluster.
	Labels map[string]string `json:"labels,omitempty"`
	// Repeat is the delay before the first reminder. It doubles for each further reminder, up to a day. Nil means 4 h,
	// and 0 disables reminders.
	Repeat   *topology.Duration `json:"repeat,omitempty"`
	Escalate *Escalation        `json:"escalate,omitempty"`
}

// Escalation notifies additional channels when an alert stays active and unacknowledged for After.
type Escalation struct {
	After    topology.Duration `json:"after"`
	Channels []string          `json:"channels"`
}

// Limits and defaults for Config.
const (
	maxChannels, maxRules, maxRoutes, maxList, maxText = 16, 64, 64, 32, 1024

	defaultGather = 10 * time.Second
	defaultRepeat = 4 * time.Hour
	maxRepeat     = 24 * time.Hour
	defaultBeat   = 5 * time.Minute
)

// Interval returns the time between requests.
func (h Heartbeat) Interval() time.Duration { return cmp.Or(time.Duration(h.Every), defaultBeat) }

// Channel returns the channel with the given name.
func (c Config) Channel(name string) (Channel, bool) {
	i := slices.IndexFunc(c.Channels, func(ch Channel) bool { return ch.Name == name })
	if i < 0 {
		return Channel{}, false
	}
	return c.Channels[i], true
}

// Uses reports whether the configuration refers to the named secret.
func (c Config) Uses(secret string) bool {
	return c.Heartbeat != nil && c.Heartbeat.Secret == secret ||
		slices.ContainsFunc(c.Channels, func(ch Channel) bool { return ch.Secret == secret || ch.CA == secret })
}

// invalid returns an error prefixed with a field path, such as rules[0].when. The CLI parses the path to find the line
// number.
func invalid(place, format string, args ...any) error {
	cause := fmt.Sprintf(format, args...)
	return fieldError{topology.Invalidf("%s: %s", place, cause), place, cause}
}

// fieldError is an error in one field of the configuration.
type fieldError struct {
	error
	field, cause string
}

func (e fieldError) Field() string { return e.field }
func (e fieldError) Unwrap() error { return e.error }

// Secrets returns the value of a cluster secret and reports whether it exists.
type Secrets func(name string) (string, bool)

// Validate returns the first error in c. The error wraps topology.ErrInvalid and never contains a URL or a secret
// value.
func (c Config) Validate(secrets Secrets) error {
	if len(c.Channels) > maxChannels || len(c.Rules) > maxRules || len(c.Routes) > maxRoutes {
		return topology.Invalidf("at most %d channels, %d rules and %d routes are allowed",
			maxChannels, maxRules, maxRoutes)
	}
	errs := []error{between("gather", c.Gather, time.Second, 10*time.Minute)}
	for i, ch := range c.Channels {
		place := fmt.Sprintf("channels[%d]", i)
		taken := slices.ContainsFunc(c.Channels[:i], func(o Channel) bool { return o.Name == ch.Name })
		errs = append(errs, validateName(place, ch.Name, taken), ch.validate(place, secrets))
	}
	for i, r := range c.Rules {
		place := fmt.Sprintf("rules[%d]", i)
		_, err := r.compile(place)
		duplicate := slices.ContainsFunc(c.Rules[:i], func(o Rule) bool { return o.Name == r.Name })
		errs = append(errs, validateName(place, r.Name, duplicate), err)
	}
	for i, r := range c.Routes {
		errs = append(errs, c.validateRoute(fmt.Sprintf("routes[%d]", i), r))
	}
	if h := c.Heartbeat; h != nil {
		if h.URL != "" && h.Secret != "" {
			errs = append(errs, invalid("heartbeat.secret", "cannot be combined with url: the secret holds the URL"))
		}
		webhook := Channel{Type: Webhook, URL: h.URL, Secret: h.Secret}
		errs = append(errs, webhook.validate("heartbeat", secrets))
		errs = append(errs, between("heartbeat.every", h.Every, 10*time.Second, 24*time.Hour))
	}
	return cmp.Or(errs...)
}

func validateName(place, name string, taken bool) error {
	if err := topology.ValidateName(name); err != nil {
		return invalid(place+".name", "%v", err)
	}
	if taken {
		return invalid(place+".name", "duplicate name %s", name)
	}
	return nil
}

// between checks that d is in range. It accepts 0, which selects the default.
func between(place string, d topology.Duration, least, most time.Duration) error {
	if d != 0 && (time.Duration(d) < least || time.Duration(d) > most) {
		return invalid(place, "invalid duration %s: must be between %s and %s", time.Duration(d), least, most)
	}
	return nil
}

func validateSeverity(place string, s workload.Severity) error {
	if s != "" && s.Rank() < 0 {
		return invalid(place+".severity", "invalid severity %.32q: must be info, warning or error", s)
	}
	return nil
}

func validateLabels(place string, labels map[string]string) error {
	if err := topology.ValidateLabels(labels); err != nil {
		return invalid(place+".labels", "%v", err)
	}
	return nil
}

func (c Config) validateRoute(place string, r Route) error {
	known := func(place string, names []string) error {
		if len(names) == 0 || len(names) > maxChannels {
			return invalid(place, "must list 1 to %d channels", maxChannels)
		}
		for i, name := range names {
			if _, ok := c.Channel(name); !ok {
				return invalid(fmt.Sprintf("%s[%d]", place, i), "channel %.64q not found", name)
			}
		}
		return nil
	}
	errs := []error{
		known(place+".channels", r.Channels),
		validateSeverity(place, r.Severity),
		validateLabels(place, r.Labels),
	}
	if len(r.Apps) > maxList {
		return invalid(place+".apps", "too many apps: the limit is %d", maxList)
	}
	for i, app := range r.Apps {
		if err := topology.ValidateName(app); err != nil {
			errs = append(errs, invalid(fmt.Sprintf("%s.apps[%d]", place, i), "%v", err))
		}
	}
	if r.Repeat != nil {
		errs = append(errs, between(place+".repeat", *r.Repeat, time.Minute, maxRepeat))
	}
	if e := r.Escalate; e != nil {
		if e.After == 0 {
			errs = append(errs, invalid(place+".escalate", "after is required, for example after: 30m"))
		}
		errs = append(errs, between(place+".escalate.after", e.After, time.Second, 7*24*time.Hour),
			known(place+".escalate.channels", e.Channels))
	}
	return cmp.Or(errs...)
}

// needs describes the fields that a channel type requires.
type needs struct {
	// url is an example URL. It is empty if the URL has a default or may come from the secret.
	url string
	// secret and to describe the contents of those fields. They are empty if the field is not required.
	secret, to string
}

func channelTypes() map[string]needs {
	const hook = "the URL of the incoming webhook"
	return map[string]needs{
		Email:      {url: "smtp://USER@mail.example.org:587", to: "an email address"},
		Webhook:    {},
		Ntfy:       {url: "https://ntfy.sh/TOPIC"},
		Telegram:   {secret: "the bot's token", to: "a chat ID"},
		Slack:      {secret: hook},
		Mattermost: {secret: hook},
		Discord:    {secret: hook},
		Matrix:     {url: "https://matrix.example.org", secret: "the access token", to: "a room ID"},
		Gotify:     {url: "https://gotify.example.org", secret: "the application's token"},
	}
}

// RequiredSecret describes the secret that a type of channel requires, or returns "" if it requires none.
func RequiredSecret(channelType string) string { return channelTypes()[channelType].secret }

// Validate is like Config.Validate for one channel. Its error does not refer to a position in a configuration.
func (ch Channel) Validate(secrets Secrets) error {
	err := cmp.Or(validateName("", ch.Name, false), ch.validate("", secrets))
	if e, ok := errors.AsType[fieldError](err); ok {
		return topology.Invalidf("%s", e.cause)
	}
	return err
}

// SecretIsURL reports whether the channel's secret holds the whole URL.
func (ch Channel) SecretIsURL() bool { return ch.URL == "" && ch.Type != Telegram }

func (ch Channel) validate(place string, secrets Secrets) error {
	need, ok := channelTypes()[ch.Type]
	switch {
	case !ok:
		return invalid(place+".type", "invalid type %.32q: "+
			"must be email, webhook, ntfy, telegram, slack, mattermost, discord, matrix or gotify", ch.Type)
	case ch.URL == "" && need.url != "":
		return invalid(place, "url is required, for example %s", need.url)
	case ch.Secret == "" && need.secret != "":
		return invalid(place, "secret is required: store %s with `piccolo secret create`", need.secret)
	case ch.URL == "" && ch.Secret == "":
		return invalid(place, "url, or a secret that holds the URL, is required")
	case ch.URL != "" && (ch.Type == Slack || ch.Type == Mattermost || ch.Type == Discord):
		return invalid(place+".url", "not allowed for this type: the secret holds the URL")
	case need.to == "" && len(ch.To) > 0:
		return invalid(place+".to", "not allowed for type %s", ch.Type)
	case need.to != "" && (len(ch.To) == 0 || slices.Contains(ch.To, "")):
		return invalid(place, "to is required and must list %s", need.to)
	case len(ch.To) > maxList, len(ch.To) > 1 && ch.Type != Email:
		return invalid(place+".to", "too many recipients: add another channel")
	case ch.From != "" && ch.Type != Email:
		return invalid(place+".from", "only allowed for type email")
	case len(ch.URL)+len(ch.From)+len(strings.Join(ch.To, "")) > 4*maxText:
		return invalid(place, "url, from and to together exceed %d bytes", 4*maxText)
	}
	for _, s := range [][2]string{{".secret", ch.Secret}, {".ca", ch.CA}} {
		if content, ok := secrets(s[1]); s[1] != "" && (!ok || content == "") {
			return invalid(place+s[0], "secret %.64q not found or empty: create it with `piccolo secret create`", s[1])
		}
	}
	return ch.validateURL(place, need, secrets)
}

func (ch Channel) validateURL(place string, need needs, secrets Secrets) error {
	text := ch.URL
	at := place + ".url"
	if ch.SecretIsURL() {
		text, _ = secrets(ch.Secret)
		at = place + ".secret"
	} else if text == "" {
		return nil
	}
	schemes := []string{"http", "https"}
	if ch.Type == Email {
		schemes = []string{"smtp", "smtps"}
	}
	u, err := url.Parse(text)
	wellFormed := err == nil && slices.Contains(schemes, u.Scheme) && u.Hostname() != ""
	lacksTopic := wellFormed && ch.Type == Ntfy && strings.Trim(u.Path, "/") == ""
	if !wellFormed || lacksTopic {
		return invalid(at, "invalid URL: expected a URL such as %s", cmp.Or(need.url, "https://example.org/path"))
	}
	if _, has := u.User.Password(); has && !ch.SecretIsURL() {
		return invalid(at, "must not contain a password: store the password in a secret")
	}
	if ch.Type != Email {
		return nil
	}
	if (u.User != nil) != (ch.Secret != "") {
		return invalid(at, "a user name in url and a password secret must be set together")
	}
	if _, err := mail.ParseAddress(ch.From); err != nil {
		return invalid(place+".from", "must be the sender's email address, such as piccolo@example.org")
	}
	for i, to := range ch.To {
		if _, err := mail.ParseAddress(to); err != nil {
			return invalid(fmt.Sprintf("%s.to[%d]", place, i), "invalid email address %.64q", to)
		}
	}
	return nil
}
