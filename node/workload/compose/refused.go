package compose

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/xrash/smetrics"
)

const (
	// maxRefused bounds how many complaints of compose-go are gathered.
	maxRefused = 50
	noSuchKey  = "Compose has no such key"
)

// refused notes what compose-go complains of, with the place if it names one,
// and takes that out of the files. It reports whether another try may tell more.
func (p *project) refused(err error) (again bool) {
	for _, text := range complaints(err.Error()) {
		again = p.complaint(text) || again
	}
	return again
}

// complaint is one of refused's.
func (p *project) complaint(text string) (again bool) {
	for _, s := range p.sources {
		text = strings.TrimPrefix(text, "validating "+s.path+": ")
	}
	path := p.pathIn(text)
	f := Finding{Message: strings.ReplaceAll(strings.ReplaceAll(text, p.dir+"/", ""), "\n", " ")}
	f.Message = inUTF16(noSuchFile.ReplaceAllString(f.Message, "there is no file $1"))
	f.Message = noSuchPort.ReplaceAllString(f.Message, "port $1 is not from 1 to 65535")
	f.Message = noSuchValue.ReplaceAllString(f.Message, `"$1" is not a number`)
	f.Message = noSuchBoolean.ReplaceAllString(f.Message, `"$1" is neither true nor false`)
	unknown := unknownKeys.FindStringSubmatch(f.Message)
	if f.Message == "empty compose file" && len(p.errors) > 0 {
		return false // what was in it is told of and taken out
	}
	if len(path) == 0 && unknown == nil {
		f.File, f.Line = p.sources.mention(f.Message)
		p.errors, p.partial = append(p.errors, f), true
		return false
	}
	f.Key = strings.Join(path, ".")
	if len(path) > 1 && path[0] == "services" {
		f.Service = path[1]
	}
	f.Message = strings.TrimLeft(strings.Replace(strings.TrimPrefix(f.Message, "error while interpolating "), f.Key, "", 1), " .:")
	f.Message = strings.TrimPrefix(f.Message, "[]: ")
	if unknown == nil && slices.ContainsFunc(p.errors, func(other Finding) bool { return strings.HasPrefix(other.Key, f.Key+".") }) {
		return p.sources.drop(path) // it lacks what was wrong in it and is taken out
	}
	value := p.sources.value(path)
	switch {
	case strings.HasSuffix(f.Key, ".oom_score_adj") && f.Message == "must be a string": // compose-go's word for a number out of bounds
		f.Message = "it is a number from -1000 to 1000"
	case strings.HasSuffix(f.Key, ".pull_policy") && value != nil:
		f.Message, f.Hint = fmt.Sprintf("%q is not supported", value.Value), "use always, missing or never"
	case strings.HasPrefix(f.Message, "must be a ") && value != nil && value.Tag == "!!null":
		f.Message, f.Hint = "has no value", "give it one, or remove the line"
	case strings.HasPrefix(f.Message, "invalid interpolation format"):
		f.Message, f.Hint = "it is no variable", "write $$ for a $ of its own"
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
		f.Hint = "write it in quotes, or with its unit, such as 30s or 512M"
	case f.Message == "must be a array":
		f.Message, f.Hint = "must be a list", "write it in brackets: [VALUE]"
	}
	if unknown == nil {
		file, line, _ := p.sources.at(path...)
		f.File, f.Line = file, cmp.Or(f.Line, line)
		p.errors, p.partial = append(p.errors, f), true
		return len(p.errors) < maxRefused && p.sources.drop(path)
	}
	for _, quoted := range strings.Split(unknown[1], ", ") {
		full := append(slices.Clone(path), strings.Trim(quoted, "'"))
		if r := serviceRules()[full[len(full)-1]]; len(full) == 3 && path[0] == "services" && r.no != "" { // newer than compose-go
			p.fail(r.no, r.hint, full...)
			again = p.sources.drop(full) || again
			continue
		}
		hint := meant(full)
		if len(path) == 0 && hint == "" {
			hint = "services stand below services:"
		}
		p.fail(noSuchKey, hint, full...)
		again = p.sources.drop(full) || again
	}
	p.partial = p.partial || !again
	return again && len(p.errors) < maxRefused
}

// unknownKeys is how compose-go complains of keys that it does not know.
var unknownKeys = regexp.MustCompile(`additional propert(?:y|ies) (.*) not allowed$`)

// noSuchFile is how it says that a file is missing.
var noSuchFile = regexp.MustCompile(`(?:env file \S+ not found: )?(?:open|stat) (\S+): no such file or directory`)

// noSuchPort is how it says that a number is no port's.
var noSuchPort = regexp.MustCompile(`^[Ii]nvalid (?:hostPort|containerPort): (\S+)$`)

// noSuchValue and noSuchBoolean are how it says that a value is of another kind.
var (
	noSuchValue   = regexp.MustCompile(`(?:failed to cast to expected type: )?strconv\.\w+: parsing "(.*)": invalid syntax$`)
	noSuchBoolean = regexp.MustCompile(`failed to cast to expected type: invalid boolean: (.*)$`)
)

// complaints are those of one error of compose-go.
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

// bracketed is how some of compose-go's complaints name a place.
var bracketed = regexp.MustCompile(`'(\w+)\[([^\]]+)\]\.([^\s']+)'`)

// meant is the key that a misspelt one may have been.
func meant(path []string) string {
	rules := map[string]rule{"services": each(serviceRules())}
	for _, name := range path[:len(path)-1] {
		r, ok := rules[name]
		if !ok {
			r = rules["*"]
		}
		if rules = r.keys; name == "services" {
			rules = map[string]rule{"*": {keys: serviceRules()}}
		}
	}
	best, near := "", 3
	for name := range rules {
		if d := smetrics.WagnerFischer(path[len(path)-1], name, 1, 1, 1); d < near || d == near && d < 3 && name < best {
			best, near = name, d
		}
	}
	if best == "" {
		return ""
	}
	return "did you mean " + best + "?"
}

// pathIn is the path in the files that a complaint names: the longest that is
// there, because names may have dots.
func (p *project) pathIn(text string) []string {
	words := regexp.MustCompile(`(?:^|\s)((?:services|volumes|networks|secrets|configs)\.[^\s:,]+)`).FindAllStringSubmatch(text, -1)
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

// joined takes the second and third element as one name with a dot.
func joined(parts []string) []string {
	if len(parts) < 3 {
		return parts
	}
	return append([]string{parts[0], parts[1] + "." + parts[2]}, parts[3:]...)
}

// validate adds what the app's own check says, with the place.
func (p *project) validate() {
	err := p.app.Validate()
	list, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return
	}
	told := len(p.errors) > 0
	for _, e := range list.Unwrap() {
		f := p.placed(e.Error())
		if told && (f.Key == "" || f.Message == "it is there twice" || strings.HasPrefix(f.Message, "there is no ") || strings.HasSuffix(f.Key, ".image")) {
			continue // a consequence of what was found before
		}
		p.errors = append(p.errors, f)
	}
}

// placed is a finding of the app's own check, KIND NAME: FIELD: …, as one of the
// file.
func (p *project) placed(text string) Finding {
	head, rest, ok := strings.Cut(text, ": ")
	kind, name, named := strings.Cut(head, " ")
	if !ok || !named {
		return Finding{Message: text}
	}
	field, message, deeper := strings.Cut(rest, ": ")
	path := []string{kind + "s", name}
	if kind == "service" {
		path[1] = p.written(name)
		path = append(path, keyOf(field)...)
	} else {
		path = append(path, field)
	}
	if f := p.finding(message, "", path...); deeper && f.Line > 0 {
		return f
	}
	return p.finding(rest, "", path[:2]...)
}

// keyOf is where a field of a service is set in a file.
func keyOf(field string) []string {
	switch field {
	case "mounts":
		return []string{"volumes"}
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
	case "move_after":
		return []string{extension, field}
	}
	return []string{field}
}
