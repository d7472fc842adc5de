package cli

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	ucli "github.com/urfave/cli/v2"
)

// commandsIn returns the command lines between backquotes.
func commandsIn(text string) (lines [][]string) {
	for _, found := range regexp.MustCompile("`piccolo ([^`\n]+)`").FindAllStringSubmatch(text, -1) {
		line, _, _ := strings.Cut(found[1], " <") // a shell redirection
		lines = append(lines, append([]string{"piccolo"}, strings.Fields(line)...))
	}
	return lines
}

// commandOf returns the command that a line runs.
func commandOf(t *testing.T, line []string) *ucli.Command {
	t.Helper()
	var found *ucli.Command
	commands := testProgram().Commands
	for _, word := range line[1:] {
		for _, c := range commands {
			if c.HasName(word) {
				found = c
			}
		}
		if found == nil || !found.HasName(word) {
			break
		}
		commands = found.Subcommands
	}
	return found
}

// Every hint for another tool's command names commands that exist.
func TestEquivalentHintsNameExistingCommands(t *testing.T) {
	t.Parallel()
	for typed, hint := range equivalents() {
		words := strings.Fields(typed)
		if _, err := arrange(testProgram(), slices.Concat([]string{"piccolo"}, words, []string{"-x", "shop"})); err == nil {
			t.Errorf("%s is a command, so the hint %q is never shown", typed, hint)
		} else if !strings.Contains(err.Error(), hint) {
			t.Errorf("%s: %v, want %s", typed, err, hint)
		}
		for _, line := range commandsIn(hint) {
			if _, err := arrange(testProgram(), line); err != nil {
				t.Errorf("%s leads to %s: %v", typed, strings.Join(line, " "), err)
			}
		}
	}
}

// Common Docker Compose flags are accepted.
func TestComposeFlagsAreAccepted(t *testing.T) {
	t.Parallel()
	for _, typed := range []string{"up -d --remove-orphans", "up --build -d", "down --remove-orphans shop", "exec -T db true"} {
		if _, err := arrange(testProgram(), append([]string{"piccolo"}, strings.Fields(typed)...)); err != nil {
			t.Errorf("%s is rejected: %v", typed, err)
		}
	}
}

// A typo never leads to the suggestion of a destructive command.
func TestNoDestructiveSuggestions(t *testing.T) {
	t.Parallel()
	guess := regexp.MustCompile(`did you mean "([^"]+)"`)
	var visit func(path []string, commands []*ucli.Command)
	visit = func(path []string, commands []*ucli.Command) {
		for _, c := range commands {
			here := append(path[:len(path):len(path)], c.Name)
			for i := range c.Name {
				slip := append(path[:len(path):len(path)], c.Name[:i]+c.Name[i+1:]+"x")
				_, err := arrange(testProgram(), slip)
				if err == nil {
					continue
				}
				if found := guess.FindStringSubmatch(err.Error()); found != nil && destructive(commandOf(t, append(path[:len(path):len(path)], found[1]))) {
					t.Errorf("the typo %s suggests a destructive command: %v", strings.Join(slip, " "), err)
				}
			}
			asksOnlyInAConflict := c.Name == "plan" || c.Name == "deploy"
			for _, f := range c.Flags {
				if f.Names()[0] == "yes" && !destructive(c) && !asksOnlyInAConflict {
					t.Errorf("%s asks before it acts, and is no destructive command", strings.Join(here, " "))
				}
			}
			visit(here, c.Subcommands)
		}
	}
	visit([]string{"piccolo"}, testProgram().Commands)
}

// TestCommandsPage checks that docs/commands.md lists every command, and that its command lines parse.
func TestCommandsPage(t *testing.T) {
	t.Parallel()
	const file = "../../docs/commands.md"
	old, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	table := "| Command | Purpose |\n|---|---|\n"
	var list func(path string, commands []*ucli.Command)
	list = func(path string, commands []*ucli.Command) {
		for _, c := range commands {
			if c.Action != nil && !c.Hidden && c.Category == "" {
				line := strings.ReplaceAll(strings.TrimSpace(path+c.Name+" "+c.ArgsUsage), "|", `\|`)
				table += "| `" + line + "` | " + strings.ToUpper(c.Usage[:1]) + c.Usage[1:] + " |\n"
			}
			list(path+c.Name+" ", c.Subcommands)
		}
	}
	list("", testProgram().Commands)
	head, rest, _ := strings.Cut(string(old), "-update -->\n")
	page := head + "-update -->\n\n" + table + "\n" + rest[max(strings.Index(rest, "<!-- End"), 0):]
	if *update {
		if err := os.WriteFile(file, []byte(page), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if page != string(old) {
		t.Error("docs/commands.md is out of date; run: go test ./node/cli -run TestCommandsPage -update")
	}
	for _, line := range commandsIn(page) {
		if _, err := arrange(testProgram(), line); err != nil {
			t.Errorf("the documented command %s is rejected: %v", strings.Join(line, " "), err)
		}
	}
}

// TestEveryCommandHasValidExamples checks that every command has help and that its examples parse.
func TestEveryCommandHasValidExamples(t *testing.T) {
	t.Parallel()
	program, example := testProgram(), regexp.MustCompile(`(?m)(?:^|[ (])(piccolo [^|<>&#)\n]+)`)
	var check func(commands []*ucli.Command)
	check = func(commands []*ucli.Command) {
		for _, c := range commands {
			_, examples, _ := strings.Cut(c.Description, "Examples:")
			if c.Usage == "" || !strings.Contains(examples, " "+c.Name) {
				t.Errorf("%s has no usage or no example: %q", c.Name, c.Description)
			}
			for _, line := range example.FindAllStringSubmatch(examples, -1) {
				if _, err := arrange(program, strings.Fields(line[1])); err != nil {
					t.Errorf("the example %s is rejected: %v", line[1], err)
				}
			}
			check(c.Subcommands)
		}
	}
	check(program.Commands)
}

// A unique service name needs no app, except for commands that change the whole app.
func TestUniqueServiceNameNeedsNoApp(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		line string
		only bool
		code int
		want string
	}{
		{"restart web -d", true, 0, "restart shop {\"services\":[\"web\"]}"},
		{"restart shop/web -d", false, 0, "restart shop {\"services\":[\"web\"]}"},
		{"restart web -d", false, 4, "apps blog, shop each have a service named web"},
		{"restart nothing -d", true, 3, `there is no app "nothing"`},
		{"scale web=3 -d", true, 0, "scale shop {\"web\":3}"},
		{"scale web=3 -d", false, 4, "as in blog/web"},
		{"scale shop/web=3 -d", false, 0, "scale shop {\"web\":3}"},
		{"stop web", true, 0, "Stopping web of app shop"},
		{"stop shop/web", false, 0, "Stopping web of app shop"},
		{"stop shop/", false, 2, "invalid service"},
		{"stop shop/web blog/web", false, 2, "only one app"},
		{"start web", false, 4, "as in blog/web"},
		{"ps web", false, 4, "as in blog/web"},
		{"cp web:/etc/hosts .", false, 4, "as in blog/web"},
		{"port-forward web 0:80", false, 4, "as in blog/web"},
		{"logs shop/web wbe", false, 3, "has no service"},
		{"rollback web", true, 3, "web is a service of app shop"},
		{"down shop -v", true, 2, "piccolo does not delete volumes"},
		{"down", true, 2, "APP is missing"},
	} {
		b := newBench(t)
		b.daemon.single = tc.only
		b.serve()
		code := b.do(t.Context(), strings.Fields(tc.line)...)
		printed := b.out.String() + b.err.String()
		for len(b.daemon.last) > 0 {
			printed += <-b.daemon.last
		}
		if code != tc.code || !strings.Contains(printed, tc.want) {
			t.Errorf("%s: exit code %d, want %d and %q:\n%s", tc.line, code, tc.code, tc.want, printed)
		}
	}
}
