package kit

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/textfile"
)

// ReadPassword prompts twice without echo on a terminal. Otherwise it reads the first line of stdin.
func (a *Session) ReadPassword() (string, error) {
	f, ok := a.Streams.In.(*os.File)
	if !ok || !a.IsTerminal(f) {
		text, err := a.ReadText("-")
		line, _, _ := strings.Cut(string(text), "\n")
		return strings.TrimSuffix(line, "\r"), err
	}
	var typed [2]string
	for i, prompt := range []string{"Password: ", "Confirm password: "} {
		fmt.Fprint(a.Streams.Err, prompt)
		text, err := term.ReadPassword(int(f.Fd()))
		a.Notef("")
		if err != nil {
			return "", fmt.Errorf("cannot read the password: %w", err)
		}
		typed[i] = string(text)
	}
	if typed[0] != typed[1] {
		return "", api.Invalidf("passwords do not match")
	}
	return typed[0], nil
}

// CheckMaster accepts HOST, IP, [IP], HOST:PORT and [IP]:PORT.
func CheckMaster(master string) error {
	bad := func(why string) error {
		return api.Invalidf("invalid master %q: %s", topology.Shorten(master), why).
			WithHint("use an address such as 10.0.0.1, board-1.lan or 10.0.0.1:7443")
	}
	if strings.Contains(master, "/") {
		return bad("must be a host, not a URL")
	}
	host, port := master, ""
	if h, p, err := net.SplitHostPort(master); err == nil {
		host, port = h, p
		if err := settings.CheckPort(port); err != nil {
			return bad(err.Error())
		}
	} else if inner, ok := strings.CutPrefix(master, "["); ok &&
		strings.HasSuffix(inner, "]") && strings.Contains(inner, ":") {
		host = strings.TrimSuffix(inner, "]")
	} else if strings.Count(master, ":") == 1 || strings.ContainsAny(master, "[]") {
		return bad("the port is missing or not a number")
	}
	switch {
	case host == "":
		return bad("the host is missing")
	case len(host) > 253:
		return bad("the host name is longer than 253 characters")
	case net.ParseIP(strings.SplitN(host, "%", 2)[0]) != nil:
		return nil
	case strings.ContainsFunc(host, invalidInHostName):
		return bad("must be an IP address or a host name")
	}
	return nil
}

func invalidInHostName(r rune) bool {
	letter := r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z'
	digit := r >= '0' && r <= '9'
	return !letter && !digit && !strings.ContainsRune("-._", r)
}

// LabelPatch returns a JSON merge patch for labels.
func LabelPatch(set map[string]string, remove []string) map[string]*string {
	patch := map[string]*string{}
	for key, value := range set {
		patch[key] = &value
	}
	for _, key := range remove {
		patch[key] = nil
	}
	return patch
}

// ParseLabels parses KEY=VALUE arguments. If removal is true, it also accepts KEY- to remove a label.
func ParseLabels(list []string, removal bool) (set map[string]string, remove []string, err error) {
	set = map[string]string{}
	for _, w := range list {
		key, value, ok := strings.Cut(w, "=")
		if gone, minus := strings.CutSuffix(w, "-"); !ok && minus && removal {
			if err := topology.ValidateLabel(gone, ""); err != nil {
				return nil, nil, api.Invalidf("%w", err)
			}
			remove = append(remove, gone)
			continue
		}
		if !ok {
			return nil, nil, api.Invalidf("invalid label %q: must be KEY=VALUE", topology.Shorten(w))
		}
		if err := topology.ValidateLabel(key, value); err != nil {
			return nil, nil, api.Invalidf("%w", err)
		}
		if _, twice := set[key]; twice || slices.Contains(remove, key) {
			return nil, nil, api.Invalidf("duplicate label %q", key)
		}
		set[key] = value
	}
	for _, key := range remove {
		if _, both := set[key]; both {
			return nil, nil, api.Invalidf("duplicate label %q", key)
		}
	}
	if err := topology.ValidateLabels(maps.Clone(set)); err != nil {
		return nil, nil, api.Invalidf("%w", err)
	}
	return set, remove, nil
}

// ReadToken reads a token from --token, --token-file or PICCOLO_TOKEN. The file "-" is standard input.
func (a *Session) ReadToken(c *ucli.Context) (string, error) {
	token := c.String("token")
	file := c.String("token-file")
	switch {
	case c.IsSet("token") && c.IsSet("token-file"):
		return "", api.Invalidf("use either --token or --token-file")
	case c.IsSet("token"):
	case file == "-":
		text, err := settings.ReadAll(a.Streams.In, "standard input", maxToken)
		if err != nil {
			return "", api.Invalidf("cannot read the token: %w", err)
		}
		token = string(text)
	case c.IsSet("token-file"):
		text, err := ReadSecret("token", file, maxToken)
		if err != nil {
			return "", err
		}
		token = string(text)
	default:
		token, _ = a.Env.Lookup("PICCOLO_TOKEN")
	}
	token = strings.TrimSpace(textfile.Decode(token)) // "$(cat FILE)" keeps a byte order mark
	switch {
	case token == "":
		return "", api.Invalidf("%w", ErrNoToken).
			WithHint("use --token TOKEN or --token-file FILE (- for standard input), or set PICCOLO_TOKEN")
	case len(token) > maxToken, strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }):
		return "", api.Invalidf("malformed token: must be a single word of letters, digits and dots").
			WithHint("copy the whole token again")
	}
	return token, nil
}

// ReadSecret reads a file that is usually readable only by root.
func ReadSecret(what, file string, limit int64) ([]byte, error) {
	text, err := settings.ReadBounded(file, limit)
	if err == nil {
		return text, nil
	}
	e := api.Invalidf("cannot read the %s: %w", what, err)
	if errors.Is(err, fs.ErrPermission) {
		return nil, e.WithHint("run this as root")
	}
	return nil, e
}

// ErrNoToken means that ReadToken found no token.
var ErrNoToken = errors.New("a token is required")

// maxToken is the maximum size of a token in bytes.
const maxToken = 4096

// ReadText is like ReadFile for a text that Piccolo parses. It returns the text as UTF-8.
func (a *Session) ReadText(path string) ([]byte, error) {
	content, err := a.ReadFile(path)
	return textfile.Decode(content), err
}

// ReadFile reads a file, or stdin for "" and "-". It fails if the content is empty or exceeds workload.MaxFileBytes.
func (a *Session) ReadFile(path string) ([]byte, error) {
	in := a.Streams.In
	if path != "" && path != "-" {
		f, err := os.Open(path)
		if err != nil {
			return nil, api.Invalidf("%w", err)
		}
		defer f.Close()
		in = f
	} else if a.IsTerminal(a.Streams.In) {
		a.Notef("reading from standard input; press Ctrl-D to finish")
	}
	if in == nil {
		return nil, errors.New("standard input is not available")
	}
	content, err := io.ReadAll(io.LimitReader(in, workload.MaxFileBytes+1))
	switch {
	case err != nil:
		return nil, fmt.Errorf("cannot read %s: %w", display.OrDash(path), err)
	case len(content) > workload.MaxFileBytes:
		return nil, api.Invalidf("%s is too large: the limit is %d bytes", display.OrDash(path), workload.MaxFileBytes)
	case len(content) == 0:
		return nil, api.Invalidf("%s is empty", display.OrDash(path))
	}
	return content, nil
}

// YesFlag returns the flag that makes Confirm succeed without a prompt.
func YesFlag() ucli.Flag {
	return &ucli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: "do not prompt for confirmation"}
}

// Confirm prompts for confirmation. Without a terminal, --yes is required.
func (a *Session) Confirm(c *ucli.Context, question string) error {
	if c.Bool("yes") {
		return nil
	}
	if !display.IsTerminal(a.Streams.In) {
		return api.Invalidf("%s: cannot prompt for confirmation without a terminal", c.Command.HelpName).
			WithHint("use --yes to confirm")
	}
	if a.Agrees(c.Context, question) {
		return nil
	}
	a.Notef("Nothing was changed.")
	return ExitCode(1)
}

// Agrees asks a question on the terminal.
func (a *Session) Agrees(ctx context.Context, question string) bool {
	fmt.Fprintf(a.Streams.Err, "%s [y/N] ", question)
	answer := make(chan string, 1)
	go func() { // a terminal read cannot be interrupted
		line, _ := bufio.NewReader(io.LimitReader(a.Streams.In, 64)).ReadString('\n')
		answer <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case reply := <-answer:
		return reply == "y" || reply == "yes"
	case <-ctx.Done():
		a.Notef("")
		return false
	}
}

// TimeFlag parses a time flag. It returns the zero time if the flag is not set.
func (a *Session) TimeFlag(c *ucli.Context, name string) (at time.Time, err error) {
	if text := c.String(name); text != "" {
		if at, err = parseWhen(text, a.Now()); err != nil {
			return at, api.Invalidf("flag --%s: %w", name, err).
				WithHint("use a value such as 10m, 2h, 3d, 2026-03-01T12:00:00Z or \"2026-03-01 12:00\"")
		}
	}
	return at, nil
}

// parseWhen parses an absolute time, or a duration before now.
func parseWhen(text string, now time.Time) (time.Time, error) {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		if n, err := strconv.ParseUint(days, 10, 16); err == nil {
			return now.AddDate(0, 0, -int(n)), nil
		}
	}
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	if t, err := time.Parse(time.RFC3339Nano, text); err == nil {
		return t, nil
	}
	layouts := []string{time.DateTime, "2006-01-02 15:04", "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly}
	for _, layout := range layouts {
		if t, err := time.ParseInLocation(layout, text, time.Local); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("invalid time %q", topology.Shorten(text))
}
