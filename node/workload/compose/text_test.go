package compose_test

import (
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/compose"
)

// utf16 is a text as some editors save it, the low byte first, with its mark.
func utf16(text string) string {
	var b strings.Builder
	b.WriteString("\xff\xfe")
	for _, c := range []byte(text) {
		b.Write([]byte{c, 0})
	}
	return b.String()
}

// TestTextOfAFile: a file is read however it was saved, or the error says what is
// the matter with it, and where.
func TestTextOfAFile(t *testing.T) {
	const good = "services:\n  web:\n    image: a\n"
	for name, c := range map[string]struct{ content, want string }{
		"as it is":          {good, ""},
		"with a mark":       {"\ufeff" + good, ""},
		"lines of Windows":  {strings.ReplaceAll(good, "\n", "\r\n"), ""},
		"lines of old Macs": {strings.ReplaceAll(good, "\n", "\r"), ""},
		"UTF-16":            {utf16(good), ""},
		"UTF-16, no mark":   {utf16(good)[2:], "compose.yaml: is no text, or one in UTF-16"},
		"a program":         {"\x7fELF\x02\x00\x00", "compose.yaml: is no text"},
		"Latin-1":           {good + "    hostname: k\xfcche\n", "compose.yaml:4: a letter here is not in UTF-8; save it"},
		"two documents":     {good + "---\nservices: {web: {user: b}}\n---\n", ""},
		"nothing":           {"", "compose.yaml: the file is empty"},
		"only a comment":    {"# later\n---\n", "compose.yaml: the file is empty"},
		"a text":            {"<html>\n", "compose.yaml:1: this is no Compose file; one begins with services:"},
		"tabs":              {"services:\n  web:\n\timage: a\n", "compose.yaml:3: the line is indented with a tab"},
		"tabs after spaces": {good + "    environment:\n    \tA: b\n", "compose.yaml:5: the line is indented with a tab"},
		"spaces of the web": {"services:\n  web:\n\u00a0\u00a0\u00a0\u00a0image: a\n", "compose.yaml:3: the line is indented with non-breaking spaces"},
		"one after a colon": {"services:\n  web:\n    image:\u00a0a\n", `compose.yaml:3: services.web: there is a non-breaking space after "image:"`},
		"the same, later":   {"services:\n  web:\n    tty: true\n    image:\u00a0a\n", `compose.yaml:4: there is a non-breaking space after "image:"`},
		"the same, above":   {"services:\n  web:\n    image:\u00a0a\n    tty: true\n", `compose.yaml:3: there is a non-breaking space after "image:"`},
		"one within a text": {good + "    labels:\n      a: 'b:\u00a0c'\n", ""},
		"a part of a page":  {"```yaml\n" + good + "```\n", "compose.yaml:1: the line is Markdown's, which a page has around a file; remove it"},
		"indentation":       {good + "   user: a\n", "compose.yaml:4: the line does not fit those above it"},
		"an open quote":     {good + "    user: 'a\n    tty: true\n", "compose.yaml:4: the quote that begins here does not end"},
		"an open bracket":   {good + "    command: [a, b\n    user: a\n", "compose.yaml:5: the brackets that are open here lack a comma"},
		"two colons":        {good + "    command: a: b\n", "compose.yaml:4: there is a \": \" too many"},
		"a special letter":  {good + "    user: @me\n", "compose.yaml:4: a value cannot begin with @; put it in quotes"},
		"a key twice":       {"\n\n" + good + "    # other\n\n    image: b\n", "compose.yaml:8: image is there already, on line 5"},
		"no such anchor":    {good + "    <<: *base\n", "compose.yaml:4: unknown anchor 'base' referenced; define it"},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := compose.Load(t.Context(), compose.Options{Dir: project(t, "compose.yaml", c.content)})
			switch {
			case c.want == "" && (err != nil || len(r.App.Services) != 1 || r.App.Services[0].Spec.Image != "a"):
				t.Errorf("%+v, %v", r.App.Services, err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}

// TestTextOfANamedFile: what is wrong in a file that another includes is told of
// that file.
func TestTextOfANamedFile(t *testing.T) {
	for _, main := range []string{"include: [more.yaml]\n", "services: {a: {extends: {file: more.yaml, service: b}}}\n"} {
		dir := project(t, "compose.yaml", main, "more.yaml", "services:\n\tb: {image: a}\n")
		if _, err := compose.Load(t.Context(), compose.Options{Dir: dir}); err == nil || !strings.HasPrefix(err.Error(), "more.yaml:2: the line is indented with a tab") {
			t.Errorf("%s%v", main, err)
		}
	}
}

// TestVariablesInOtherEncodings: what Windows saves is read whole, or refused with the way to save it.
func TestVariablesInOtherEncodings(t *testing.T) {
	const file = "services:\n  web:\n    image: web:1\n    env_file: web.env\n    environment: {PLACE: \"$PLACE\"}\n"
	for name, c := range map[string]struct{ dotEnv, envFile, wrong string }{
		"UTF-8":             {"PLACE=Köln", "FOOD=Käse", ""},
		"Windows lines":     {"PLACE=Köln\r\n", "FOOD=Käse\r\n", ""},
		"UTF-8 with a mark": {"\ufeffPLACE=Köln", "\ufeffFOOD=Käse", ""},
		"CR in .env":        {"PLACE=Köln\rDAY=Monday\r", "", ".env has lines that end with CR alone"},
		"CR in env_file":    {"PLACE=Köln", "# food\rFOOD=Käse\r", "web.env has lines that end with CR alone"},
		"UTF-16 .env":       {utf16("PLACE=Köln"), "", ".env is in UTF-16; save it as text in UTF-8"},
		"UTF-16 env_file":   {"PLACE=Köln", utf16("FOOD=Käse"), "web.env is in UTF-16; save it as text in UTF-8"},
		"Latin-1 .env":      {"PLACE=K\xf6ln", "", "PLACE has a letter that is not in UTF-8; save the file that it comes from"},
		"Latin-1 env_file":  {"PLACE=Köln", "FOOD=K\xe4se", "FOOD has a letter that is not in UTF-8; save the file that it comes from"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := project(t, "compose.yaml", file, ".env", c.dotEnv, "web.env", c.envFile)
			r, err := compose.Load(t.Context(), compose.Options{Dir: dir})
			if c.wrong != "" {
				if err == nil || !strings.Contains(err.Error(), c.wrong) {
					t.Fatalf("%v, not %q", err, c.wrong)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if env := r.App.Services[0].Spec.Env; env["PLACE"] != "Köln" || env["FOOD"] != "Käse" {
				t.Errorf("%q", env)
			}
		})
	}
}

// TestVolumesOfOneLetter: they are no drives of Windows.
func TestVolumesOfOneLetter(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, volumes: ['d:/data', 'e:/etc/e:ro']}}\nvolumes: {d: , e: }\n")
	mounts := service(t, r, "web").Spec.Mounts
	if len(mounts) != 2 || mounts[0].Source != "d" || mounts[0].Target != "/data" || mounts[1].Source != "e" || mounts[1].Target != "/etc/e" || !mounts[1].ReadOnly {
		t.Errorf("%+v", mounts)
	}
	dir := project(t, "compose.yaml", "services:\n  web:\n    image: a\n    volumes: ['C:\\data:/data']\n")
	if _, err := compose.Load(t.Context(), compose.Options{Dir: dir}); err == nil || !strings.Contains(err.Error(), `compose.yaml:4: services.web.volumes: C:\data is a path of Windows`) {
		t.Error(err)
	}
}
