package cli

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
)

// maxExport is the maximum size in bytes of an export to verify.
const maxExport = 64 << 20

func (a *app) auditCommands() []command {
	return []command{{
		path: "audit", usage: "show who changed what",
		examples: []string{"piccolo audit ls --user anna --since 3d", "piccolo audit export > audit.jsonl", "piccolo audit verify"},
	}, {
		path: "audit ls", usage: "list changes and denied requests, oldest first",
		examples: []string{"piccolo audit ls", "piccolo audit ls --user anna --since 3d", "piccolo audit ls --app shop --limit 0"},
		flags: []ucli.Flag{
			&ucli.StringFlag{Name: "user", Usage: "show only entries by `NAME`: a user, a key or root"},
			&ucli.StringFlag{Name: "app", Usage: "show only entries for `APP`"},
			&ucli.StringFlag{Name: "since", Usage: "show entries since `TIME`: relative (10m, 2h, 3d) or absolute (2026-03-01T12:00:00Z)"},
			&ucli.IntFlag{Name: "limit", Value: 100, Usage: "show the newest `N` entries; 0 for all"},
		},
		run: a.listAudit,
	}, {
		path: "audit export", usage: "print all entries with their hashes, one JSON object per line",
		help:     "The cluster keeps the newest 5,000 entries.",
		examples: []string{"piccolo audit export > audit.jsonl"},
		run:      a.exportAudit,
	}, {
		path: "audit verify", args: "[FILE]", usage: "check the audit log for missing or modified entries",
		help:     "With FILE, verifies an export without contacting the cluster. Exits with 1 if verification fails.",
		examples: []string{"piccolo audit verify", "piccolo audit verify audit.jsonl"},
		local:    a.verifyAudit,
	}}
}

func (a *app) listAudit(c *ucli.Context, conn *client.HTTP, _ []string) error {
	since, err := a.timeFlag(c, "since")
	if err != nil {
		return err
	}
	list, err := conn.Audit(c.Context, api.AuditQuery{User: c.String("user"), App: c.String("app"), Since: since, Limit: c.Int("limit")})
	if err != nil {
		return err
	}
	g := &grid{app: a, head: []string{"ENTRY", "TIME", "USER", "FROM", "OPERATION", "RESOURCE", "OUTCOME"}}
	for _, e := range list {
		number := ""
		if e.Sequence > 0 {
			number = strconv.FormatUint(e.Sequence, 10)
		}
		g.add(number, e.At.Local().Format(time.DateTime), e.Principal, e.From, cmp.Or(e.Operation, e.Action), e.Resource, e.Outcome)
	}
	if len(list) > 0 && len(list) == c.Int("limit") {
		defer a.notef("Showing the newest %d entries. Use --limit 0 to list all.", len(list))
	}
	return a.printTable(list, g, "No matching audit entries found.")
}

func (a *app) exportAudit(c *ucli.Context, conn *client.HTTP, _ []string) error {
	list, err := conn.Audit(c.Context, api.AuditQuery{})
	if err != nil {
		return err
	}
	out := bufio.NewWriter(a.streams.Out)
	for _, e := range list {
		if err := encodeJSON(out, e, ""); err != nil {
			return err
		}
	}
	return out.Flush()
}

func (a *app) verifyAudit(c *ucli.Context) error {
	if c.Args().First() != "" {
		v, err := verifyExport(c.Args().First())
		if err != nil {
			return api.Invalidf("cannot read export: %w", err)
		}
		return a.printVerdict(v)
	}
	return a.connect(c, func(conn *client.HTTP) error {
		v, err := conn.VerifyAudit(c.Context)
		if err != nil {
			return err
		}
		return a.printVerdict(v)
	})
}

// verifyExport assumes that the file contains the whole hash chain. The user can confirm that from the printed hash.
func verifyExport(file string) (auth.AuditVerdict, error) {
	text, err := readBounded(file, maxExport)
	if err != nil {
		return auth.AuditVerdict{}, err
	}
	var entries []auth.AuditEntry
	var head auth.AuditHead
	number := 0
	for line := range bytes.Lines(bytes.TrimPrefix(text, []byte("\ufeff"))) {
		var e auth.AuditEntry
		if number++; len(bytes.TrimSpace(line)) == 0 {
			continue
		}
		if json.Unmarshal(line, &e) != nil || e.Outcome == "" {
			return auth.AuditVerdict{}, fmt.Errorf("%s: line %d is not an entry from `piccolo audit export`", file, number)
		}
		if entries = append(entries, e); e.Sequence > head.Last {
			head = auth.AuditHead{First: cmp.Or(head.First, e.Sequence), Last: e.Sequence, Hash: e.Hash}
		}
	}
	if len(entries) == 0 {
		return auth.AuditVerdict{}, fmt.Errorf("%s is empty", file)
	}
	return head.Verify(entries), nil
}

func (a *app) printVerdict(v auth.AuditVerdict) error {
	err := a.print(v, func(w io.Writer) {
		for _, problem := range v.Problems {
			fmt.Fprintln(w, sanitize(problem))
		}
		switch {
		case len(v.Problems) > 0:
		case v.Last == 0:
			fmt.Fprintln(w, "The audit log has no numbered entries yet.")
		default:
			fmt.Fprintf(w, "Entries %d to %d are intact. The hash of the last entry is %s.\n", v.First, v.Last, sanitize(v.Hash))
		}
	})
	if err == nil && len(v.Problems) > 0 {
		return errors.New("audit log failed verification")
	}
	return err
}
