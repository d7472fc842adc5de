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
	for _, c := range text {
		b.Write([]byte{byte(c), byte(c >> 8)})
	}
	return b.String()
}

// A file is read however it was saved, or the error says what is
// the matter with it, and where.
func TestFileInAnyEncodingIsReadOrExplained(t *testing.T) {
	const good = "services:\n  web:\n    image: a\n"
	for name, c := range map[string]struct{ content, want string }{
		"as it is":          {good, ""},
		"with a mark":       {"\ufeff" + good, ""},
		"lines of Windows":  {strings.ReplaceAll(good, "\n", "\r\n"), ""},
		"lines of old Macs": {strings.ReplaceAll(good, "\n", "\r"), ""},
		"UTF-16":            {utf16(good), ""},
		"UTF-16, no mark":   {utf16(good)[2:], "compose.yaml: is a binary file, or UTF-16"},
		"a program":         {"\x7fELF\x02\x00\x00", "compose.yaml: is a binary file"},
		"Latin-1":           {good + "    hostname: k\xfcche\n", "compose.yaml:4: invalid UTF-8; save it"},
		"two documents":     {good + "---\nservices: {web: {user: b}}\n---\n", ""},
		"nothing":           {"", "compose.yaml: the file is empty"},
		"only a comment":    {"# later\n---\n", "compose.yaml: the file is empty"},
		"a text":            {"<html>\n", "compose.yaml:1: not a Compose file; start the file with services:"},
		"tabs":              {"services:\n  web:\n\timage: a\n", "compose.yaml:3: the line is indented with a tab"},
		"tabs after spaces": {good + "    environment:\n    \tA: b\n", "compose.yaml:5: the line is indented with a tab"},
		"spaces of the web": {"services:\n  web:\n\u00a0\u00a0\u00a0\u00a0image: a\n", "compose.yaml:3: the line is indented with non-breaking spaces"},
		"one after a colon": {"services:\n  web:\n    image:\u00a0a\n", `compose.yaml:3: services.web: non-breaking space after "image:"`},
		"the same, later":   {"services:\n  web:\n    tty: true\n    image:\u00a0a\n", `compose.yaml:4: non-breaking space after "image:"`},
		"the same, above":   {"services:\n  web:\n    image:\u00a0a\n    tty: true\n", `compose.yaml:3: non-breaking space after "image:"`},
		"one within a text": {good + "    labels:\n      a: 'b:\u00a0c'\n", ""},
		"a part of a page":  {"```yaml\n" + good + "```\n", "compose.yaml:1: the line is a Markdown code fence; remove it"},
		"indentation":       {good + "   user: a\n", "compose.yaml:4: unexpected indentation or text"},
		"an open quote":     {good + "    user: 'a\n    tty: true\n", "compose.yaml:4: unterminated quoted string"},
		"an open bracket":   {good + "    command: [a, b\n    user: a\n", "compose.yaml:5: missing comma"},
		"two colons":        {good + "    command: a: b\n", "compose.yaml:4: unexpected \": \""},
		"a special letter":  {good + "    user: @me\n", "compose.yaml:4: a value cannot begin with @; put it in quotes"},
		"a key twice":       {"\n\n" + good + "    # other\n\n    image: b\n", "compose.yaml:8: image is already defined on line 5"},
		"no such anchor":    {good + "    <<: *base\n", "compose.yaml:4: unknown anchor 'base' referenced; define the anchor"},
	} {
		t.Run(name, func(t *testing.T) {
			r, err := compose.Load(t.Context(), compose.Options{Dir: project(t, "compose.yaml", c.content)})
			switch {
			case c.want == "" && (err != nil || len(r.App.Services) != 1 || r.App.Services[0].Spec.Image != "a"):
				t.Errorf("services = %+v, %v, want one with image a", r.App.Services, err)
			case c.want != "" && (err == nil || !strings.Contains(err.Error(), c.want)):
				t.Errorf("got %v, want %s", err, c.want)
			}
		})
	}
}

// TestErrorNamesIncludedFile: an error in an included file is reported with the name of
// that file.
func TestErrorNamesIncludedFile(t *testing.T) {
	for _, main := range []string{"include: [more.yaml]\n", "services: {a: {extends: {file: more.yaml, service: b}}}\n"} {
		dir := project(t, "compose.yaml", main, "more.yaml", "services:\n\tb: {image: a}\n")
		if _, err := compose.Load(t.Context(), compose.Options{Dir: dir}); err == nil || !strings.HasPrefix(err.Error(), "more.yaml:2: the line is indented with a tab") {
			t.Errorf("%serror = %v, want one about the tab at more.yaml:2", main, err)
		}
	}
}

// What Windows saves is read whole, or refused with the way to save it.
func TestEnvFileInAnyEncodingIsReadOrExplained(t *testing.T) {
	const file = "services:\n  web:\n    image: web:1\n    env_file: web.env\n    environment: {PLACE: \"$PLACE\"}\n"
	for name, c := range map[string]struct{ dotEnv, envFile, wrong string }{
		"UTF-8":             {"PLACE=Köln", "FOOD=Käse", ""},
		"Windows lines":     {"PLACE=Köln\r\n", "FOOD=Käse\r\n", ""},
		"UTF-8 with a mark": {"\ufeffPLACE=Köln", "\ufeffFOOD=Käse", ""},
		"CR in .env":        {"PLACE=Köln\rDAY=Monday\r", "", ".env has CR line endings"},
		"CR in env_file":    {"PLACE=Köln", "# food\rFOOD=Käse\r", "web.env has CR line endings"},
		"UTF-16 .env":       {utf16("PLACE=Köln"), "FOOD=Käse", ""},
		"UTF-16 env_file":   {"PLACE=Köln", utf16("FOOD=Käse"), ""},
		"Latin-1 .env":      {"PLACE=K\xf6ln", "", "PLACE contains invalid UTF-8; save the file that sets it"},
		"Latin-1 env_file":  {"PLACE=Köln", "FOOD=K\xe4se", "FOOD contains invalid UTF-8; save the file that sets it"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := project(t, "compose.yaml", file, ".env", c.dotEnv, "web.env", c.envFile)
			r, err := compose.Load(t.Context(), compose.Options{Dir: dir})
			if c.wrong != "" {
				if err == nil || !strings.Contains(err.Error(), c.wrong) {
					t.Fatalf("error = %v, want %q", err, c.wrong)
				}
				return
			}
			if err != nil {
				t.Fatal(err)
			}
			if env := r.App.Services[0].Spec.Env; env["PLACE"] != "Köln" || env["FOOD"] != "Käse" {
				t.Errorf("environment = %q, want PLACE=Köln and FOOD=Käse", env)
			}
		})
	}
}

// They are no drives of Windows.
func TestOneLetterVolumeIsNotAWindowsDrive(t *testing.T) {
	r := load(t, compose.Options{}, "compose.yaml", "services: {web: {image: a, volumes: ['d:/data', 'e:/etc/e:ro']}}\nvolumes: {d: , e: }\n")
	mounts := service(t, r, "web").Spec.Mounts
	if len(mounts) != 2 || mounts[0].Source != "d" || mounts[0].Target != "/data" || mounts[1].Source != "e" || mounts[1].Target != "/etc/e" || !mounts[1].ReadOnly {
		t.Errorf("mounts = %+v, want d:/data and e:/etc/e:ro", mounts)
	}
	dir := project(t, "compose.yaml", "services:\n  web:\n    image: a\n    volumes: ['C:\\data:/data']\n")
	refused(t, compose.Options{Dir: dir}, `compose.yaml:4: services.web.volumes: C:\data is a Windows path`)
}

// Otherwise a fetched project would lack its Compose file, and take its variables for those of the shell.
func TestParsedFilesAreKeptInUTF8(t *testing.T) {
	const file = "services: {web: {image: nginx, environment: [A=$A], volumes: ['./site:/site:ro']}}\n"
	kept := loadOriginal(t, compose.Options{}, map[string]string{
		"compose.yaml": utf16(file), ".env": utf16("A=one\n"), "site/page": utf16("text"),
	}).Project
	for path, want := range map[string]string{
		"compose.yaml": file, ".env": "A=one\n", "site/page": "", compose.VariablesFile: "",
	} {
		if got := kept.File(path).Text; got != want {
			t.Errorf("%s is kept as %q, want %q", path, got, want)
		}
	}
}
