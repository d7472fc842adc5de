package cli

import (
	"strings"
	"testing"
	"time"

	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/cli/internal/clustercmd"
	"piccolo.io/piccolo/node/cli/internal/kit"
)

// Invalid input gets a clear message and the right exit code, and does not change the machine.
func TestBadInputIsExplainedAndChangesNothing(t *testing.T) {
	token, _, err := auth.NewAPIToken(auth.APIOptions{Fingerprint: strings.Repeat("ab", 16), Now: time.Now()})
	if err != nil {
		t.Fatal(err)
	}
	api := token.Reveal()
	long := strings.Repeat("a", 300)
	for _, tc := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{"init", "--name", "my board"}, 2, `flag --name: invalid name "my board"`},
		{[]string{"init", "--name", ""}, 2, "flag --name: name is empty"},
		{[]string{"init", "--name", long}, 2, "is 300 bytes long: at most 63"},
		{[]string{"init", "--name", "Board"}, 2, "invalid name"},
		{[]string{"init", "--cluster", "a_b"}, 2, "flag --cluster: invalid name"},
		{[]string{"init", "--advertise", "board-1"}, 2, `flag --advertise: invalid address "board-1"`},
		{[]string{"init", "--advertise", "10.0.0.1:99999"}, 2, "must be IP or IP:PORT"},
		{[]string{"init", "--advertise", "0.0.0.0"}, 2, "cannot reach 0.0.0.0"},
		{[]string{"init", "--advertise", long}, 2, "must be IP or IP:PORT"},
		{[]string{"init", "--api-port", "0"}, 2, "invalid port"},
		{[]string{"init", "--label", "novalue"}, 2, `invalid label "novalue": must be KEY=VALUE`},
		{[]string{"init", "--label", "a=1", "--label", "a=2"}, 2, `duplicate label "a"`},
		{[]string{"init", "--label", "k=" + long}, 2, "label k: invalid value"},
		{[]string{"init", "now"}, 2, `piccolo init: unexpected argument "now"`},
		{[]string{"join"}, 2, "a token is required"},
		{[]string{"join", "10.0.0.1", "--token", ""}, 2, "a token is required"},
		{[]string{"join", "10.0.0.1", "--token", "two words"}, 2, "malformed token"},
		{[]string{"join", "10.0.0.1", "--token", "pic1.ü"}, 2, "malformed token"},
		{[]string{"join", "10.0.0.1", "--token", strings.Repeat("x", 5000)}, 2, "malformed token"},
		{[]string{"join", "10.0.0.1", "--token-file", "/does/not/exist"}, 2, "read the token: open /does/not/exist"},
		{[]string{"join", "10.0.0.1", "--token-file", "/dev/zero"}, 2, "is larger than 4096 bytes"},
		{[]string{"join", "10.0.0.1", "--token", "a", "--token-file", "b"}, 2, "use either"},
		{[]string{"join", "10.0.0.1:0", "--token", "a"}, 2, `invalid port "0"`},
		{[]string{"join", "10.0.0.1:x", "--token", "a"}, 2, `invalid port "x"`},
		{[]string{"join", "https://10.0.0.1", "--token", "a"}, 2, "master"},
		{[]string{"join", "a b", "--token", "a"}, 2, "must be an IP address or a host name"},
		{[]string{"join", long, "--token", "a"}, 2, "longer than 253 characters"},
		{[]string{"join", "", "--token", "a"}, 2, "the host is missing"},
		{[]string{"join", "[::1", "--token", "a"}, 2, "the port is missing or not a number"},
		{[]string{"join", "[board]", "--token", "a"}, 2, "the port is missing or not a number"},
		{[]string{"join", "a", "b", "--token", "a"}, 2, `unexpected argument "b"`},
		{[]string{"join", "a", "--token", "a", "--role", "king"}, 2, `flag --role: invalid role "king"`},
		{[]string{"join", "a", "--foreground=maybe", "--token", "t"}, 2, `invalid boolean value "maybe"`},
		{[]string{"login"}, 2, "MASTER[:PORT] is missing"},
		{[]string{"login", "127.0.0.1:1", "--token", api}, 5, "connection refused"},
		{[]string{"login", "http://10.0.0.1", "--token", api}, 2, "invalid server"},
		{[]string{"login", "https://10.0.0.1/x", "--token", api}, 2, "invalid server"},
		{[]string{"login", "https://10.0.0.1", "--token", "pic1.x"}, 2, "Hint: copy the whole token again, or run `piccolo token create --admin` on a master"},
		{[]string{"login", "https://10.0.0.1", "--token", "pic1.x"}, 2, "Error: read API key: wrong kind of token"},
		{[]string{"login", "https://10.0.0.1", "--token", api[:50]}, 2, "token is incomplete"},
		{[]string{"login", "https://10.0.0.1", "--token", api + "x"}, 2, "token is too long"},
		{[]string{"login", "https://10.0.0.1", "--token", "hello"}, 2, "not a piccolo token"},
		{[]string{"login", "https://127.0.0.1:1", "--token", api}, 5, "connection refused"},
		{[]string{"login", "https://10.0.0.1", "--token", api, "--context", "local"}, 2, "invalid context name"},
		{[]string{"node", "show", "nobody"}, 3, `node "nobody" is not in this cluster`},
		{[]string{"node", "show", "../status"}, 3, "is not in this cluster"},
		{[]string{"node", "label", "board-1"}, 2, "KEY=VALUE… is missing"},
		{[]string{"node", "label", "board-1", "a=1", "a-"}, 2, "duplicate label"},
		{[]string{"node", "log-level", "board-1", "loud"}, 2, "log_level"},
		{[]string{"node", "resume", "board-1"}, 4, "not possible in this state"},
		{[]string{"token", "create", "--ttl", "soon"}, 2, "soon"},
		{[]string{"token", "create", "--ttl", "-1h"}, 2, "flag --ttl -1h0m0s is out of range: must be between 1m and 8760h (365 days)"},
		{[]string{"token", "create", "--ttl", "400d"}, 2, "flag --ttl 9600h0m0s is out of range"},
		{[]string{"token", "create", "--ttl", "0s"}, 2, "must be between 1m and 8760h"},
		{[]string{"token", "create", "--role", "king"}, 2, "flag --role"},
		{[]string{"token", "create", "--admin", "--role", "master"}, 2, "--admin and --role"},
		{[]string{"token", "create", "--user", "anna"}, 2, "--user requires --admin"},
		{[]string{"topology", "apply"}, 2, "--file is missing"},
		{[]string{"topology", "apply", "-f", "/does/not/exist"}, 2, "read topology: open"},
		{[]string{"topology", "apply", "-f", "/dev/zero"}, 2, "larger than"},
		{[]string{"events", "--limit", "-1"}, 2, "out of range"},
		{[]string{"check", "--master", "a:b:c"}, 2, `master "a:b:c"`},
		{[]string{"--server", "https://10.0.0.1", "status"}, 6, "not logged in"},
		{[]string{"completion", "tcsh"}, 2, "unsupported shell"},
	} {
		t.Run(strings.Join(tc.args, " ")[:min(40, len(strings.Join(tc.args, " ")))], func(t *testing.T) {
			b := newBench(t)
			b.serve()
			code := b.do(t.Context(), tc.args...)
			b.want(tc.code, code, "", tc.want)
			if b.out.Len() > 0 {
				t.Errorf("stdout: %q", b.out.String())
			}
			if len(b.err.String()) > 1200 {
				t.Errorf("the message is %d bytes long", b.err.Len())
			}
			if strings.Contains(b.err.String(), api) || strings.Contains(b.err.String(), string(token.Secret.Reveal())) {
				t.Error("the output reveals the token")
			}
		})
	}
}

func TestTopologyFileNamesTheField(t *testing.T) {
	for text, want := range map[string]string{
		"":                        "the file is empty",
		"- a":                     "read topology f",
		"name: farm\ncolour: red": `read topology f: line 2: unknown field "colour"`,
		"name: farm\nconfig:\n  log_level: info\n  pace: 3\n": `line 4: unknown field "pace"`,
		"name: farm\ntype: b: c\n":                            `read topology: f:2: unexpected ": "`,
		"name: farm\ntype: basic\nconfig: {heartbeat_interval: 1s, log_level: info, approval: token}": "heartbeat_interval 1s is too short: the minimum is 5s",
		"name: a b\ntype: basic": `invalid name "a b"`,
		"name: farm\ntype: mesh": `invalid type "mesh"`,
		"name: [farm]":           "cannot unmarshal",
	} {
		if _, err := clustercmd.ParseTopology("f", []byte(text)); err == nil || !strings.Contains(err.Error(), want) || kit.Classify(err).Kind.Codes().Exit != 2 {
			t.Errorf("%q: %v, want %s", text, err, want)
		}
	}
}

func TestValidMasterAddressesAreAccepted(t *testing.T) {
	for _, master := range []string{"10.0.0.1", "10.0.0.1:7443", "::1", "[::1]", "[::1]:7443", "fe80::1%eth0", "[fe80::1%eth0]", "board-1.lan", "board-1:80"} {
		if err := kit.CheckMaster(master); err != nil {
			t.Errorf("CheckMaster(%q) = %v, want nil", master, err)
		}
	}
}

// The node lists in a topology file are ignored.
func TestTopologyFileNodeListsAreIgnored(t *testing.T) {
	got, err := clustercmd.ParseTopology("f", []byte("name: farm\ntype: basic\nmaster_nodes: [a]\nsub_nodes: [b, c]\nconfig: {heartbeat_interval: 10s, log_level: info, approval: token}\n"))
	if err != nil || got.MasterNodes != nil || got.SubNodes != nil || got.Name != "farm" {
		t.Errorf("ParseTopology = %+v, %v; want the cluster farm without node lists", got, err)
	}
}
