package cli

import (
	"context"
	"errors"
	"testing"

	"piccolo.io/piccolo/node/feature/install/setup"
)

func TestNewKeysReportsEachOutcome(t *testing.T) {
	for _, x := range []struct {
		name      string
		args      []string
		fail      error
		code      int
		out, errs string
		did       []string
	}{
		{"done", []string{"--new-keys", "--yes"}, nil, 0, "Run this on board-2, board-3, as root, within 24 hours:\n\npiccolo join --rekey\n\nThen:\n  - Run `piccolo node promote board-2`.", "", []string{"stop", "install", "start", "reload"}},
		{"a refusal starts the daemon again", []string{"--new-keys", "--yes"}, errors.New("no"), 1, "", "no", []string{"stop", "install", "start"}},
		{"unconfirmed", []string{"--new-keys"}, nil, 2, "", "use --yes", nil},
		{"clock, unconfirmed", []string{"--clock"}, nil, 2, "", "use --yes", nil},
		{"foreground alone", []string{"--foreground"}, nil, 2, "", "requires --new-keys", nil},
	} {
		t.Run(x.name, func(t *testing.T) {
			b := newBench(t)
			b.booted, b.service.running = true, true
			b.write("piccolo.yaml", "data_dir: "+b.env["PICCOLO_DATA_DIR"]+"\n")
			a := b.app(&b.out)
			a.board.Machine.NewKeys = func(ctx context.Context, o setup.NewKeysOptions) (setup.NewKeysResult, error) {
				return setup.NewKeysResult{
					InitResult: setup.InitResult{NodeID: "n-000000000001", JoinCommand: "piccolo join --rekey"},
					Nodes:      []string{"board-2", "board-3"}, Masters: []string{"board-2"},
				}, errors.Join(o.Stop(ctx), x.fail)
			}
			b.want(x.code, a.run(t.Context(), append([]string{"piccolo", "recover"}, x.args...)), x.out, x.errs, x.did...)
		})
	}
}
