package appcmd

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/topology"
)

// revisionArg parses arg[i] as a revision of the app arg[0]. It returns 0 if the argument is omitted.
func revisionArg(arg []string, i int) (int, error) {
	revision, err := strconv.Atoi(arg[i])
	if arg[i] != "" && (err != nil || revision < 1) {
		return 0, api.Invalidf("invalid revision %q: run `piccolo app history %s` to list the revisions",
			topology.Shorten(arg[i]), topology.Shorten(arg[0]))
	}
	return revision, nil
}

func appConfig(c *ucli.Context, conn *client.HTTP, arg []string) (api.AppConfig, error) {
	revision, err := revisionArg(arg, 1)
	if err != nil {
		return api.AppConfig{}, err
	}
	return api.GetAppConfig.Call(c.Context, conn, api.AppConfigQuery{App: arg[0], Revision: revision})
}

func appDiff(c *ucli.Context, conn *client.HTTP, arg []string) (api.AppDiff, error) {
	from, fromErr := revisionArg(arg, 1)
	to, toErr := revisionArg(arg, 2)
	if err := cmp.Or(fromErr, toErr); err != nil {
		return api.AppDiff{}, err
	}
	return api.DiffApp.Call(c.Context, conn, api.AppDiffQuery{App: arg[0], From: from, To: to})
}

// rollbackDiff returns the values that a rollback would change.
func rollbackDiff(c *ucli.Context, conn *client.HTTP, arg []string) (api.AppDiff, error) {
	to, err := revisionArg(arg, 1)
	if err != nil {
		return api.AppDiff{}, err
	}
	answer, err := conn.App(c.Context, arg[0])
	if err != nil {
		return api.AppDiff{}, err
	}
	st := answer.Value
	q := api.AppDiffQuery{App: st.Name, From: st.Revision, To: cmp.Or(to, st.Previous), Rollback: true}
	if q.To == 0 {
		return api.AppDiff{}, api.NotFoundf("app %s has no earlier healthy revision", st.Name)
	}
	if st.State != workload.AppPaused {
		q.From = cmp.Or(st.Running, q.From)
	}
	return api.DiffApp.Call(c.Context, conn, q)
}

func (a *Commands) diffPage(w io.Writer, d api.AppDiff) {
	changes := summaryOr(d.Summary, d.Changes)
	fmt.Fprintf(w, "App %s, revision %d to %d. Changed values: %d.\n",
		display.Sanitize(d.App), d.From, d.To, len(changes))
	a.diffLines(w, changes)
	for _, note := range d.Notes {
		fmt.Fprintln(w, display.Sanitize("Note: "+note))
	}
}

// summaryOr returns the summary of a diff, or the diff itself if it has none.
func summaryOr(summary, diff []workload.Difference) []workload.Difference {
	if len(summary) == 0 {
		return diff
	}
	return summary
}

// contentLines names a file with new content, and writes its changed lines.
func (a *Commands) contentLines(w io.Writer, c workload.Difference) {
	fmt.Fprintln(w, a.Paint(display.Yellow, display.Sanitize("~ "+c.Key+": "+c.Content)))
	for line := range strings.Lines(c.Lines) {
		text := "    " + escapeInvisible(strings.TrimSuffix(line, "\n"))
		switch line[0] {
		case '-':
			text = a.Paint(display.Red, text)
		case '+':
			text = a.Paint(display.Green, text)
		}
		fmt.Fprintln(w, text)
	}
}

// escapeInvisible escapes the characters that a terminal would hide or act on, because they may be what has changed.
func escapeInvisible(line string) string {
	var out strings.Builder
	for _, r := range line {
		if r == '\t' || strconv.IsPrint(r) {
			out.WriteRune(r)
		} else {
			out.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		}
	}
	return out.String()
}

func (a *Commands) diffLines(w io.Writer, changes []workload.Difference) {
	for _, c := range changes {
		if c.Content != "" {
			a.contentLines(w, c)
		}
		if c.From != "" {
			fmt.Fprintln(w, a.Paint(display.Red, display.Sanitize("- "+c.Key+": "+c.From)))
		}
		if c.To != "" {
			fmt.Fprintln(w, a.Paint(display.Green, display.Sanitize("+ "+c.Key+": "+c.To)))
		}
	}
}

func revisionsOf(c *ucli.Context, conn *client.HTTP, arg []string) ([]workload.App, error) {
	answer, err := conn.Revisions(c.Context, arg[0])
	return answer.Value, err
}

func (a *Commands) historyPage(w io.Writer, revisions []workload.App) {
	g := &kit.Grid{Session: a.Session, Head: []string{"REVISION", "AGE", "BY", "REASON", "IMAGES", "CHANGES"}}
	for i, r := range revisions {
		var images, keys []string
		for _, s := range r.Services {
			image := s.Spec.Image
			if !a.Wide() {
				image, _, _ = strings.Cut(image[strings.LastIndexByte(image, '/')+1:], "@")
			}
			if !slices.Contains(images, image) {
				images = append(images, image)
			}
		}
		back := 1 + max(0, slices.IndexFunc(revisions[i+1:], func(a workload.App) bool { return !a.Failed }))
		// Earlier revisions may have been deleted.
		if i+back < len(revisions) && revisions[i+back].Revision == r.Revision-back {
			for _, c := range compose.Summary(revisions[i+back], r) {
				key := strings.TrimPrefix(c.Key, "services.")
				if c.Content != "" {
					key += ": " + c.Content
				}
				keys = append(keys, key)
			}
		}
		reason := r.Reason
		list := strings.Join(images, ", ")
		changes := strings.Join(keys, ", ")
		if !a.Wide() {
			reason = clipText(reason, 40)
			list = clipText(list, 40)
			changes = clipText(changes, 60)
		}
		if r.Failed {
			reason += " (failed)"
		}
		g.AddValues(r.Revision, op.Age(r.CreatedAt), r.By, reason, list, changes)
	}
	g.Write(w)
}
