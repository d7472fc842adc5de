package clustercmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"
	"go.yaml.in/yaml/v4"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/feature/clusters"
	"piccolo.io/piccolo/node/workload/rule"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// TopologyCommands returns the commands below `piccolo topology`.
func (a *Commands) TopologyCommands() []kit.Command {
	return []kit.Command{{
		Path:     "topology",
		Usage:    "show and change the cluster configuration",
		Examples: []string{"piccolo topology show -o yaml > cluster.yaml", "piccolo topology apply -f cluster.yaml"},
	}, {
		Path:  "topology show",
		Usage: "show the configuration, sites, nodes and the queried node's links",
		Help:  "Use -o dot to write a Graphviz graph.",
		Examples: []string{"piccolo topology show", "piccolo topology show -o yaml",
			"piccolo topology show -o dot | dot -Tsvg > cluster.svg"},
		Flags: []ucli.Flag{
			kit.StaleFlag(),
			&ucli.BoolFlag{
				Name:  "all",
				Usage: "with -o json or yaml, include sites, links and child clusters (not accepted by apply)",
			},
		},
		Run: a.showTopology,
	}, {
		Path:  "topology apply",
		Args:  "[FILE]",
		Usage: "set the cluster's name and configuration from a file",
		Help: "The file is YAML or JSON, as printed by `topology show -o yaml`. " +
			"If it contains a revision, the command fails when the cluster has changed since then. " +
			"The node lists in the file are ignored; use `piccolo join` and `piccolo leave` to add and remove nodes.",
		Examples: []string{"piccolo topology apply cluster.yaml --dry-run", "piccolo topology apply cluster.yaml",
			"piccolo topology apply -f - < cluster.json"},
		Flags: []ucli.Flag{
			&ucli.StringFlag{Name: "file", Aliases: []string{"f"}, Usage: "`FILE` to apply; - for standard input"},
			&ucli.BoolFlag{Name: "dry-run", Usage: "validate the file and show what would change"},
		},
		Local: a.applyTopology,
	}}
}

func (a *Commands) showTopology(c *ucli.Context, conn *client.HTTP, _ []string) error {
	t, err := kit.ReadState(a.Session, c, conn, (*client.HTTP).Topology)
	if err != nil {
		return err
	}
	// Keep the output valid as input for apply.
	if slices.Contains([]string{"json", "yaml"}, a.Format()) && !c.Bool("all") {
		return a.Print(t.Value, nil)
	}
	nodes, err := conn.Stale().Nodes(c.Context)
	if err != nil {
		return err
	}
	m := siteMap{cluster: t.Value, nodes: nodes.Value, leader: a.leader(c, conn, nodes.Value)}
	if len(m.nodes) > 1 {
		links, err := conn.NetworkLinks(c.Context)
		if err != nil {
			a.Notef("Cannot get the links: %s", display.Sanitize(err.Error()))
		}
		m.links = links.Value
	}
	if len(t.Value.ChildClusters) > 0 {
		related, err := conn.Clusters(c.Context)
		if err != nil {
			a.Notef("Cannot list the child clusters: %s", display.Sanitize(err.Error()))
		}
		m.children = related.Children
	}
	return a.Print(m.document(), func(w io.Writer) {
		if a.Format() == kit.FormatDot {
			m.dot(w)
			return
		}
		topologyPage(w, t.Value)
		fmt.Fprintln(w)
		m.draw(a, w)
		if len(m.children) > 0 {
			fmt.Fprintln(w, "\nChild clusters:")
			a.WriteOutput(w, clusters.Table(m.children))
		}
	})
}

func topologyPage(w io.Writer, t topology.ClusterTopology) {
	line := func(name, value string) { fmt.Fprintf(w, "%-12s %s\n", name, display.OrDash(display.Sanitize(value))) }
	line("Name", t.Name)
	line("ID", t.ID)
	line("Type", string(t.Type))
	line("Masters", strings.Join(t.MasterNodes, ", "))
	line("Subs", strings.Join(t.SubNodes, ", "))
	if t.ParentCluster != "" {
		line("Parent", t.ParentCluster)
	}
	line("Heartbeat", "every "+time.Duration(t.Config.HeartbeatInterval).String())
	line("Log level", t.Config.LogLevel)
	line("Approval", string(t.Config.Approval))
	if t.Config.Masters > 0 {
		line("Self-repair", fmt.Sprintf("keeps %d masters, replaces a lost master after %s",
			t.Config.Masters, t.Config.ReplacesAfter()))
	}
	if t.Config.Rebalance != "" {
		line("Rebalance", t.Config.Rebalance)
	}
	if r := t.Config.Reboot; r.At != "" {
		line("Reboot", fmt.Sprintf("at %s (%s), if a node needs it", r.At, cmp.Or(r.Timezone, "UTC")))
	}
	if t.Config.TrustedOrigins != "" {
		line("Origins", t.Config.TrustedOrigins)
	}
	if t.Config.ACMEDirectory != "" {
		line("ACME", t.Config.ACMEDirectory)
	}
	if d := t.Config.ACMEDNS; d.Provider != "" {
		line("ACME DNS", fmt.Sprintf("%s at %s, with secret %s", d.Zones, cmp.Or(d.Server, d.Provider), d.Secret))
	}
	if t.Config.LogStorage != "" {
		line("Log storage", t.Config.LogStorage)
	}
	if t.Config.Logs.To != "" {
		line("Logs", t.Config.Logs.String())
	}
	if t.Revision != 0 {
		line("Revision", fmt.Sprint(t.Revision))
	}
}

func (a *Commands) applyTopology(c *ucli.Context) error {
	file := cmp.Or(c.String("file"), c.Args().First())
	if c.Args().First() != "" && c.IsSet("file") {
		return api.Invalidf("%s: argument %s and --file cannot be combined",
			c.Command.HelpName, topology.Shorten(c.Args().First()))
	}
	if file == "" {
		return api.Invalidf("%s: --file is missing", c.Command.HelpName).WithHint("see: %s --help", c.Command.HelpName)
	}
	var text []byte
	var err error
	if file == "-" {
		file = "standard input"
		text, err = settings.ReadAll(a.Streams.In, file, settings.MaxFile)
	} else {
		text, err = settings.ReadBounded(file, settings.MaxFile)
	}
	if err != nil {
		return api.Invalidf("cannot read topology: %w", err)
	}
	t, err := ParseTopology(file, text)
	if err != nil {
		return err
	}
	return a.Connect(c, func(conn *client.HTTP) error {
		if c.Bool("dry-run") {
			return a.compareTopology(c.Context, conn, t)
		}
		t, err := conn.PutTopology(c.Context, t)
		if err != nil {
			return err
		}
		return a.PrintLine(t, "Cluster %s is at revision %d.\n", t.Name, t.Revision)
	})
}

// compareTopology prints the changes that applying t would make.
func (a *Commands) compareTopology(ctx context.Context, conn *client.HTTP, t topology.ClusterTopology) error {
	answer, err := conn.Topology(ctx)
	if err != nil {
		return err
	}
	now := answer.Value
	switch {
	case t.ID != "" && t.ID != now.ID:
		return api.Invalidf("ID %q does not match this cluster's ID %s", topology.Shorten(t.ID), now.ID)
	case t.Revision != 0 && t.Revision != now.Revision:
		return api.Conflictf("the cluster has changed since revision %d: the current revision is %d",
			t.Revision, now.Revision).
			WithHint("run `piccolo topology show -o yaml` to get the current configuration")
	}
	t.ID = now.ID
	t.MasterNodes = now.MasterNodes
	t.SubNodes = now.SubNodes
	t.Revision = now.Revision
	return a.Print(t, func(w io.Writer) {
		var page bytes.Buffer
		topologyPage(&page, now)
		before := slices.Collect(strings.Lines(page.String()))
		page.Reset()
		topologyPage(&page, t)
		after := slices.Collect(strings.Lines(page.String()))
		if slices.Equal(before, after) {
			fmt.Fprintln(w, "Nothing would change.")
		}
		for _, line := range before {
			if !slices.Contains(after, line) {
				fmt.Fprint(w, "- ", line)
			}
		}
		for _, line := range after {
			if !slices.Contains(before, line) {
				fmt.Fprint(w, "+ ", line)
			}
		}
	})
}

// ParseTopology parses YAML or JSON and rejects unknown fields. It drops the node lists, which are read-only.
func ParseTopology(file string, text []byte) (t topology.ClusterTopology, err error) {
	var doc yaml.Node
	var fields map[string]any
	if err := yaml.Unmarshal(text, &doc); err != nil {
		return t, api.Invalidf("cannot read topology: %w", settings.YamlError(file, text, err))
	}
	if err := doc.Decode(&fields); len(doc.Content) > 0 && err != nil {
		return t, api.Invalidf("cannot read topology %s: %w", file, err)
	}
	if len(fields) == 0 {
		return t, api.Invalidf("cannot read topology %s: the file is empty", file)
	}
	j, err := json.Marshal(fields)
	if err != nil {
		return t, api.Invalidf("cannot read topology %s: %w", file, err)
	}
	d := json.NewDecoder(bytes.NewReader(j))
	d.DisallowUnknownFields()
	if err := d.Decode(&t); err != nil {
		return t, api.Invalidf("cannot read topology %s: %s", file, fieldError(&doc, err))
	}
	t.MasterNodes, t.SubNodes = nil, nil
	_, err = rule.ForReboots(t.Config.Reboot)
	if err := cmp.Or(t.Validate(), err); err != nil {
		invalid := api.Invalidf("invalid topology %s: %w", file, err)
		if t.Name == "" || t.Type == "" {
			return t, invalid.WithHint("the file replaces all settings: " +
				"edit the output of `piccolo topology show -o yaml`")
		}
		return t, invalid
	}
	return t, nil
}

var unknownField = lean.Regexp(`unknown field "(.*)"$`)

// fieldError formats a decoding error, adding the line number of an unknown field.
func fieldError(doc *yaml.Node, err error) string {
	text := strings.TrimPrefix(err.Error(), "json: ")
	if m := unknownField.FindStringSubmatch(text); m != nil {
		if line := keyOf(doc, m[1]); line > 0 {
			return fmt.Sprintf("line %d: %s", line, text)
		}
	}
	return text
}

// keyOf returns the first line that contains key, or 0 if there is none.
func keyOf(n *yaml.Node, key string) int {
	for i, inner := range n.Content {
		if n.Kind == yaml.MappingNode && i%2 == 0 {
			if inner.Value == key {
				return inner.Line
			}
			continue
		}
		if line := keyOf(inner, key); line > 0 {
			return line
		}
	}
	return 0
}
