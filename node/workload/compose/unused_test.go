package compose_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/workload/compose"
	"piccolo.io/piccolo/node/workload/keptproject"
)

const otherApps = "# OLD=hidden\nOTHER='hidden\nA=hidden'\n\nexport REFERS=${OTHER}\n"

// withAllOfEnv returns a project as release 1.0 has kept it.
func withAllOfEnv(p keptproject.Project, files map[string]string) keptproject.Project {
	p.Files = slices.Clone(p.Files)
	for i, f := range p.Files {
		if text, ok := files[f.Path]; ok && f.HasText() {
			p.Files[i].Text = text
		}
	}
	return p
}

func TestProjectKeepsOnlyTheVariablesThatItUses(t *testing.T) {
	const web = "services: {web: {image: nginx, %s}}"
	for name, files := range map[string]map[string]string{
		"substitution": {"compose.yaml": fmt.Sprintf(web, "user: '${A}'") + " # $OTHER", ".env": "A=1\n"},
		"default":      {"compose.yaml": fmt.Sprintf(web, "user: '${B:-$A}', command: [$$OTHER]"), ".env": "A=1\n"},
		"list":         {"compose.yaml": fmt.Sprintf(web, "environment: [A, OTHER=own]"), ".env": "A=1\n"},
		"mapping":      {"compose.yaml": fmt.Sprintf(web, "environment: {A: , OTHER: own}"), ".env": "A=1\n"},
		"anchor": {
			"compose.yaml": "x-e: &e {A: }\n" + fmt.Sprintf(web, "environment: {<<: *e}"),
			".env":         "A=1\n",
		},
		"hook": {
			"compose.yaml": fmt.Sprintf(web, "post_start: [{command: a, environment: [A]}]"),
			".env":         "A=1\n",
		},
		"other variable": {"compose.yaml": fmt.Sprintf(web, "user: $C"), ".env": "A=1\nB=\"$A\"\nC=${B}\n"},
		"config": {
			"compose.yaml": "configs: {c: {environment: A}}\n" + fmt.Sprintf(web, "configs: [c]"),
			".env":         "A=1\n",
		},
		"env_file": {
			"compose.yaml": fmt.Sprintf(web, "env_file: web.env"),
			"web.env":      "# stays\nA\nC=$B\n",
			".env":         "A=1\nB=2\n",
		},
		"profile": {
			"compose.yaml": "services: {web: {image: nginx, profiles: [a]}, db: {image: $A, profiles: [b]}}",
			".env":         "COMPOSE_PROFILES=a\nA=postgres\n",
		},
		"override and extends": {
			"compose.yaml":          fmt.Sprintf(web, "extends: {file: '${DIR}/base.txt', service: base}"),
			"compose.override.yaml": "services: {web: {user: $A}}",
			"lib/base.txt":          "services: {base: {hostname: $B, env_file: .env}}",
			"lib/.env":              "# stays\nC=3\n",
			".env":                  "A=1\nB=two\nDIR=lib\n",
		},
		"include": {
			"compose.yaml": "include: [db/db.yaml, {path: web.yaml, env_file: shared.env}]",
			"db/db.yaml":   "services: {db: {image: 'postgres:$A', user: $B}}",
			"web.yaml":     fmt.Sprintf(web, "user: $C"),
			"db/.env":      "A=17\n",
			"shared.env":   "C=3\n",
			".env":         "B=2\n",
		},
	} {
		t.Run(name, func(t *testing.T) {
			shared := maps.Clone(files)
			for _, file := range []string{".env", "db/.env", "shared.env"} {
				if text, ok := files[file]; ok {
					shared[file] = otherApps + text
				}
			}
			original := loadOriginal(t, compose.Options{}, shared)
			if got := original.Project.Texts(); !maps.Equal(got, files) {
				t.Errorf("the project has %q, want %q", got, files)
			}
			whole := withAllOfEnv(*original.Project, shared)
			if got := compose.WithoutUnusedVariables(whole); !got.Same(*original.Project) {
				t.Errorf("the project of release 1.0 has %q, want %q", got.Texts(), files)
			}
			fetched, err := loadFetched(t, original)
			runtest.OK(t, err)
			if !reflect.DeepEqual(fetched.App.Clone(), original.App.Clone()) {
				t.Errorf("the fetched project changes %v", compose.Diff(original.App, fetched.App))
			}
		})
	}
}

func TestEnvFileThatAServiceReceivesStaysWhole(t *testing.T) {
	const env = "# a comment\nFILE=.env\nOWN=${OWN:-.env}\nA=1\n"
	for _, keys := range []string{
		"env_file: .env",
		"env_file: [{path: '${PWD}/${FILE}'}]",
		"env_file: '${OWN}'",
		"label_file: [.env]",
		"configs: [c]",
		"volumes: ['./.env:/app/.env:ro']",
		"volumes: ['.:/app:ro']",
	} {
		file := "services: {web: {image: nginx, " + keys + "}}"
		if strings.HasPrefix(keys, "configs") {
			file += "\nconfigs: {c: {file: .env}}"
		}
		files := map[string]string{"compose.yaml": file, ".env": env}
		project := *loadOriginal(t, compose.Options{Env: map[string]string{"PWD": "."}}, files).Project
		if got := compose.WithoutUnusedVariables(project).File(".env").Text; got != env {
			t.Errorf("with %s, .env is %q, want %q", keys, got, env)
		}
	}
}

func TestValuesThatOnlyASecretUsesAreNotKept(t *testing.T) {
	project := loadOriginal(t, compose.Options{}, map[string]string{
		"compose.yaml": "{services: {web: {image: nginx, secrets: [key]}}, secrets: {key: {environment: KEY}}}",
		".env":         "PART=hidden\nKEY=a-${PART}\n",
	}).Project
	if text, _ := json.Marshal(project); strings.Contains(string(text), "hidden") {
		t.Errorf("got %s, want no part of the secret", text)
	}
}

func TestInvalidPortNamesItsVariable(t *testing.T) {
	const file = "services:\n  web:\n    image: a\n    ports: ['${PORT}:80']\n"
	for _, c := range []struct{ env, shell, want string }{
		{"# ports\nOTHER=99999\nPORT=99999\n", "", ".env:3: variable PORT: invalid port 99999"},
		{"TEXT='a\nb'\nPORT=\"http\"\n", "", ".env:3: variable PORT: invalid port http"},
		{"PORT=80\n", "99999", "compose.yaml:4: variable PORT: invalid port 99999"},
	} {
		o := compose.Options{Dir: project(t, "compose.yaml", file, ".env", c.env)}
		if c.shell != "" {
			o.Env = map[string]string{"PORT": c.shell}
		}
		if _, err := compose.Load(t.Context(), o); fmt.Sprint(err) != c.want+": must be between 1 and 65535" {
			t.Errorf("with %q: got %v, want %s", c.env, err, c.want)
		}
	}
}
