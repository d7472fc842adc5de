package cli

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/cli/internal/clustercmd"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/cli/internal/settings"
	"piccolo.io/piccolo/node/host/runtest"
)

// from returns a lookup function for a map.
func from(m map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) { v, ok := m[name]; return v, ok }
}

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "piccolo.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestEverySettingHasThreeSources(t *testing.T) {
	other := map[string]string{
		"output": "yaml", "log-level": "debug", "log-format": "json", "server": "https://a:1", "certificate-lifetime": "1m0s",
		"api-port": "1", "gossip-port": "2", "etcd-peer-port": "3", "link": "wan", "discovery": "off", "network": "10.9.0.0/16", "cluster": "farm",
	}
	for _, s := range settings.Table() {
		if s.Name == "config" {
			continue
		}
		t.Run(s.Name, func(t *testing.T) {
			v := other[s.Name]
			if v == "" {
				v = "/of/the/file"
			}
			path := writeFile(t, s.Key()+": "+v+"\n")
			config := map[string]string{"PICCOLO_CONFIG": path}
			check := func(what, want string, flags, env map[string]string) {
				t.Helper()
				got, err := settings.Resolve(from(flags), from(env))
				if err != nil {
					t.Fatalf("%s: Resolve failed: %v", what, err)
				}
				if got[s.Name] != want {
					t.Errorf("%s: %q, want %q", what, got[s.Name], want)
				}
			}
			check("default", s.Value, nil, nil)
			check("file", v, nil, config)
			env := map[string]string{"PICCOLO_CONFIG": path, s.Env(): s.Value}
			if s.Value != "" {
				check("environment over file", s.Value, nil, env)
				env[s.Env()] = v
				check("flag over environment", s.Value, map[string]string{s.Name: s.Value}, env)
			}
			check("an empty variable says nothing", v, nil, map[string]string{"PICCOLO_CONFIG": path, s.Env(): ""})
		})
	}
}

func TestConfigFlagWinsOverVariable(t *testing.T) {
	a, b := writeFile(t, "log_level: warn"), writeFile(t, "log_level: error")
	got, err := settings.Resolve(from(map[string]string{"config": a}), from(map[string]string{"PICCOLO_CONFIG": b}))
	if err != nil || got["log-level"] != "warn" {
		t.Fatalf("log-level = %q, %v; want warn, from the flag's file", got["log-level"], err)
	}
}

func TestBadSettingsNameTheirSource(t *testing.T) {
	path := writeFile(t, "# comment\nlog_level: loud\n")
	for _, tc := range []struct {
		name       string
		flags, env map[string]string
		want       string
	}{
		{"flag", map[string]string{"api-port": "70000"}, nil, `flag --api-port: invalid port "70000": must be between 1 and 65535`},
		{"port 0", map[string]string{"api-port": "0"}, nil, `flag --api-port: invalid port "0"`},
		{"port in words", map[string]string{"gossip-port": "http"}, nil, `invalid port "http"`},
		{"environment", nil, map[string]string{"PICCOLO_OUTPUT": "xml"}, `PICCOLO_OUTPUT: invalid value "xml": must be one of table, wide, json, yaml`},
		{"file", map[string]string{"config": path}, nil, path + `:2: log_level: invalid value "loud": must be one of`},
		{"relative path", map[string]string{"data-dir": "here"}, nil, `flag --data-dir: "here" is not an absolute path`},
		{"path with control character", map[string]string{"data-dir": "/a\nb"}, nil, "control character"},
		{"long path", map[string]string{"data-dir": "/" + strings.Repeat("a", 2000)}, nil, "too long (2001 bytes)"},
		{"server without https", map[string]string{"server": "http://a"}, nil, "invalid server"},
		{"server with path", map[string]string{"server": "https://a/b"}, nil, "invalid server"},
		{"server with user", map[string]string{"server": "https://u:p@a"}, nil, "must not contain a user, query or fragment"},
		{"missing named file", map[string]string{"config": "/does/not/exist.yaml"}, nil, "read configuration: open /does/not/exist.yaml"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := settings.Resolve(from(tc.flags), from(tc.env))
			if err == nil || !strings.Contains(err.Error(), tc.want) || kit.Classify(err).Kind != api.KindInvalid {
				t.Errorf("%v (%v), want %s", err, kit.Classify(err).Kind, tc.want)
			}
		})
	}
}

func TestInvalidConfigFilesAreRejected(t *testing.T) {
	for _, tc := range []struct{ name, text, want string }{
		{"unknown key", "data_dir: /a\n\nlog_lvel: info\n", `f:3: unknown key "log_lvel" (did you mean "log_level"?)`},
		{"dash instead of underscore", "data-dir: /a\n", `f:1: unknown key "data-dir" (did you mean "data_dir"?)`},
		{"nothing near", "zzz: 1\n", `f:1: unknown key "zzz" (valid keys are: data_dir, `},
		{"twice", "data_dir: /a\ndata_dir: /b\n", `f:2: duplicate key "data_dir"`},
		{"list", "data_dir: [/a]\n", "f:1: data_dir must be a single value"},
		{"not a map", "- a\n", "f:1: the file must consist of key: value lines"},
		{"not YAML", "a: b: c\n", "read configuration: f:1: unexpected \": \""},
		{"not YAML further down", "data_dir: /a\n\nb: [\n", "read configuration: f:3: unexpected indentation"},
		{"copied from a web page", "link: wifi\napi_port:\u00a07443\nlog_level: info\n", `f:2: non-breaking space after "api_port:"`},
		{"indented with a tab", "link: wifi\n\tapi_port: 7443\n", "f:2: the line is indented with a tab"},
		{"unknown anchor", "data_dir: /a\nrun_dir: *q\n", "read configuration: f:2: unknown anchor 'q'"},
		{"two documents", "data_dir: /a\n---\ndata_dir: /b\n", "a single YAML document"},
		{"config in itself", "config: /a\n", `unknown key "config"`},
		{"alias", "data_dir: &a /a\nrun_dir: *a\n", "run_dir must be a single value"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			_, err := settings.ParseFile("f", []byte(tc.text))
			if err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("%v, want %s", err, tc.want)
			}
		})
	}
	for _, empty := range []string{"", "\n", "# only a comment\n", "data_dir:\n", "---\n", "null\n"} {
		if got, err := settings.ParseFile("f", []byte(empty)); err != nil || len(got) != 0 {
			t.Errorf("ParseFile(%q) = %v, %v; want no entries", empty, got, err)
		}
	}
	if _, err := settings.ReadFile(writeFile(t, strings.Repeat("#", settings.MaxFile+1)), true); err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("huge file: %v", err)
	}
}

// A daemon that was rolled back must start with a newer release's file. Other commands report unknown keys.
func TestOnlyDaemonIgnoresUnknownKeys(t *testing.T) {
	b := newBench(t)
	b.env["PICCOLO_CONFIG"] = writeFile(t, "api_port: 7500\nfrom_tomorrow: {a: 1}\nlog_format: json\nnonsense: 1\n")
	b.want(2, b.do(t.Context(), "status"), "", `:2: unknown key "from_tomorrow"`)
	b.fail = errors.New("enough")
	b.want(1, b.do(t.Context(), "run"), "", `:4: unknown key \"nonsense\""}`, "run")
	if log := b.err.String(); !strings.Contains(log, `:2: unknown key \"from_tomorrow\""}`) || b.ran.APIPort != 7500 {
		t.Errorf("port %d, log %s", b.ran.APIPort, log)
	}
	b.env["PICCOLO_CONFIG"] = writeFile(t, "nonsense: 1\napi_port: 0\n")
	b.did = nil
	b.want(2, b.do(t.Context(), "run"), "", ":2: api_port: ")
}

// A locally configured log level overrides the plan's.
func TestLocalLogLevelOverridesPlan(t *testing.T) {
	for _, tc := range []struct {
		own        string
		plan, want slog.Level
	}{
		{"", slog.LevelDebug, slog.LevelDebug},
		{"", slog.LevelWarn, slog.LevelWarn},
		{"debug", slog.LevelInfo, slog.LevelDebug},
		{"info", slog.LevelDebug, slog.LevelInfo},
	} {
		b := newBench(t)
		b.env["PICCOLO_LOG_LEVEL"], b.fail = tc.own, errors.New("enough")
		b.want(1, b.do(t.Context(), "run"), "", "enough", "run")
		b.ran.Level.Set(tc.plan)
		if log := b.ran.Logger; !log.Enabled(t.Context(), tc.want) || log.Enabled(t.Context(), tc.want-1) {
			t.Errorf("own level %q, plan's %s: want %s", tc.own, tc.plan, tc.want)
		}
	}
}

func TestUpdateFileKeepsComments(t *testing.T) {
	path := writeFile(t, "# mine\ndata_dir: /a # old\n#api_port: 7443\nlog_level: warn\n")
	set := map[string]string{"data_dir": "/b: c", "api_port": "7444"}
	if err := settings.UpdateFile(path, set); err != nil {
		t.Fatal(err)
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	want := "# mine\ndata_dir: '/b: c'\n#api_port: 7443\nlog_level: warn\napi_port: 7444\n"
	if diff := cmp.Diff(want, string(got)); diff != "" {
		t.Error(diff)
	}
	before, _ := os.Stat(path)
	if err := settings.UpdateFile(path, set); err != nil {
		t.Fatal(err)
	}
	if after, _ := os.Stat(path); !os.SameFile(before, after) {
		t.Error("the file was written again though nothing changed")
	}
	if err := settings.UpdateFile(filepath.Join(t.TempDir(), "new", "f.yaml"), nil); err != nil {
		t.Error(err)
	}
	odd := writeFile(t, "{data_dir: /a}\n")
	if err := settings.UpdateFile(odd, map[string]string{"run_dir": "/r"}); err == nil || !strings.Contains(err.Error(), "manually") {
		t.Errorf("flow style: %v", err)
	}
}

func TestHelpAndVersionWorkWithABrokenFile(t *testing.T) {
	path := writeFile(t, "nonsense: 1\n")
	for _, args := range [][]string{{"version"}, {"version", "-o", "json"}, {"completion", "bash"}, {"init", "--help"}, {"help", "init"}, {"--version"}} {
		var out, errs bytes.Buffer
		code := Run(context.Background(), append([]string{"piccolo"}, args...), Streams{Out: &out, Err: &errs},
			Environment{Lookup: from(map[string]string{"PICCOLO_CONFIG": path}), Build: Build{Version: "v1"}})
		if code != 0 || out.Len() == 0 || errs.Len() > 0 {
			t.Errorf("%v: exit %d, %s", args, code, errs.String())
		}
	}
}

func TestAgoChoosesAReadableUnit(t *testing.T) {
	now := time.Date(2026, 11, 20, 12, 0, 0, 0, time.UTC)
	for d, want := range map[time.Duration]string{
		0: "now", 999 * time.Millisecond: "now", 3 * time.Second: "3s ago", 119 * time.Second: "119s ago", 2 * time.Minute: "2m ago",
		119 * time.Minute: "119m ago", 3 * time.Hour: "3h ago", 48 * time.Hour: "2d ago", -500 * time.Millisecond: "now", -time.Hour: "in 60m", -30 * 24 * time.Hour: "in 30d",
	} {
		if got := display.Ago(now.Add(-d), now); got != want {
			t.Errorf("%s: %q, want %q", d, got, want)
		}
	}
	if got := display.Ago(time.Time{}, now); got != "-" {
		t.Errorf("no time: %q", got)
	}
}

func TestSanitizeStripsControlCharacters(t *testing.T) {
	if got := display.Sanitize("a\x1b[31mb\x07\u202ec\r\nd\te\u009bf"); got != "a[31mbc d ef" {
		t.Errorf("Sanitize = %q, want the text without control characters", got)
	}
}

func FuzzConfigFile(f *testing.F) {
	for _, s := range []string{"data_dir: /a\nlog_level: info\n", "a: b: c", "{}", "? x\n: y", "&a [*a]", "data_dir: !!binary aGk=\n", "\xff\xfe", "api_port: 7443 # x"} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := settings.ParseFile("f", text)
		if err != nil {
			return
		}
		for key, e := range got {
			if e.Line < 1 {
				t.Errorf("key %q has no line", key)
			}
		}
		// A file that parses is either updated correctly or rejected.
		set := map[string]string{"data_dir": "/x", "log_level": "warn"}
		updated, err := settings.SetKeys(text, set)
		if err != nil {
			return
		}
		after, err := settings.ParseFile("f", updated)
		if err != nil {
			t.Fatalf("%q became unreadable as %q: %v", text, updated, err)
		}
		for key, e := range got {
			if want, changed := set[key]; changed && after[key].Value != want || !changed && after[key].Value != e.Value {
				t.Errorf("%s: %q after %q", key, after[key].Value, e.Value)
			}
		}
	})
}

// Tokens are never written to a shared temporary directory.
func TestContextsAreNeverATemporaryFile(t *testing.T) {
	a := newBench(t).app(io.Discard)
	runtest.NoTemporaryFiles(t)
	if err := a.WriteContexts(kit.Contexts{}); err != nil {
		t.Fatal(err)
	}
}

func FuzzContexts(f *testing.F) {
	f.Add([]byte("current: a\ncontexts:\n- name: a\n  server: https://a:7443\n  token: pica.x\n"))
	f.Add([]byte("contexts: 3"))
	f.Add([]byte("token: SECRET"))
	f.Fuzz(func(t *testing.T, text []byte) {
		c, err := kit.ParseContexts("f", text)
		if err != nil {
			return
		}
		for _, s := range c.Contexts {
			_ = c.TokenFor(s.Server)
		}
		c.Put(kit.SavedContext{Name: "a", Server: "https://a"})
		if s, ok := c.Find("a"); !ok || s.Server != "https://a" {
			t.Error("what was put is not found")
		}
	})
}

func FuzzTopologyFile(f *testing.F) {
	f.Add([]byte("name: farm\ntype: basic\nconfig: {heartbeat_interval: 10s, log_level: info, approval: token}\n"))
	f.Add([]byte(`{"name":"farm","color":"red"}`))
	f.Add([]byte("? [a]\n: b"))
	f.Fuzz(func(t *testing.T, text []byte) {
		if got, err := clustercmd.ParseTopology("f", text); err == nil && got.Validate() != nil {
			t.Error("an invalid topology was accepted")
		}
	})
}

func TestDiscoveryIsOnUnlessSwitchedOff(t *testing.T) {
	for value, off := range map[string]bool{"": false, "on": false, "off": true} {
		got, err := settings.Resolve(from(map[string]string{}), from(map[string]string{"PICCOLO_CONFIG": writeFile(t, ""), "PICCOLO_DISCOVERY": value}))
		if err != nil || got.Options().NoDiscovery != off {
			t.Errorf("PICCOLO_DISCOVERY=%q: NoDiscovery = %v, %v; want %v", value, got.Options().NoDiscovery, err, off)
		}
	}
}
