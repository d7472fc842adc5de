package volumebackup

import (
	"cmp"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"time"

	"golang.org/x/crypto/ssh"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/topology/textfile"
)

// Commands returns the subcommands of `piccolo backup` for targets and volumes.
func Commands() []op.Command {
	return []op.Command{{
		Path: "backup target", Usage: "manage the places that backups are sent to",
		Examples: []string{"piccolo backup target ls"},
	}, {
		Path:  "backup target add",
		Args:  "NAME URL",
		Usage: "add an S3 bucket, an SFTP server or a directory as a backup target",
		Help: "The bucket or directory must exist, and is tested first. Every target receives the cluster's backup. " +
			"A volume is backed up once its Compose file says `x-piccolo: {backup: NAME}`. " +
			"The command writes a recovery kit, with which `piccolo restore` brings everything back on new boards. " +
			"For SFTP, the credentials file contains a private key or a password. " +
			"For S3, it has the lines aws_access_key_id=… and aws_secret_access_key=…, " +
			"or is the CSV or JSON file from AWS. AWS_PROFILE selects one of several profiles.",
		Examples: []string{
			"piccolo backup target add nas sftp://backup@nas/srv/piccolo --credentials id_ed25519",
			"piccolo backup target add cloud s3://backups/piccolo --endpoint https://s3.example.com --credentials s3.keys",
			"piccolo backup target add usb /mnt/usb --node board-2",
		},
		Action: op.Custom(runAdd),
	}, {
		Path: "backup target ls", Usage: "list the backup targets",
		Action: op.Table(ListTargets, "No backup targets found.", []string{"NAME", "URL", "ON", "HOST KEY"}, targetRow),
	}, {
		Path: "backup target rm", Args: "NAME", Usage: "remove a backup target, and keep the backups on it",
		Examples: []string{"piccolo backup target rm nas"},
		Action: op.Done(RemoveTarget, "removed", func(name string) string {
			return "Backup target " + name + " removed. The backups on it were kept."
		}),
	}, {
		Path: "backup now", Args: "[VOLUME]", Usage: "back up volumes and the cluster to their targets now",
		Help: "VOLUME is APP/VOLUME, an app, or `cluster`. The default is everything. " +
			"A new backup is made even if nothing has changed.",
		Examples: []string{"piccolo backup now", "piccolo backup now shop/pgdata"},
		Action:   op.Table(Now, "", statusColumns(), statusRow),
	}, {
		Path: "backup status", Usage: "show the state of the scheduled backups",
		Action: op.Custom(runStatus),
	}, {
		Path: "backup archives", Args: "VOLUME", Usage: "list the backups of a volume or of the cluster on a target",
		Help:     "VOLUME is APP/VOLUME or `cluster`. The list includes the backups of deleted volumes of that name.",
		Examples: []string{"piccolo backup archives shop/pgdata", "piccolo backup archives cluster --from nas"},
		Action: op.Table(ListArchives, "No backups found.",
			[]string{"TIME", "CREATED", "SIZE", "ADDED", "FILE", "NOTE"}, archiveRow),
	}, pruneCommand()}
}

func targetRow(t Target) []any {
	return []any{t.Name, t.URL, t.Node + t.Endpoint, t.HostKey}
}

func archiveRow(a Archive) []any {
	var notes []string
	if a.Deleted {
		notes = append(notes, "deleted volume")
	}
	if a.OldKeys != "" {
		notes = append(notes, "old keys, in "+a.OldKeys)
	}
	if a.Inconsistent != "" {
		notes = append(notes, "inconsistent: "+a.Inconsistent)
	}
	return []any{
		a.Time.Local().Format(time.DateTime), a.Time, op.Bytes(a.Bytes), op.Bytes(cmp.Or(a.Added, a.Bytes)), a.Name,
		strings.Join(notes, "; "),
	}
}

func runStatus(ctx context.Context, c op.Doer, _ op.None) (op.Output, error) {
	list, err := ListStatus.Call(ctx, c, op.None{})
	if err != nil {
		return op.Output{}, err
	}
	out := op.Output{
		Value:   list,
		Text:    "No backups are scheduled. To begin, run `piccolo backup target add`.",
		Columns: statusColumns(),
	}
	var lacks []string
	for _, s := range list {
		lacks = append(lacks, s.Lacks...)
		out.Rows = append(out.Rows, statusRow(s))
		if s.pausedLong() {
			out.Footer = append(out.Footer, "", "The backup of "+s.Name+" held up its services for "+s.pause()+". "+
				"With `x-piccolo: {copies: 1}`, a backup needs no pause.")
		}
	}
	if slices.Sort(lacks); len(lacks) > 0 {
		out.Footer = append(out.Footer, "", "The cluster's backup lacks: "+strings.Join(slices.Compact(lacks), ", ")+
			". It has the images that you send with `piccolo image push`.")
	}
	st, _ := api.GetStatus.Call(ctx, c, op.None{}) // the table is useful without it
	if names := append(st.Unprotected, st.Unsaved...); len(names) > 0 {
		out.Footer = append(out.Footer, "", "In no backup: "+strings.Join(names, ", "))
		if len(list) == 0 {
			out.Page = []string{out.Text}
		}
	}
	return out, nil
}

func statusColumns() []string { return []string{"NAME", "TARGET", "BACKED UP", "SIZE", "STATE"} }

func statusRow(s Status) []any {
	state := "ok"
	switch {
	case s.Running:
		state = "running"
	case s.Error != "":
		state = "failed: " + s.Error
	case s.Late:
		state = "overdue"
	case s.Last.IsZero():
		state = "waiting for the first backup"
	case s.Waiting != "":
		state = "waiting: " + s.Waiting
	case s.Changed:
		state = "inconsistent: " + cmp.Or(s.Archive.Inconsistent, "its files changed while they were read")
	case s.Archive.Pause > 0:
		state = "ok, after a pause of " + s.pause()
	}
	var size any = ""
	if s.Archive.Name != "" {
		size = op.Bytes(s.Archive.Bytes)
	} else if s.DiskBytes > 0 {
		size = op.Bytes(s.DiskBytes)
	}
	return []any{s.Name, s.Target, s.Last, size, state}
}

// longPause is the length from which clients are likely to time out.
const longPause = 10 * time.Second

func (s Status) pausedLong() bool { return time.Duration(s.Archive.Pause) >= longPause }

// pause returns the length of the newest archive's pause.
func (s Status) pause() string {
	d := time.Duration(s.Archive.Pause)
	if d < time.Second {
		return max(d, time.Millisecond).Round(time.Millisecond).String()
	}
	return d.Round(100 * time.Millisecond).String()
}

// Access holds the flags that describe how to reach a target.
type Access struct {
	Credentials string `help:"{FILE} with the S3 keys, or the SFTP private key or password (- for standard input)"`
	Endpoint    string `help:"{URL} of the S3 server (default: Amazon's)"`
	Region      string `help:"{REGION} of the S3 bucket"`
	HostKey     string `help:"{FINGERPRINT} that the SFTP server's key must have, as SHA256:…" flag:"host-key"`
}

// Config reads the credentials and returns the configuration of the target at url, without a host key.
func (a Access) Config(url string, stdin io.Reader) (target.Config, error) {
	c := target.Config{URL: url, Endpoint: a.Endpoint, Region: a.Region}
	if remote := c.Kind() == target.S3 || c.Kind() == target.SFTP; remote && a.Credentials == "" {
		return c, api.Invalidf("an %s:// target needs credentials", c.Kind()).WithHint("use --credentials FILE")
	} else if !remote && a.Credentials != "" && c.Validate() == nil {
		return c, api.Invalidf("a directory target takes no credentials")
	} else if !remote {
		return c, c.Validate()
	}
	if a.Credentials != "-" {
		f, err := os.Open(a.Credentials)
		if err != nil { // the argument may be the secret itself
			return c, api.Invalidf("cannot open the credentials file: %w", errors.Unwrap(err))
		}
		defer func() { _ = f.Close() }() // read-only
		stdin = f
	}
	b, err := io.ReadAll(io.LimitReader(stdin, maxConfig+1))
	switch text := textfile.Decode(string(b)); {
	case err != nil:
		return c, api.Invalidf("cannot read the credentials: %w", err)
	case len(b) > maxConfig:
		return c, api.Invalidf("the credentials are too long: the limit is %d bytes", maxConfig)
	case c.Kind() == target.S3:
		if err := c.ReadKeys(text, os.Getenv("AWS_PROFILE")); err != nil {
			return c, api.Invalidf("cannot use the credentials file: %w", err)
		}
	case strings.Contains(text, "-----BEGIN"):
		c.PrivateKey = text
	default:
		if _, _, _, _, err := ssh.ParseAuthorizedKey([]byte(text)); err == nil {
			return c, api.Invalidf("the credentials file is a public key").
				WithHint("use the private key, which has the same name without .pub")
		}
		c.Password = strings.TrimRight(text, "\r\n")
		if strings.Contains(c.Password, "\n") {
			return c, api.Invalidf("the credentials file is neither a private key in OpenSSH format " +
				"nor a password on one line").
				WithHint("use the whole key file, which starts with -----BEGIN")
		}
	}
	return c, c.Validate()
}
