package alerts

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"piccolo.io/piccolo/node/alerting"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
)

func addCommand() op.Command {
	return op.Command{
		Path: "alert add", Args: "NAME TYPE [URL]", Usage: "add a channel that receives all warnings and errors",
		Help: "TYPE is ntfy, email, webhook, telegram, slack, mattermost, discord, matrix or gotify. " +
			"The credentials are a password or a token, or for Slack, Mattermost and Discord the URL of the webhook. " +
			"They are stored in a new secret.",
		Examples: []string{
			"piccolo alert add phone ntfy https://ntfy.sh/YOUR-TOPIC",
			"piccolo alert add chat slack --credentials webhook.txt",
			"piccolo alert add mail email smtp://anna@mail.example.org:587 --credentials - " +
				"--from piccolo@example.org --to anna@example.org",
		},
		Action: op.Custom(runAdd),
	}
}

type addFlags struct {
	Name        string   `arg:""`
	Type        string   `arg:""`
	URL         string   `arg:""`
	Credentials string   `help:"{FILE} with the password, token or webhook URL (- for standard input)"`
	To          []string `help:"{RECIPIENT}: an email address, a Telegram chat ID or a Matrix room ID"`
	From        string   `help:"sender's email {ADDRESS}"`
	CA          string   `help:"{SECRET} with the CA certificate of a private server"`
	Replace     bool     `help:"change an existing channel"`
}

func runAdd(ctx context.Context, c op.Doer, f addFlags) (op.Output, error) {
	config, err := api.GetAlertConfig.Call(ctx, c, op.None{})
	if err != nil {
		return op.Output{}, err
	}
	old, exists := config.Channel(f.Name)
	if exists && !f.Replace {
		return op.Output{}, api.Conflictf("channel %s already exists", f.Name).
			WithHint("choose another name, or add --replace")
	}
	channel, credentials, err := f.channel(op.TerminalOf(ctx))
	if err != nil {
		return op.Output{}, err
	}
	if channel.Secret != "" {
		request := api.FileRequest{Name: channel.Secret, File: api.FileContent{Content: credentials}}
		if _, err := api.PutSecret.Call(ctx, c, request); err != nil {
			return op.Output{}, err
		}
	}
	// The configuration has its revision, so the masters refuse it after another user's change.
	_, err = api.PutAlertConfig.Call(ctx, c, api.AlertConfigChange{Config: withChannel(config, channel)})
	if err != nil {
		removeCredentials(ctx, c, channel.Secret)
		return op.Output{}, err
	}
	done := "added"
	if exists {
		done = "replaced"
		removeCredentials(ctx, c, old.Secret)
	}
	text := fmt.Sprintf("Channel %s %s. Run `piccolo alert test %[1]s` to test it.", f.Name, done)
	return op.Output{Value: channel, Text: text}, nil
}

// channel returns the valid channel that the flags describe, and the content for its secret.
func (f addFlags) channel(terminal op.Terminal) (ch alerting.Channel, credentials []byte, err error) {
	ch = alerting.Channel{Name: f.Name, Type: f.Type, URL: f.URL, CA: f.CA, From: f.From, To: f.To}
	if f.Credentials != "" {
		if credentials, err = terminal.ReadFile(f.Credentials); err != nil {
			return ch, nil, err
		}
		credentials = bytes.TrimSpace(credentials)
		ch.Secret = credentialsPrefix + strings.ToLower(rand.Text()[:8]) // a new name replaces no other secret
	} else if need := alerting.RequiredSecret(f.Type); need != "" {
		return ch, nil, api.Invalidf("a channel of type %s needs credentials", f.Type).
			WithHint("put %s in a file, and pass it with --credentials FILE", need)
	}
	err = ch.Validate(func(secret string) (string, bool) {
		if secret == ch.Secret {
			return string(credentials), true
		}
		return "the masters check the CA's secret", true
	})
	if err != nil {
		return ch, nil, api.Invalidf("cannot add channel %s: %w", f.Name, err).
			WithHint("see the examples in `piccolo alert add --help`")
	}
	return ch, credentials, nil
}

// withChannel returns config with a channel added or replaced.
func withChannel(config alerting.Config, channel alerting.Channel) alerting.Config {
	config.Channels = slices.Clone(config.Channels)
	sameName := func(c alerting.Channel) bool { return c.Name == channel.Name }
	if at := slices.IndexFunc(config.Channels, sameName); at >= 0 {
		config.Channels[at] = channel
		return config
	}
	config.Channels = append(config.Channels, channel)
	if len(config.Routes) > 0 { // with routes, a channel receives only what one of them sends to it
		config.Routes = append(slices.Clone(config.Routes), alerting.Route{Channels: []string{channel.Name}})
	}
	return config
}

// credentialsPrefix begins the names of the secrets that `alert add` creates.
const credentialsPrefix = "alerts-credentials-"

// removeCredentials removes a secret that `alert add` has created. The masters keep it if it is in use, as when a
// change has succeeded but its answer was lost.
func removeCredentials(ctx context.Context, c op.Doer, secret string) {
	if strings.HasPrefix(secret, credentialsPrefix) {
		_, _ = api.RemoveSecret.Call(context.WithoutCancel(ctx), c, secret)
	}
}
