package clustercmd

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strconv"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
)

// maxExport is the maximum size in bytes of an export to verify.
const maxExport = 64 << 20

// AuditCommands returns the commands below `piccolo audit`.
func (a *Commands) AuditCommands() []kit.Command {
	return []kit.Command{{
		Path:  "audit",
		Usage: "show who changed what",
		Examples: []string{
			"piccolo audit ls --user anna --since 3d",
			"piccolo audit export > audit.jsonl",
			"piccolo audit verify",
		},
	}, {
		Path:  "audit ls",
		Usage: "list changes and denied requests, oldest first",
		Examples: []string{
			"piccolo audit ls",
			"piccolo audit ls --user anna --since 3d",
			"piccolo audit ls --app shop --limit 0",
		},
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "user", Usage: "show only entries by `NAME`: a user, a key or root"},
			&ucli.StringFlag{Name: "app", Usage: "show only entries for `APP`"},
			&ucli.StringFlag{
				Name:  "since",
				Usage: "show entries since `TIME`: relative (10m, 2h, 3d) or absolute (2026-03-01T12:00:00Z)",
			},
			&ucli.IntFlag{Name: "limit", Value: 100, Usage: "show the newest `N` entries; 0 for all"},
		},
		Run: a.listAudit,
	}, {
		Path:     "audit export",
		Usage:    "print all entries with their hashes, one JSON object per line",
		Help:     "The cluster keeps the newest 5,000 entries.",
		Examples: []string{"piccolo audit export > audit.jsonl"},
		Run:      a.exportAudit,
	}, {
		Path:     "audit verify",
		Args:     "[FILE]",
		Usage:    "check the audit log for missing or modified entries",
		Help:     "With FILE, verifies an export without contacting the cluster. Exits with 1 if verification fails.",
		Examples: []string{"piccolo audit verify", "piccolo audit verify audit.jsonl"},
		Local:    a.verifyAudit,
	}}
}

func (a *Commands) listAudit(c *ucli.Context, conn *client.HTTP, _ []string) error {
	since, err := a.TimeFlag(c, "since")
	if err != nil {
		return err
	}
	list, err := conn.Audit(c.Context, api.AuditQuery{
		User:  c.String("user"),
		App:   c.String("app"),
		Since: since,
		Limit: c.Int("limit"),
	})
	if err != nil {
		return err
	}
	g := &kit.Grid{
		Session: a.Session,
		Head:    []string{"ENTRY", "TIME", "USER", "FROM", "OPERATION", "RESOURCE", "OUTCOME"},
	}
	for _, e := range list {
		number := ""
		if e.Sequence > 0 {
			number = strconv.FormatUint(e.Sequence, 10)
		}
		when := e.At.Local().Format(time.DateTime)
		g.Add(number, when, e.Principal, e.From, cmp.Or(e.Operation, e.Action), e.Resource, e.Outcome)
	}
	if len(list) > 0 && len(list) == c.Int("limit") {
		defer a.Notef("Showing the newest %d entries. Use --limit 0 to list all.", len(list))
	}
	return a.PrintTable(list, g, "No matching audit entries found.")
}

func (a *Commands) exportAudit(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.Audit(c.Context, api.AuditQuery{})
	if err != nil {
		return err
	}
	out := bufio.NewWriter(a.Streams.Out)
	for _, e := range list {
		if err := display.EncodeJSON(out, e, ""); err != nil {
			return err
		}
	}
	return out.Flush()
}

func (a *Commands) verifyAudit(c *ucli.Context) error {
	if c.Args().First() != "" {
		v, err := VerifyExport(c.Args().First())
		if err != nil {
			return api.Invalidf("cannot read export: %w", err)
		}
		return a.printVerdict(v)
	}
	return a.Connect(c, func(conn *client.HTTP) error {
		v, err := conn.VerifyAudit(c.Context)
		if err != nil {
			return err
		}
		return a.printVerdict(v)
	})
}

// VerifyExport assumes that the file contains the whole hash chain. The user can confirm that from the printed hash.
func VerifyExport(file string) (auth.AuditVerdict, error) {
	text, err := settings.ReadBounded(file, maxExport)
	if err != nil {
		return auth.AuditVerdict{}, err
	}
	var entries []auth.AuditEntry
	var head auth.AuditHead
	number := 0
	for line := range bytes.Lines(text) {
		var e auth.AuditEntry
		number++
		if len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		if json.Unmarshal(line, &e) != nil || e.Outcome == "" {
			return auth.AuditVerdict{}, fmt.Errorf("%s: line %d is not an entry from `piccolo audit export`",
				file, number)
		}
		entries = append(entries, e)
		if e.Sequence > head.Last {
			head = auth.AuditHead{First: cmp.Or(head.First, e.Sequence), Last: e.Sequence, Hash: e.Hash}
		}
	}
	if len(entries) == 0 {
		return auth.AuditVerdict{}, fmt.Errorf("%s is empty", file)
	}
	return head.Verify(entries), nil
}

func (a *Commands) printVerdict(v auth.AuditVerdict) error {
	err := a.Print(v, func(w io.Writer) {
		for _, problem := range v.Problems {
			fmt.Fprintln(w, display.Sanitize(problem))
		}
		switch {
		case len(v.Problems) > 0:
		case v.Last == 0:
			fmt.Fprintln(w, "The audit log has no numbered entries yet.")
		default:
			fmt.Fprintf(w, "Entries %d to %d are intact. The hash of the last entry is %s.\n",
				v.First, v.Last, display.Sanitize(v.Hash))
		}
	})
	if err == nil && len(v.Problems) > 0 {
		return errors.New("audit log failed verification")
	}
	return err
}
