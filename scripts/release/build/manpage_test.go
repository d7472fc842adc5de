package main

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/release"
)

func TestManPageHasEachCommandOnceAndEscapesItsHelp(t *testing.T) {
	texts := map[string]string{
		"":        "Usage: piccolo\n\nDeploy apps:\n  app, ps   manage apps\n\nOther commands: version\n",
		"app":     "COMMANDS:\n   ls, list  list the apps\n\nOPTIONS:\n   --help, -h  show help\n",
		"app ls":  "NAME:\n   piccolo app ls - list the apps\n\nOPTIONS:\n   --all, -a  also stopped ones\n",
		"ps":      "DESCRIPTION:\n   .env is read…\n\n   Examples:\n     piccolo ps  # 'a\\b'\n",
		"version": "USAGE:\n   piccolo version\n",
	}
	page, err := manPage(release.Manifest{Version: "1.2.3"}, func(command string) (string, error) {
		text, ok := texts[command]
		if !ok {
			return "", fmt.Errorf("unknown command %q", command)
		}
		return text, nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range []string{
		`"piccolo 1.2.3"`,
		".SS piccolo app ls\nlist the apps\n",
		".SS piccolo version\n",
		`\fB\-\-all, \-a\fR`,
		`\&.env is read\[u2026]`,
		`piccolo ps  # \(aqa\eb\(aq`,
	} {
		if got := strings.Count(string(page), part); got != 1 {
			t.Errorf("got %q %d times, want once in:\n%s", part, got, page)
		}
	}
}
