package boardcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/card"
	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology"
)

// cardTTL is longer than the default token lifetime, because a card may be stored or shipped before its first boot.
const cardTTL = 30 * 24 * time.Hour

// cardOutput is the output of `piccolo card -o json`.
type cardOutput struct {
	Dir     string    `json:"dir"`
	System  string    `json:"system"`
	Kind    card.Kind `json:"kind"`
	Version string    `json:"version"`
	Arches  []string  `json:"arches"`
	// Bytes is the total size of the tarballs on the card.
	Bytes    int64  `json:"bytes"`
	Name     string `json:"name,omitempty"`
	Expected bool   `json:"expected"`
	Master   string `json:"master,omitempty"`
	TokenID  string `json:"token_id"`
	// ExpiresAt is zero if the token came from --token-file.
	ExpiresAt time.Time `json:"expires_at,omitzero"`
}

// CardCommand returns `piccolo card`.
func (a *Commands) CardCommand() kit.Command {
	return kit.Command{
		Path:  "card",
		Args:  "BOOT",
		Usage: "prepare an SD card so that its board joins automatically",
		Help: "BOOT is the mount point of the card's FAT partition, as written by Raspberry Pi Imager. " +
			"The Imager's settings are preserved. " +
			"Writes the release, a single-use token for the cluster you are logged in to, " +
			"and a first-boot unit to the card. It is safe to run again.",
		Examples: []string{
			"piccolo card /media/bootfs --name kitchen --label room=kitchen",
			"piccolo card /Volumes/bootfs --expected",
		},
		Flags: append([]ucli.Flag{
			&ucli.StringFlag{Name: "name", Usage: "`NAME` of the node", DefaultText: "the host name"},
			&ucli.StringFlag{Name: "site", Usage: "`SITE` of the node, such as farm; sets the site label"},
			&ucli.StringSliceFlag{Name: "label", Usage: "node label as `KEY=VALUE`; may be repeated"},
			&ucli.StringFlag{Name: "role", Usage: "`ROLE` of the node: sub or master", DefaultText: "sub"},
			&ucli.BoolFlag{
				Name:  "expected",
				Usage: "prepare one image for many cards; admits only the boards listed with \"piccolo node expect\"",
			},
			&ucli.StringFlag{
				Name:        "master",
				Usage:       "`MASTER[:PORT]` that the board tries before mDNS",
				DefaultText: "the master that creates the token",
			},
			&ucli.GenericFlag{
				Name:        "ttl",
				Value:       new(kit.Days),
				Usage:       "`DURATION` until the token expires",
				DefaultText: "30d",
			},
			&ucli.StringFlag{
				Name:  "token-file",
				Usage: "use the join token in `FILE` instead of creating one; - for standard input",
			},
			&ucli.StringFlag{
				Name:        "arch",
				Usage:       "`ARCH` of the card's operating system: " + strings.Join(release.Arches(), ", "),
				DefaultText: "detected",
			},
		}, releaseFlags()...),
		Local: a.prepareCard,
	}
}

func (a *Commands) prepareCard(c *ucli.Context) error {
	join, err := a.cardJoin(c)
	if err != nil {
		return err
	}
	found, err := card.Inspect(c.Args().First())
	if err != nil {
		return err
	}
	if c.IsSet("arch") {
		found.Arches = []string{c.String("arch")}
	}
	set, err := a.openRelease(c)
	if err != nil {
		return err
	}
	plan, err := found.Plan(set)
	if err != nil {
		return err
	}
	answer := cardOutput{
		Dir:      found.Dir,
		System:   found.System,
		Kind:     found.Kind,
		Version:  set.Manifest.Version,
		Arches:   plan.Arches,
		Bytes:    plan.Size,
		Name:     join.Name,
		Expected: join.Expected,
	}
	write := func(join card.Join, token auth.JoinRecord) error {
		a.Step("writing the card")
		if err := plan.Write(join); err != nil {
			return api.Unavailablef("cannot prepare the SD card: %v", err).
				WithHint("check the card and its reader, then try again")
		}
		answer.Master = join.Master
		answer.TokenID = token.ID
		answer.ExpiresAt = token.ExpiresAt
		return nil
	}
	if join.Token == "" {
		err = a.Connect(c, func(conn *client.HTTP) error {
			return a.withCardToken(c, conn, set.Manifest, join, found.Token(), write)
		})
	} else {
		err = withGivenToken(join, write)
	}
	if err != nil {
		return err
	}
	a.cardWarnings(found, answer)
	return a.Print(answer, answer.page)
}

func (a *Commands) cardJoin(c *ucli.Context) (j card.Join, err error) {
	d, err := a.Describe(c)
	if err != nil {
		return j, err
	}
	j = card.Join{
		Name:     d.Name,
		Labels:   d.Labels,
		Role:     topology.Role(c.String("role")),
		Master:   c.String("master"),
		Expected: c.Bool("expected"),
		Now:      a.Now(),
	}
	switch ttl := c.Duration("ttl"); {
	case c.IsSet("role") && !j.Role.Valid():
		return j, api.Invalidf("flag --role: invalid role %q: must be sub or master", topology.Shorten(string(j.Role)))
	case c.IsSet("arch") && !slices.Contains(release.Arches(), c.String("arch")):
		return j, api.Invalidf("flag --arch: invalid architecture %q: must be one of %s",
			topology.Shorten(c.String("arch")), strings.Join(release.Arches(), ", "))
	case j.Expected && j.Name != "":
		return j, api.Invalidf("flags --expected and --name cannot be combined: " +
			"each board gets its name from `piccolo node expect`")
	case j.Expected && j.Role == topology.RoleMaster:
		return j, api.Invalidf("flags --expected and --role master cannot be combined: expected boards join as subs").
			WithHint("run `piccolo node promote` after the board has joined")
	case c.IsSet("ttl") && c.IsSet("token-file"):
		return j, api.Invalidf("flags --ttl and --token-file cannot be combined: an existing token has its own expiry")
	case c.IsSet("ttl") && (ttl < api.MinTokenTTL || ttl > api.MaxTokenTTL):
		return j, api.Invalidf("flag --ttl %s is out of range: must be between 1m and %dd",
			ttl, api.MaxTokenTTL/(24*time.Hour))
	}
	if c.IsSet("master") {
		if err := kit.CheckMaster(j.Master); err != nil {
			return j, err
		}
	}
	if c.IsSet("token-file") {
		j.Token, err = a.ReadToken(c)
	}
	return j, err
}

func withGivenToken(j card.Join, write func(card.Join, auth.JoinRecord) error) error {
	token, err := auth.ParseJoinToken(j.Token)
	if err != nil {
		return err
	}
	j.Token = token.Reveal()
	return write(j, auth.JoinRecord{ID: token.ID})
}

// withCardToken creates a join token on a master and passes it to write. previous is the token already on the card.
func (a *Commands) withCardToken(
	c *ucli.Context,
	conn *client.HTTP,
	m release.Manifest,
	j card.Join,
	previous string,
	write func(card.Join, auth.JoinRecord) error,
) error {
	nodes, err := conn.Nodes(c.Context)
	if err != nil {
		return err
	}
	sameName := func(n topology.Node) bool { return j.Name != "" && n.Called(j.Name) }
	if i := slices.IndexFunc(nodes.Value, sameName); i >= 0 {
		return api.Conflictf("a node named %s already exists", j.Name).
			WithHint("choose another name, or run `piccolo node rm %s` first if this card replaces that node",
				display.Sanitize(nodes.Value[i].Name))
	}
	if i := slices.IndexFunc(nodes.Value, func(n topology.Node) bool { return n.Role == topology.RoleMaster }); i >= 0 {
		master := nodes.Value[i]
		if err := m.CheckMasters(master.Version, master.Format); err != nil {
			return api.Conflictf("%w", err)
		} else if master.Version != m.Version {
			a.Notef("Warning: the card will install piccolo %s, but the masters run %s.",
				display.Sanitize(m.Version), display.Sanitize(master.Version))
		}
	}
	description := "card for " + cmp.Or(j.Name, "one board")
	if j.Expected {
		description = "card for expected boards"
	}
	made, err := conn.CreateToken(c.Context, api.TokenRequest{
		Role:         j.Role,
		TTL:          topology.Duration(cmp.Or(c.Duration("ttl"), cardTTL)),
		Description:  description,
		Once:         !j.Expected,
		ExpectedOnly: j.Expected,
	})
	if err != nil {
		return err
	}
	j.Token = made.Token
	if line := strings.Fields(made.JoinCommand); j.Master == "" && len(line) > 2 && kit.CheckMaster(line[2]) == nil {
		j.Master = line[2]
	}
	if err := write(j, made.JoinRecord); err != nil {
		a.removeCardToken(c, conn, made.ID)
		return err
	}
	old, err := auth.ParseJoinToken(previous)
	if err != nil {
		return nil // the card had no token
	}
	// Keep the old token unless it was issued for this node name: this card may be a copy of one that still needs it.
	tokens, _ := conn.Tokens(c.Context)
	i := slices.IndexFunc(tokens, func(t auth.JoinRecord) bool { return t.ID == old.ID && t.UsedBy == "" })
	if i >= 0 && j.Name != "" && tokens[i].Description == description {
		a.removeCardToken(c, conn, old.ID)
	} else if i >= 0 {
		a.Notef("The card's previous token stays valid for copies of the card. Run `piccolo token rm %s` to revoke it.",
			old.ID)
	}
	return nil
}

func (a *Commands) removeCardToken(c *ucli.Context, conn *client.HTTP, id string) {
	if err := conn.DeleteToken(c.Context, id); err != nil {
		a.Notef("Warning: cannot revoke an unused token; run `piccolo token rm %s` to revoke it (%s)",
			display.Sanitize(id), display.Sanitize(err.Error()))
	}
}

func (a *Commands) cardWarnings(found *card.Card, answer cardOutput) {
	if slices.Contains(found.Arches, "armv6") && !slices.Contains(answer.Arches, "armv6") {
		a.Notef("Warning: the release has no armv6 tarball, so this card will not work in a Raspberry Pi 1, " +
			"Zero or Zero W.")
	}
	if found.NoUser {
		a.Notef("Warning: this card sets up no user. " +
			"The board will join, but you cannot log in to it, and cloud-init will not finish. " +
			"To add one, write the card again with a user in Raspberry Pi Imager.")
	}
	if found.Booted && !answer.Expected {
		a.Notef("Warning: this card has been booted before. " +
			"If it is a copy, its board shares the machine-id and the SSH host keys of the original.")
	} else if found.Booted {
		a.Notef("Warning: this card has been booted before. " +
			"Each copy gets a new machine-id, but all copies share the same SSH host keys. " +
			"Use a freshly written card as the image instead.")
	}
}

func (r cardOutput) page(w io.Writer) {
	mechanisms := map[card.Kind]string{
		card.Firstrun:  "a line in firstrun.sh, started from cmdline.txt",
		card.CloudInit: "cloud-init, via a line in user-data",
		card.Cmdline:   "systemd.run in cmdline.txt",
	}
	token := display.Sanitize(r.TokenID)
	if !r.ExpiresAt.IsZero() {
		use := "single use"
		if r.Expected {
			use = "for expected boards"
		}
		token += ", " + use + ", valid until " + r.ExpiresAt.Local().Format(time.DateTime)
	}
	master := "found by mDNS"
	if r.Master != "" {
		master = display.Sanitize(r.Master) + ", otherwise " + master
	}
	fmt.Fprintf(w, "Found       %s\n", r.System)
	fmt.Fprintf(w, "First boot  %s\n", mechanisms[r.Kind])
	fmt.Fprintf(w, "Piccolo     %s for %s (%s)\n",
		display.Sanitize(r.Version), strings.Join(r.Arches, " and "), display.Size(int64(r.Bytes)))
	fmt.Fprintf(w, "Token       %s\n", token)
	fmt.Fprintf(w, "Master      %s\n\n", master)
	switch {
	case r.Expected:
		fmt.Fprintln(w, "Eject the card and copy it before its first boot. "+
			"Run `piccolo node expect` to name each board.")
	case r.Name != "":
		fmt.Fprintf(w, "Eject the card. When powered on, the board joins as %s.\n", r.Name)
	default:
		fmt.Fprintln(w, "Eject the card. When powered on, the board joins under its host name.")
	}
	fmt.Fprintf(w, "If a board does not appear in `piccolo node ls`, see %s on its card for the reason.\n",
		card.StatusFile)
}
