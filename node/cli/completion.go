package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// completionFlag is appended to the command line by the completion scripts.
const completionFlag = "--generate-bash-completion"

// filesWanted is the response that makes the shell complete file names.
const filesWanted = ":files"

// The scripts run piccolo with the completed words, followed by the word at the cursor if it starts with a dash, or
// else an empty word. The response has one candidate per line, which the scripts filter. They need no shell completion
// library.
const (
	bashCompletion = `# piccolo completion bash
_piccolo_completion() {
  local cur="${COMP_WORDS[COMP_CWORD]}" word found asked=()
  # bash splits a word at every '='.
  for word in "${COMP_WORDS[@]:0:COMP_CWORD}"; do [[ "$word" == "=" ]] || asked+=("$word"); done
  [[ "$cur" == "=" ]] && cur=""
  if [[ "$cur" == -* ]]; then asked+=("$cur"); else asked+=(""); fi
  found=$("${asked[@]}" --generate-bash-completion 2>/dev/null)
  COMPREPLY=()
  if [[ "$found" == ":files" ]]; then
    compopt -o filenames 2>/dev/null
    found=$(compgen -f -- "$cur")
  fi
  while IFS= read -r word; do
    [[ -n "$word" && "$word" == "$cur"* ]] && COMPREPLY+=("$word")
  done <<<"$found"
}
complete -F _piccolo_completion piccolo
`
	zshCompletion = `#compdef piccolo
_piccolo() {
  local cur=${words[CURRENT]}
  local -a asked=("${(@)words[1,CURRENT-1]}") found
  if [[ "$cur" == -* ]]; then asked+=("$cur"); else asked+=(""); fi
  found=("${(@f)$("${asked[@]}" --generate-bash-completion 2>/dev/null)}")
  if [[ "${found[1]}" == ":files" ]]; then
    _files
  elif [[ -n "${found[1]}" ]]; then
    compadd -- "${found[@]}"
  fi
}
if [[ "${funcstack[1]}" == "_piccolo" ]]; then
  _piccolo "$@"
else
  # macOS does not load the completion system by default.
  (( $+functions[compdef] )) || { autoload -Uz compinit && compinit -i }
  compdef _piccolo piccolo
fi
`
	fishCompletion = `# piccolo completion fish
function __piccolo_completion
  set -l asked (commandline -opc)
  set -l cur (commandline -ct)
  if string match -q -- '-*' "$cur"
    set -a asked "$cur"
  else
    set -a asked ""
  end
  set -l found ($asked --generate-bash-completion 2>/dev/null)
  if test "$found[1]" = ":files"
    __fish_complete_path "$cur"
  else
    printf '%s\n' $found
  end
end
complete -c piccolo -f -a '(__piccolo_completion)'
`
)

func shells() []string { return []string{"bash", "zsh", "fish"} }

func (a *app) completionCommand() kit.Command {
	return kit.Command{
		Path:     "completion",
		Args:     "SHELL",
		Synopsis: strings.Join(shells(), "|"),
		Usage:    "print a shell completion script",
		Help: "To complete commands in every new shell, add the line for your shell to its startup file. " +
			"The installer has done that on the nodes.",
		// macOS has bash 3.2, which cannot source a process substitution, and a read-only /usr/share.
		Examples: []string{
			`eval "$(piccolo completion bash)"   # in ~/.bashrc, or ~/.bash_profile on macOS`,
			`eval "$(piccolo completion zsh)"    # in ~/.zshrc`,
			`piccolo completion fish | source    # in ~/.config/fish/config.fish`,
		},
		Local: func(c *ucli.Context) error {
			script, ok := map[string]string{
				"bash": bashCompletion,
				"zsh":  zshCompletion,
				"fish": fishCompletion,
			}[c.Args().First()]
			if !ok {
				return api.Invalidf("unsupported shell %q", topology.Shorten(c.Args().First())).
					WithHint("use bash, zsh or fish")
			}
			_, err := fmt.Fprint(a.Streams.Out, script)
			return err
		},
	}
}

// complete prints the candidates at the cursor, one per line. typed is the command line without the binary name.
// Completion must be fast and never prints errors.
func (a *app) complete(ctx context.Context, program *ucli.App, typed []string) {
	cur := ""
	if n := len(typed); n > 0 && (typed[n-1] == "" || typed[n-1][0] == '-') {
		cur = typed[n-1]
		typed = typed[:n-1]
	}
	w := newWalk(program)
	for rest := typed; len(rest) > 0; {
		if f := w.flagAwaitingValue(rest); f != nil {
			if name := f.Names()[0]; name == "app" {
				a.offer(a.fetchCandidates(ctx, w, appNames))
			} else {
				a.offer(valuesOf(name))
			}
			return
		}
		var err error
		if rest, err = w.readArg(rest); err != nil {
			return
		}
	}
	name, _, hasValue := strings.Cut(cur, "=")
	switch {
	case hasValue:
		values := valuesOf(strings.TrimLeft(name, "-"))
		for i := range values {
			if values[i] != filesWanted {
				values[i] = name + "=" + values[i]
			}
		}
		a.offer(values)
	case cur != "":
		a.offer(w.visibleFlags())
	case len(w.commands) > 0:
		var names []string
		for _, c := range w.commands {
			if !c.Hidden {
				names = append(names, c.Name)
			}
		}
		a.offer(names)
	default:
		a.offer(a.argumentsOf(ctx, w))
	}
}

func (a *app) offer(found []string) {
	for _, word := range found {
		fmt.Fprintln(a.Streams.Out, word)
	}
}

// flagAwaitingValue returns the flag named by the last word if that flag still needs a value.
func (w *walk) flagAwaitingValue(rest []string) ucli.Flag {
	if len(rest) != 1 || len(rest[0]) < 2 || rest[0][0] != '-' || strings.Contains(rest[0], "=") {
		return nil
	}
	_, flag := w.lookup(strings.TrimLeft(rest[0], "-"))
	if flag == nil || !takesValue(flag) {
		return nil
	}
	return flag
}

// visibleFlags returns the flags that are valid at this position, innermost command first.
func (w *walk) visibleFlags() []string {
	var out []string
	for _, f := range w.knownFlags() {
		if v, ok := f.(ucli.VisibleFlag); ok && v.IsVisible() && !slices.Contains(out, "--"+f.Names()[0]) {
			out = append(out, "--"+f.Names()[0])
		}
	}
	return out
}

// valuesOf returns the completion candidates for the value of a flag.
func valuesOf(flag string) []string {
	switch flag {
	case "config", "data-dir", "run-dir", "podman-socket", "podman-root",
		"file", "f", "token-file", "env-file", "project-directory":
		return []string{filesWanted}
	case "role":
		return []string{string(topology.RoleSub), string(topology.RoleMaster)}
	case "pull":
		return []string{string(workload.PullNever), string(workload.PullMissing), string(workload.PullAlways)}
	}
	for _, s := range settings.Table() {
		if flag == s.Name || flag == s.Alias {
			return s.Words
		}
	}
	return nil
}

// argumentsOf returns the completion candidates for the command's next argument.
func (a *app) argumentsOf(ctx context.Context, w *walk) []string {
	path := strings.Join(w.names, " ")
	name := ""
	if at := len(w.words); at < len(w.args) {
		name = strings.Trim(w.args[at], "[]")
	}
	switch {
	case name == "NODE":
		return a.fetchCandidates(ctx, w, nodeNames)
	case strings.HasPrefix(name, "APP") && path != "cluster app rm":
		return a.fetchCandidates(ctx, w, appNames)
	case strings.HasPrefix(name, "FILE"), path == "deploy":
		return []string{filesWanted}
	case name == "LEVEL":
		return append(settings.LogLevels(), "default")
	case len(w.words) > 0:
		return a.servicesOfApp(ctx, w)
	}
	switch path {
	case "network show":
		return a.fetchCandidates(ctx, w, networkNames)
	case "secret create", "secret rm", "config create", "config rm", "config show":
		return a.fetchCandidates(ctx, w, fileNames(workload.FileKind(w.names[0])))
	case "context use", "context rm":
		cs, _ := a.ReadContexts() // empty on error
		var names []string
		for _, s := range cs.Contexts {
			names = append(names, s.Name)
		}
		return names
	case "completion":
		return shells()
	}
	return nil
}

// servicesOfApp returns the app's service names, for the commands that accept them after the app name.
func (a *app) servicesOfApp(ctx context.Context, w *walk) []string {
	command := w.names[len(w.names)-1]
	if command != "restart" && command != "scale" {
		return nil
	}
	return a.fetchCandidates(ctx, w, func(ctx context.Context, conn *client.HTTP) (names []string, err error) {
		d, err := conn.App(ctx, w.words[0])
		for _, s := range d.Value.Services {
			name := s.Name
			if command == "scale" {
				name += "="
			}
			names = append(names, name)
		}
		return names, err
	})
}

const completionTimeout = time.Second

// offered matches the names that are safe to pass to a shell.
var offered = lean.Regexp(`^[a-zA-Z0-9][a-zA-Z0-9._/-]*=?$`)

// fetchCandidates fetches completion candidates from the cluster.
func (a *app) fetchCandidates(
	ctx context.Context,
	w *walk,
	request func(context.Context, *client.HTTP) ([]string, error),
) []string {
	s, err := settings.Resolve(w.global, a.Env.Lookup)
	if err != nil {
		return nil
	}
	a.Settings = s
	conn, err := a.Dial()
	if err != nil {
		return nil
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, completionTimeout)
	defer cancel()
	found, err := request(ctx, conn)
	if err != nil {
		return nil
	}
	return slices.DeleteFunc(found, func(name string) bool { return !offered.MatchString(name) })
}

func nodeNames(ctx context.Context, conn *client.HTTP) (names []string, err error) {
	nodes, err := conn.Nodes(ctx)
	for _, n := range nodes.Value {
		if topology.ValidateName(n.Name) == nil {
			names = append(names, n.Name)
		}
	}
	return names, err
}

func appNames(ctx context.Context, conn *client.HTTP) (names []string, err error) {
	apps, err := conn.Apps(ctx)
	for _, s := range apps.Value {
		names = append(names, s.Name)
	}
	return names, err
}

func networkNames(ctx context.Context, conn *client.HTTP) (names []string, err error) {
	n, err := conn.Network(ctx)
	for _, network := range n.Value.Networks {
		names = append(names, network.Name)
	}
	for _, v := range n.Value.Services {
		names = append(names, v.App+"/"+v.Service)
	}
	return names, err
}

func fileNames(kind workload.FileKind) func(context.Context, *client.HTTP) ([]string, error) {
	return func(ctx context.Context, conn *client.HTTP) (names []string, err error) {
		files, err := conn.Files(ctx, kind)
		for _, f := range files {
			names = append(names, f.Name)
		}
		return names, err
	}
}
