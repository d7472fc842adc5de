package compose

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/xrash/smetrics"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/envfile"
	"piccolo.io/piccolo/topology/lean"
)

const (
	// maxRefused limits the number of compose-go errors collected.
	maxRefused = 50
	noSuchKey  = "is not a valid Compose key"
)

// refused records the errors in a compose-go error, with their locations if known, and drops the offending parts from
// the files. It reports whether loading again may reveal more errors.
func (p *project) refused(err error) (again bool) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok { // loading again reveals the others
		return p.refused(joined.Unwrap()[0])
	}
	for _, text := range complaints(err.Error()) {
		again = p.complaint(text) || again
	}
	return again
}

// complaint handles a single compose-go error for refused.
func (p *project) complaint(text string) (again bool) {
	for _, s := range p.sources {
		text = strings.TrimPrefix(text, "validating "+s.path+": ")
	}
	path := p.pathIn(text)
	f := Finding{Message: strings.ReplaceAll(strings.ReplaceAll(text, p.dir+"/", ""), "\n", " ")}
	f.Message = inUTF16(noSuchFile.ReplaceAllString(f.Message, "file $1 not found"))
	f.Message = noSuchPort.ReplaceAllString(f.Message, "invalid port $1: must be between 1 and 65535")
	f.Message = noSuchValue.ReplaceAllString(f.Message, `"$1" is not a number`)
	f.Message = noSuchBoolean.ReplaceAllString(f.Message, `invalid boolean "$1": must be true or false`)
	path, unknown := unknownKeysIn(f.Message, path)
	if f.Message == "empty compose file" && len(p.errors) > 0 {
		return false // all of its content was already reported and dropped
	}
	if len(path) == 0 && unknown == nil {
		f.File, f.Line = p.sources.mention(f.Message)
		p.errors = append(p.errors, p.atVariable(f, text))
		p.partial = true
		return false
	}
	f.Key = strings.Join(path, ".")
	if len(path) > 1 && isServiceSection(path[0]) {
		f.Service = path[1]
	}
	f.Message = strings.TrimPrefix(f.Message, "error while interpolating ")
	f.Message = strings.Replace(f.Message, f.Key, "", 1)
	f.Message = strings.TrimLeft(f.Message, " .:")
	f.Message = strings.TrimPrefix(f.Message, "[]: ")
	belowKey := func(other Finding) bool { return strings.HasPrefix(other.Key, f.Key+".") }
	if unknown == nil && slices.ContainsFunc(p.errors, belowKey) {
		return p.sources.drop(path) // caused by dropping an invalid nested key
	}
	value := p.sources.value(path)
	switch {
	case strings.HasSuffix(f.Key, ".oom_score_adj") && f.Message == "must be a string":
		// compose-go's message for a number out of range.
		f.Message = "must be a number between -1000 and 1000"
	case strings.HasSuffix(f.Key, ".pull_policy") && value != nil:
		f.Message = fmt.Sprintf("%q is not supported", value.Value)
		f.Hint = "use always, missing or never"
	case strings.HasPrefix(f.Message, "must be a ") && value != nil && value.Tag == "!!null":
		f.Message = "has no value"
		f.Hint = "set a value or remove the line"
	case strings.HasPrefix(f.Message, "invalid interpolation format"):
		f.Message = "invalid variable reference"
		f.Hint = "write $$ for a literal $"
	case f.Message == "must be a mapping":
		f.Hint = "write KEY: VALUE, with a space after the colon"
		if value == nil {
			break
		}
		if found := afterKey.FindStringSubmatch(value.Value); found != nil {
			f = webSpaceAfter(f, found[1])
			f.Line = value.Line
		}
	case f.Message == "must be a string":
		f.Hint = "quote the value or add a unit, such as 30s or 512M"
	case f.Message == "must be a array":
		f.Message = "must be a list"
		f.Hint = "write it in brackets: [VALUE]"
	}
	if unknown == nil {
		file, line, _ := p.sources.at(path...)
		f.File = file
		f.Line = cmp.Or(f.Line, line)
		p.errors = append(p.errors, f)
		p.partial = true
		return len(p.errors) < maxRefused && p.sources.drop(path)
	}
	for _, key := range unknown {
		full := append(slices.Clone(path), key)
		hint := suggestKey(full)
		if len(path) == 0 && hint == "" {
			hint = "define services under services:"
		}
		p.fail(noSuchKey, hint, full...)
		p.withUnknownKeys = append(p.withUnknownKeys, p.errors[len(p.errors)-1].Service)
		again = p.sources.drop(full) || again
	}
	p.partial = p.partial || !again
	return again && len(p.errors) < maxRefused
}

// atVariable moves a finding to the variable that has supplied the value with which compose-go's complaint ends, such
// as an invalid port. It returns f unchanged if a Compose file has that value, or no variable does.
func (p *project) atVariable(f Finding, complaint string) Finding {
	_, value, ok := strings.CutLast(complaint, ": ")
	hasValue := func(text string) bool {
		parts := strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(`:/"'`, r) })
		return slices.Contains(parts, value)
	}
	if _, line := p.sources.first(hasValue); !ok || line > 0 {
		return f
	}
	for _, file := range slices.Backward(slices.Concat(p.includedEnvFiles(), p.inputs.envFiles)) {
		file, _ = filepath.Abs(file) // empty on error
		rel := p.relativePath(file)
		if p.folder != "" && !staysInside(rel) { // the variables of the console's form
			continue
		}
		content, _ := p.readText(rel)
		line := 1
		for _, s := range envfile.Split(content.Text) {
			if p.inputs.variables[s.Name] && hasValue(s.Value) {
				return Finding{File: rel, Line: line, Message: "variable " + s.Name + ": " + f.Message}
			}
			line += strings.Count(s.Text, "\n")
		}
	}
	for _, name := range slices.Sorted(maps.Keys(p.inputs.variables)) {
		if hasValue(p.env[name]) {
			file, line := p.sources.variable(name)
			return Finding{File: file, Line: line, Message: "variable " + name + ": " + f.Message}
		}
	}
	return f
}

// unknownKeysIn returns the keys that a compose-go error calls unknown, if any, and the path of their mapping. path is
// the result of pathIn.
func unknownKeysIn(complaint string, path []string) (parent, keys []string) {
	if found := unknownKeys.FindStringSubmatch(complaint); found != nil {
		for quoted := range strings.SplitSeq(found[1], ", ") {
			keys = append(keys, strings.Trim(quoted, "'"))
		}
		return path, keys
	}
	// This is the form for a key of a service, a job or a pre_start hook.
	location, ok := strings.CutSuffix(complaint, " false schema")
	if !ok {
		return path, nil
	}
	if location == strings.Join(path, ".") {
		path = path[:len(path)-1]
	}
	return path, []string{strings.TrimPrefix(location, strings.Join(path, ".")+".")}
}

// unknownKeys matches compose-go's error for unknown keys.
var unknownKeys = lean.Regexp(`additional propert(?:y|ies) (.*) not allowed$`)

// noSuchFile matches compose-go's error for a missing file.
var noSuchFile = lean.Regexp(`(?:env file \S+ not found: )?(?:open|stat) (\S+): no such file or directory`)

// noSuchPort matches compose-go's error for an invalid port.
var noSuchPort = lean.Regexp(`^[Ii]nvalid (?:hostPort|containerPort): (\S+)$`)

// noSuchValue and noSuchBoolean match compose-go's errors for a value of the wrong type.
var (
	noSuchValue   = lean.Regexp(`(?:failed to cast to expected type: )?strconv\.\w+: parsing "(.*)": invalid syntax$`)
	noSuchBoolean = lean.Regexp(`failed to cast to expected type: invalid boolean: (.*)$`)
)

// complaints splits a compose-go error into individual errors.
func complaints(text string) []string {
	rest, several := strings.CutPrefix(text, "decoding failed due to the following error(s):")
	if !several {
		return []string{text}
	}
	var out []string
	for line := range strings.Lines(rest) {
		if line = strings.TrimSpace(line); line != "" {
			out = append(out, bracketed.ReplaceAllString(line, "$1.$2.$3:"))
		}
	}
	return out
}

// bracketed matches the location syntax in some compose-go errors.
var bracketed = lean.Regexp(`'(\w+)\[([^\]]+)\]\.([^\s']+)'`)

// suggestKey returns a hint that suggests the closest valid key for a misspelled one, or "".
func suggestKey(path []string) string {
	rules := map[string]rule{"services": each(serviceRules()), "jobs": each(jobRules())}
	for _, name := range path[:len(path)-1] {
		r, ok := rules[name]
		if !ok {
			r, ok = rules["*"]
		}
		if _, err := strconv.Atoi(name); !ok && err == nil { // an item of a list
			continue
		}
		rules = r.keys
	}
	return cmp.Or(suggestExtension(path), suggest(path[len(path)-1], slices.Collect(maps.Keys(rules))...))
}

// suggestExtension is like suggestKey, but only for a misspelled x-piccolo.
func suggestExtension(path []string) string {
	key := path[len(path)-1]
	if key == extension || !allowsExtension(path) {
		return ""
	}
	return suggest(strings.ToLower(key), extension)
}

// suggest returns a hint that suggests the name closest to key, or "" if none is close.
func suggest(key string, names ...string) string {
	best := ""
	near := 3
	for _, name := range names {
		if d := smetrics.WagnerFischer(key, name, 1, 1, 1); d < near || d == near && d < 3 && name < best {
			best = name
			near = d
		}
	}
	if best == "" {
		return ""
	}
	return "did you mean " + best + "?"
}

// pathIn returns the key path that an error message refers to. Names may contain dots, so it picks the longest path
// that exists in the files.
func (p *project) pathIn(text string) []string {
	keyPattern := regexp.MustCompile(`(?:^|\s)((?:services|jobs|volumes|networks|secrets|configs)\.[^\s:,]+)`)
	words := keyPattern.FindAllStringSubmatch(text, -1)
	for _, w := range words {
		parts := strings.Split(w[1], ".")
		for n := len(parts); n > 1; n-- {
			for _, path := range [][]string{parts[:n], joined(parts[:n])} {
				if _, _, whole := p.sources.at(path...); whole && len(path) > 1 {
					return path
				}
			}
		}
	}
	if key, _, ok := strings.Cut(text, " must be "); ok && p.sources.value([]string{key}) != nil {
		return []string{key}
	}
	return nil
}

// joined joins the second and third elements into one dotted name.
func joined(parts []string) []string {
	if len(parts) < 3 {
		return parts
	}
	return append([]string{parts[0], parts[1] + "." + parts[2]}, parts[3:]...)
}

// validate records the errors of App.Validate with their locations.
func (p *project) validate() {
	err := p.app.Validate()
	list, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return
	}
	failed := len(p.errors) > 0
	for _, err := range list.Unwrap() {
		e, _ := errors.AsType[*workload.ValidationError](err)
		if e.Kind == workload.PartData {
			continue // protections has reported it
		}
		f := p.placed(e)
		mayBeConsequence := e.Kind == workload.PartApp || strings.HasSuffix(f.Key, ".image") ||
			errors.Is(e, workload.ErrDefinedTwice) || errors.Is(e, workload.ErrUndefined)
		if failed && mayBeConsequence {
			continue // follows from an earlier error
		}
		p.errors = append(p.errors, f)
	}
}

// placed converts an error of App.Validate to a Finding with a location.
func (p *project) placed(e *workload.ValidationError) Finding {
	if e.Kind == workload.PartApp {
		return Finding{Message: e.Error()}
	}
	part := []string{string(e.Kind) + "s", e.Name}
	if e.Kind == workload.PartService {
		part[1] = p.written(e.Name)
	}
	if len(e.Path) > 0 {
		key := e.Path[:1]
		if e.Kind == workload.PartService {
			key = keyOf(e.Path[0])
		}
		if f := p.finding(e.Below(1), "", slices.Concat(part, key)...); f.Line > 0 {
			return f
		}
	}
	return p.finding(e.Below(0), "", part...)
}

// keyOf returns the Compose key path of a service field.
func keyOf(field string) []string {
	switch field {
	case "mounts":
		return []string{"volumes"}
	case "probes", "secret_env":
		return []string{extension, field}
	case "health":
		return []string{"healthcheck"}
	case "replicas", "mode", "placement":
		return []string{"deploy", field}
	case "limits", "reservations":
		return []string{"deploy", "resources", field}
	case "update", "rollback":
		return []string{"deploy", field + "_config"}
	case "stop_grace":
		return []string{"stop_grace_period"}
	case "stop_after":
		return []string{extension, "offline"}
	case "move_after", "egress":
		return []string{extension, field}
	}
	return []string{field}
}
