package placement_test

import (
	"testing"

	"piccolo.io/piccolo/node/workload"
)

func TestReasonNamesTheDataThatWasNotRestored(t *testing.T) {
	t.Parallel()
	logs := workload.Mount{Type: workload.MountVolume, Source: "logs", Target: "/logs"}
	tests := []struct {
		name  string
		mount workload.Mount
		// moved means that the data had been moved to the lost node.
		moved    bool
		backedUp bool
	}{
		{name: "named volume", mount: logs},
		{name: "volume with backups", mount: logs, backedUp: true},
		{name: "moved volume", mount: logs, moved: true},
		{name: "host path", mount: workload.Mount{Type: workload.MountBind, Source: "/srv/logs", Target: "/logs"}},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			s := three()
			s.boards["n-3"].Volumes = []string{dbKey}
			a := shop("v1")
			a.Services[0].Spec.Mounts = append(a.Services[0].Spec.Mounts, test.mount)
			keep := "bring the node back"
			if test.backedUp {
				a.Protections = map[string]workload.Protection{"logs": {Backup: workload.BackupPolicy{To: "nas"}}}
				keep = "restore that volume too"
			}
			s.deploy(a)
			s.turns(5)
			same(t, "at first", s.on("shop", "db"), "1@board3")
			wantReason := func(want string) {
				t.Helper()
				s.turns(10)
				pending := s.turn().Pending
				if len(pending) != 1 || pending[0].Reason != want || pending[0].ReasonCode != workload.ReasonCannotMove {
					t.Errorf("pending = %+v, want one instance that cannot move, with the reason %q", pending, want)
				}
			}

			s.lose("n-3")
			s.home(workload.Home{Node: "n-2"})
			if test.moved {
				s.homes["piccolo-shop-logs"] = workload.Home{Node: "n-3"}
			}
			wantReason("its volume shop/logs is on board3, which is lost, and its other data is on board2: " +
				keep + ", or run `piccolo node rm board3` if the node will not return")

			s.back("n-3", false)
			wantReason("its volume shop/logs is on board3, and its other data is on board2: " +
				"run `piccolo volume move shop/logs board2`")

			s.homes[test.mount.DataKey("shop", nil)] = workload.Home{Node: "n-2"}
			s.turns(10)
			same(t, "after the move", s.on("shop", "db"), "1@board2")
		})
	}
}
