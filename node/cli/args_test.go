package cli

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	ucli "github.com/urfave/cli/v2"
	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/kit"
)

func testProgram() *ucli.App {
	return newApp(Streams{In: strings.NewReader(""), Out: io.Discard, Err: io.Discard}, Environment{Build: Build{Version: "v1"}}).program()
}

func TestArrangePutsFlagsBeforeArguments(t *testing.T) {
	for _, tc := range []struct{ name, in, want string }{
		{"bool with value", "node rm board-2 --yes=false", "node rm --yes=false -- board-2"},
		{"value like a command", "node label x a=b --output json", "--output json node label -- x a=b"},
		{"nothing is a flag after --", "node show -- --help", "node show -- --help"},
		{"-- alone", "node ls --", "node ls"},
		{"second -- is a word", "node label x -- a=b -- c=d", "node label -- x a=b -- c=d"},
		{"a dash alone is a word", "node show -", "node show -- -"},
		{"a value glued to its flag", "node ls -ojson", "-o json node ls"},
		{"a local one", "topology apply -fx.yaml", "topology apply -f x.yaml"},
		{"help as a word", "node help", "node --help"},
		{"help as the first word", "help node rm", "node rm --help"},
		{"help as an argument", "node show help", "node show -- help"},
		{"help after an argument", "join m --help", "join --help"},
		{"help turned off", "join m --help=false", "join --help=false -- m"},
		{"help before the command", "--help node", "node --help"},
		{"a parent's flag", "upgrade --watch 5s --dry-run ssh pi@b", "upgrade ssh --watch 5s --dry-run -- pi@b"},
		{"empty word", "node show", "node show"},
		{"a program's own flags", "exec -u root shop/web -i sed -i s/a/b/ -o json", "exec -u root -i -- shop/web sed -i s/a/b/ -o json"},
		{"a program after --", "exec shop/web -it -- sh -i", "exec -i -t -- shop/web sh -i"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			got, err := arrange(testProgram(), append([]string{"piccolo"}, strings.Fields(tc.in)...))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(append([]string{"piccolo"}, strings.Fields(tc.want)...), got); diff != "" {
				t.Errorf("(-want +got)\n%s", diff)
			}
		})
	}
}

func TestArrangeRejectsInvalidLines(t *testing.T) {
	for in, want := range map[string]string{
		"joni m":                           `unknown command "joni" for "piccolo" (did you mean "join"? Otherwise see: piccolo --help)`,
		"node lss":                         `unknown command "lss" for "piccolo node" (did you mean "ls"? Otherwise see: piccolo node --help)`,
		"-- status":                        `unknown command "status" for "piccolo"`,
		"join m --tokne=secret":            `unknown flag "--tokne" for "piccolo join" (did you mean --token?`,
		"join m --token":                   `flag --token needs a value`,
		"status --token x":                 `unknown flag "--token" for "piccolo status"`,
		"--token x join m":                 `unknown flag "--token" for "piccolo"`,
		"upgrade resume --dry-run":         `unknown flag "--dry-run" for "piccolo upgrade resume"`,
		"upgrade --except b back":          `unknown flag "--except" for "piccolo upgrade back"`,
		"ps -ajson":                        `unknown flag "-ajson" for "piccolo ps"`,
		"qqqqqqqq":                         `unknown command "qqqqqqqq" for "piccolo" (see: piccolo --help)`,
		"node " + strings.Repeat("é", 300): `unknown command "` + strings.Repeat("é", 40) + `…" for "piccolo node"`,
	} {
		_, err := arrange(testProgram(), append([]string{"piccolo"}, strings.Fields(in)...))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %s", in, err, want)
			continue
		}
		if kit.Classify(err).Kind != api.KindInvalid {
			t.Errorf("%s: kind %s", in, kit.Classify(err).Kind)
		}
		if strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: the error reveals the value of an unknown flag: %v", in, err)
		}
	}
}

// Each flag of any command is tried with every other command. A command accepts only its own flags and the settings
// that it uses.
func TestEveryCommandRejectsTheFlagsThatItDoesNotUse(t *testing.T) {
	t.Parallel()
	program := testProgram()
	commands := map[string]*ucli.Command{}
	names := map[string]bool{"v": true, "version": true, "no-such-flag": true}
	var collect func(path string, flags []ucli.Flag, below []*ucli.Command)
	collect = func(path string, flags []ucli.Flag, below []*ucli.Command) {
		for _, f := range flags {
			for _, name := range f.Names() {
				names[name] = true
			}
		}
		for _, c := range below {
			if !c.Hidden {
				commands[path+c.Name] = c
				collect(path+c.Name+" ", c.Flags, c.Subcommands)
			}
		}
	}
	collect("", program.Flags, program.Commands)
	for path, c := range commands {
		known := strings.Fields("config data-dir run-dir server cluster output o")
		for _, f := range c.Flags {
			known = append(known, f.Names()...)
		}
		if strings.Contains(c.CustomHelpTemplate, "NODE OPTIONS") {
			for _, f := range program.Flags {
				known = append(known, f.Names()...)
			}
		}
		if path == "run" {
			for _, f := range commands["app run"].Flags {
				known = append(known, f.Names()...)
			}
		}
		for name := range names {
			_, err := arrange(program, strings.Fields("piccolo "+path+" --"+name+"=1"))
			if accepted, want := err == nil, slices.Contains(known, name); accepted != want {
				t.Errorf("piccolo %s --%s: got %v, want accepted=%t", path, name, err, want)
			}
		}
	}
}

func TestGlobalFlagsDoNotReplaceACommand(t *testing.T) {
	t.Parallel()
	b := newBench(t)
	for line, want := range map[string]string{
		"run --rm -v old:/x db ls":       `unknown flag "-v" for "piccolo app run"`,
		"run -itv old:/x db ls":          `unknown flag "-v" for "piccolo app run"`,
		"run --network host db ls":       `unknown flag "--network" for "piccolo app run"`,
		"ps -v shop":                     `unknown flag "-v" for "piccolo ps"`,
		"-v down":                        `unknown flag "-v" for "piccolo down"`,
		"--link wan install pi@10.0.0.1": `unknown flag "--link" for "piccolo install"`,
	} {
		b.expect(line, 2, "", want)
	}
}

// drawn is a generated command line, grouped by level and not yet ordered.
type drawn struct {
	path          []string
	global, local [][]string
	words         []string
}

func drawLine(t *rapid.T) drawn {
	word := rapid.StringMatching(`[a-z0-9=.:-]{1,8}`).Filter(func(s string) bool { return s[0] != '-' })
	value := rapid.OneOf(word, rapid.Just("--yes"), rapid.Just("-"), rapid.Just(""), rapid.Just("node"))
	flag := func(names, bools []string) *rapid.Generator[[]string] {
		return rapid.Custom(func(t *rapid.T) []string {
			if rapid.IntRange(0, 2).Draw(t, "bool") == 0 && len(bools) > 0 {
				return []string{"--" + rapid.SampledFrom(bools).Draw(t, "name") + rapid.SampledFrom([]string{"", "=true"}).Draw(t, "value")}
			}
			name := rapid.SampledFrom([]string{"-", "--"}).Draw(t, "dashes") + rapid.SampledFrom(names).Draw(t, "name")
			if rapid.Bool().Draw(t, "equals") {
				return []string{name + "=" + value.Draw(t, "value")}
			}
			return []string{name, value.Draw(t, "value")}
		})
	}
	d := rapid.SampledFrom([]drawn{{path: []string{"join"}}, {path: []string{"node", "rm"}}, {path: []string{"topology", "apply"}}}).Draw(t, "command")
	names := map[string][2][]string{
		"join": {{"token", "label", "name"}, {"foreground"}}, "node": {nil, {"yes", "y"}}, "topology": {{"file", "f"}, nil},
	}[d.path[0]]
	d.global = rapid.SliceOfN(flag([]string{"o", "output", "data-dir"}, nil), 0, 3).Draw(t, "global")
	if names[0] != nil {
		d.local = rapid.SliceOfN(flag(names[0], names[1]), 0, 4).Draw(t, "local")
	} else {
		d.local = rapid.SliceOfN(rapid.Map(rapid.SampledFrom(names[1]), func(n string) []string { return []string{"--" + n} }), 0, 4).Draw(t, "local")
	}
	d.words = rapid.SliceOfN(word, 0, 3).Draw(t, "words")
	return d
}

// shuffle returns the line in one of the orders that a user may type.
func (d drawn) shuffle(t *rapid.T) []string {
	global, local, words, path := slices.Clone(d.global), slices.Clone(d.local), slices.Clone(d.words), slices.Clone(d.path)
	out := []string{"piccolo"}
	for {
		var choices []string
		if len(global) > 0 {
			choices = append(choices, "global")
		}
		if len(path) > 0 {
			choices = append(choices, "path")
		} else {
			if len(local) > 0 {
				choices = append(choices, "local")
			}
			if len(words) > 0 {
				choices = append(choices, "word")
			}
			if len(local)+len(global) == 0 {
				choices = append(choices, "end")
			}
		}
		switch rapid.SampledFrom(choices).Draw(t, "next") {
		case "global":
			out, global = append(out, global[0]...), global[1:]
		case "local":
			out, local = append(out, local[0]...), local[1:]
		case "path":
			out, path = append(out, path[0]), path[1:]
		case "word":
			out, words = append(out, words[0]), words[1:]
		case "end":
			if len(words) > 0 {
				out = append(append(out, "--"), words...)
			}
			return out
		}
	}
}

// canonical returns the order that arrange must produce.
func (d drawn) canonical() []string {
	out := append([]string{"piccolo"}, slices.Concat(d.global...)...)
	out = append(append(out, d.path...), slices.Concat(d.local...)...)
	if len(d.words) > 0 {
		out = append(append(out, "--"), d.words...)
	}
	return out
}

func TestArrangeFindsTheOneOrder(t *testing.T) {
	program := testProgram()
	rapid.Check(t, func(t *rapid.T) {
		d := drawLine(t)
		in := d.shuffle(t)
		got, err := arrange(program, in)
		if err != nil {
			t.Fatalf("arrange(%q) failed: %v", in, err)
		}
		if diff := cmp.Diff(d.canonical(), got); diff != "" {
			t.Fatalf("%q (-want +got)\n%s", in, diff)
		}
	})
}

func TestArrangeLosesNothing(t *testing.T) {
	program := testProgram()
	token := rapid.OneOf(
		rapid.SampledFrom([]string{"node", "ls", "join", "rm", "--", "-", "-o", "json", "--token", "--token=x", "--yes", "-y", "--help", "-h", "--label=a=b", "", "---", "-=", "--=x", "-v"}),
		rapid.String(),
	)
	rapid.Check(t, func(t *rapid.T) {
		in := append([]string{"piccolo"}, rapid.SliceOfN(token, 0, 8).Draw(t, "args")...)
		out, err := arrange(program, in)
		if err != nil {
			return // rejecting the line is allowed
		}
		kept := func(args []string) []string {
			args = slices.DeleteFunc(slices.Clone(args), func(s string) bool { return s == "--" })
			slices.Sort(args)
			return args
		}
		helps := slices.Contains([]string{"--help", "-h"}, out[len(out)-1]) // help drops the arguments
		if diff := cmp.Diff(kept(in), kept(out)); diff != "" && !helps {
			t.Fatalf("arrange(%q) = %q, which changes the arguments (-want +got):\n%s", in, out, diff)
		}
		again, err := arrange(program, out)
		if err != nil || !slices.Equal(again, out) {
			t.Fatalf("%q is arranged again as %q: %v", out, again, err)
		}
	})
}
