package alerting

import (
	"cmp"
	"fmt"
	"net/mail"
	"net/url"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// Config is the one record that says whom to tell of what.
type Config struct {
	// Revision of the record. A change that names one is refused if there is a newer one.
	Revision int64     `json:"revision,omitempty"`
	Channels []Channel `json:"channels,omitempty"`
	Rules    []Rule    `json:"rules,omitempty"`
	// Routes: without any, every channel hears of all warnings and errors.
	Routes []Route `json:"routes,omitempty"`
	// Gather is how long an alert waits for others to share its message; 10 s where it is 0.
	Gather    topology.Duration `json:"gather,omitempty"`
	Heartbeat *Heartbeat        `json:"heartbeat,omitempty"`
}

// Types of a Channel.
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

// Channel is one way to a person. docs/alerts.md says what each type needs.
type Channel struct {
	Name string `json:"name"`
	Type string `json:"type"`
	URL  string `json:"url,omitempty"`
	// Secret names the cluster's secret with the password or token, or with the whole URL where there is none here.
	Secret string `json:"secret,omitempty"`
	// CA names a secret with the certificate that has signed the server's, if the boards do not know it.
	CA   string `json:"ca,omitempty"`
	From string `json:"from,omitempty"`
	// To are addresses of mail, or one chat or room.
	To []string `json:"to,omitempty"`
}

// Heartbeat is an address that the leader calls regularly: a cluster without power can only tell so by silence.
type Heartbeat struct {
	// URL, or the Secret that has it.
	URL    string `json:"url,omitempty"`
	Secret string `json:"secret,omitempty"`
	// Every is 5 min where it is 0.
	Every topology.Duration `json:"every,omitempty"`
}

// Route sends the alerts that match all that it names to channels. Every route that matches counts.
type Route struct {
	Channels []string `json:"channels"`
	// Severity is the least one; warning where it is empty.
	Severity workload.Severity `json:"severity,omitempty"`
	Apps     []string          `json:"apps,omitempty"`
	// Labels are those of the alert's node and of its rule.
	Labels map[string]string `json:"labels,omitempty"`
	// Repeat is the time to the first reminder, which doubles up to a day; 4 h where it is nil, never for 0.
	Repeat   *topology.Duration `json:"repeat,omitempty"`
	Escalate *Escalation        `json:"escalate,omitempty"`
}

// Escalation tells more channels of an alert that has stood for a time, and that nobody has acknowledged.
type Escalation struct {
	After    topology.Duration `json:"after"`
	Channels []string          `json:"channels"`
}

// Bounds and defaults of a Config.
const (
	maxChannels, maxRules, maxRoutes, maxList, maxText = 16, 64, 64, 32, 1024

	defaultGather = 10 * time.Second
	defaultRepeat = 4 * time.Hour
	maxRepeat     = 24 * time.Hour
	defaultBeat   = 5 * time.Minute
)

// Interval between two calls.
func (h Heartbeat) Interval() time.Duration { return cmp.Or(time.Duration(h.Every), defaultBeat) }

// Channel is the one of that name.
func (c Config) Channel(name string) (Channel, bool) {
	i := slices.IndexFunc(c.Channels, func(ch Channel) bool { return ch.Name == name })
	if i < 0 {
		return Channel{}, false
	}
	return c.Channels[i], true
}

// Uses reports whether a secret is needed.
func (c Config) Uses(secret string) bool {
	return c.Heartbeat != nil && c.Heartbeat.Secret == secret ||
		slices.ContainsFunc(c.Channels, func(ch Channel) bool { return ch.Secret == secret || ch.CA == secret })
}

// invalid begins with the place of a mistake, such as rules[0].when: the command line finds its line by that.
func invalid(place, format string, args ...any) error {
	return topology.Invalidf("%s: %s", place, fmt.Sprintf(format, args...))
}

// Secrets reads one of the cluster; false where there is none.
type Secrets func(name string) (string, bool)

// Validate returns the first mistake. The error wraps topology.ErrInvalid, and quotes neither a URL nor a secret.
func (c Config) Validate(secrets Secrets) error {
	if len(c.Channels) > maxChannels || len(c.Rules) > maxRules || len(c.Routes) > maxRoutes {
		return topology.Invalidf("at most %d channels, %d rules and %d routes are allowed", maxChannels, maxRules, maxRoutes)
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
		errs = append(errs, validateName(place, r.Name, slices.ContainsFunc(c.Rules[:i], func(o Rule) bool { return o.Name == r.Name })), err)
	}
	for i, r := range c.Routes {
		errs = append(errs, c.validateRoute(fmt.Sprintf("routes[%d]", i), r))
	}
	if h := c.Heartbeat; h != nil {
		if h.URL != "" && h.Secret != "" {
			errs = append(errs, invalid("heartbeat.secret", "it has the URL: leave url out"))
		}
		errs = append(errs, Channel{Type: Webhook, URL: h.URL, Secret: h.Secret}.validate("heartbeat", secrets), between("heartbeat.every", h.Every, 10*time.Second, 24*time.Hour))
	}
	return cmp.Or(errs...)
}

func validateName(place, name string, taken bool) error {
	if err := topology.ValidateName(name); err != nil {
		return invalid(place+".name", "%v", err)
	}
	if taken {
		return invalid(place+".name", "%s is there twice", name)
	}
	return nil
}

// between lets 0 pass, which is the default.
func between(place string, d topology.Duration, least, most time.Duration) error {
	if d != 0 && (time.Duration(d) < least || time.Duration(d) > most) {
		return invalid(place, "%s is out of bounds: use %s to %s", time.Duration(d), least, most)
	}
	return nil
}

func validateSeverity(place string, s workload.Severity) error {
	if s != "" && s.Rank() < 0 {
		return invalid(place+".severity", "there is no severity %.32q: use info, warning or error", s)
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
			return invalid(place, "name 1 to %d channels", maxChannels)
		}
		for i, name := range names {
			if _, ok := c.Channel(name); !ok {
				return invalid(fmt.Sprintf("%s[%d]", place, i), "there is no channel %.64q", name)
			}
		}
		return nil
	}
	errs := []error{known(place+".channels", r.Channels), validateSeverity(place, r.Severity), validateLabels(place, r.Labels)}
	if len(r.Apps) > maxList {
		return invalid(place+".apps", "at most %d are allowed", maxList)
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
			errs = append(errs, invalid(place+".escalate", "after is missing, such as after: 30m"))
		}
		errs = append(errs, between(place+".escalate.after", e.After, time.Second, 7*24*time.Hour), known(place+".escalate.channels", e.Channels))
	}
	return cmp.Or(errs...)
}

// needs says what a type of channel must have.
type needs struct {
	// url is an example; empty where the secret may have the URL, or there is a default.
	url string
	// secret says what is in it, and to whom a message goes; empty where there need be none.
	secret, to string
}

func channelTypes() map[string]needs {
	const hook = "the URL of the incoming webhook"
	return map[string]needs{
		Email:      {url: "smtp://USER@mail.example.org:587", to: "an address"},
		Webhook:    {},
		Ntfy:       {url: "https://ntfy.sh/TOPIC"},
		Telegram:   {secret: "the bot's token", to: "the id of a chat"},
		Slack:      {secret: hook},
		Mattermost: {secret: hook},
		Discord:    {secret: hook},
		Matrix:     {url: "https://matrix.example.org", secret: "the access token", to: "the id of a room"},
		Gotify:     {url: "https://gotify.example.org", secret: "the application's token"},
	}
}

// SecretIsURL reports whether the channel's secret has the whole URL.
func (ch Channel) SecretIsURL() bool { return ch.URL == "" && ch.Type != Telegram }

func (ch Channel) validate(place string, secrets Secrets) error {
	need, ok := channelTypes()[ch.Type]
	switch {
	case !ok:
		return invalid(place+".type", "there is no type %.32q: use email, webhook, ntfy, telegram, slack, mattermost, discord, matrix or gotify", ch.Type)
	case ch.URL == "" && need.url != "":
		return invalid(place, "url is missing, such as %s", need.url)
	case ch.Secret == "" && need.secret != "":
		return invalid(place, "secret is missing: name one that has %s (`piccolo secret create`)", need.secret)
	case ch.URL == "" && ch.Secret == "":
		return invalid(place, "url is missing, or a secret that has it")
	case ch.URL != "" && (ch.Type == Slack || ch.Type == Mattermost || ch.Type == Discord):
		return invalid(place+".url", "the secret has it: leave url out")
	case need.to == "" && len(ch.To) > 0:
		return invalid(place+".to", "a channel of type %s has none", ch.Type)
	case need.to != "" && (len(ch.To) == 0 || slices.Contains(ch.To, "")):
		return invalid(place, "to is missing: a list with %s", need.to)
	case len(ch.To) > maxList, len(ch.To) > 1 && ch.Type != Email:
		return invalid(place+".to", "these are too many: write another channel")
	case ch.From != "" && ch.Type != Email:
		return invalid(place+".from", "only a channel of type email has one")
	case len(ch.URL)+len(ch.From)+len(strings.Join(ch.To, "")) > 4*maxText:
		return invalid(place, "url, from and to have more than %d bytes", 4*maxText)
	}
	for _, s := range [][2]string{{".secret", ch.Secret}, {".ca", ch.CA}} {
		if content, ok := secrets(s[1]); s[1] != "" && (!ok || content == "") {
			return invalid(place+s[0], "there is no secret %.64q, or it is empty: `piccolo secret create` makes one", s[1])
		}
	}
	return ch.validateURL(place, need, secrets)
}

func (ch Channel) validateURL(place string, need needs, secrets Secrets) error {
	text, at := ch.URL, place+".url"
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
	if err != nil || !slices.Contains(schemes, u.Scheme) || u.Hostname() == "" || ch.Type == Ntfy && strings.Trim(u.Path, "/") == "" {
		return invalid(at, "it has no URL such as %s", cmp.Or(need.url, "https://example.org/path"))
	}
	if _, has := u.User.Password(); has && !ch.SecretIsURL() {
		return invalid(at, "it has a password: put that into a secret")
	}
	if ch.Type != Email {
		return nil
	}
	if (u.User != nil) != (ch.Secret != "") {
		return invalid(at, "a user in the url and a secret with the password go together")
	}
	if _, err := mail.ParseAddress(ch.From); err != nil {
		return invalid(place+".from", "write the sender's address, such as piccolo@example.org")
	}
	for i, to := range ch.To {
		if _, err := mail.ParseAddress(to); err != nil {
			return invalid(fmt.Sprintf("%s.to[%d]", place, i), "%.64q is no address", to)
		}
	}
	return nil
}
