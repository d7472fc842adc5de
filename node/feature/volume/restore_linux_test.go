package volume

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/target"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/host/unit"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/node/workload/backuprecord"
	"piccolo.io/piccolo/podman"
)

// bundles stands in for the daemon, which creates the cluster's backups.
type bundles struct {
	api.Backups
	key clusterbackup.Key
}

func (b bundles) List(context.Context) (backuprecord.Backups, error) {
	return backuprecord.Backups{Fingerprint: b.key.Fingerprint, Key: &backuprecord.RecoveryKey{Recipient: b.key.Recipient()}}, nil
}

func (b bundles) Prepare(context.Context) (api.Bundle, error) { return b, nil }
func (bundles) Close() error                                  { return nil }
func (bundles) Write(io.Writer) (clusterbackup.Info, error)   { return clusterbackup.Info{}, nil }

// addTarget makes a directory the target usb, and returns the recovery key.
func (c *cluster) addTarget(dir string) clusterbackup.Key {
	key, err := clusterbackup.NewKey("home", c.CA.Fingerprint(), time.Now())
	c.Must(err)
	c.server.Backups = bundles{key: key}
	r := volumebackup.TargetRequest{Name: "usb", Config: target.Config{URL: dir}, Node: c.Main.Name}
	_, err = volumebackup.AddTarget.Call(c.t.Context(), c.As(auth.RoleAdmin), r)
	c.Must(err)
	return key
}

// startBackedUpShop starts a plain volume with backups, and returns the board that runs its service.
func startBackedUpShop(t *testing.T) (c *cluster, on *board, key clusterbackup.Key, usb string) {
	usb, ctx := t.TempDir(), t.Context()
	var st unix.Statx_t
	if unit.Booted() {
		t.Skip("under systemd, a transfer runs as a system service")
	} else if unix.Setxattr(usb, "user.test", nil, 0) != nil || unix.Statx(0, usb, 0, unix.STATX_BTIME, &st) != nil || st.Mask&unix.STATX_BTIME == 0 {
		t.Skip("the file system has no extended attributes or creation times")
	}
	c = startShop(t, workload.Protection{})
	admin := c.As(auth.RoleAdmin)
	on = c.running()
	key = c.addTarget(usb)
	app := protectedApp("shop", 1, workload.Protection{Backup: workload.BackupPolicy{To: "usb"}})
	_, err := api.DeployApp.Call(ctx, admin, api.DeployRequest{Name: "shop", App: app})
	c.Must(err)
	_, err = on.podman.EnsureVolume(ctx, podman.Volume{Name: podmanName})
	c.Must(err)
	on.Report(on.report)
	runtest.Until(t, "the volume is listed", func() bool { return len(c.server.Cluster.Volumes()) == 1 })
	return c, on, key, usb
}

// TestRestoreFromALostNode: the command warns of the lost node's instance, and waits for the one that replaces it.
func TestRestoreFromALostNode(t *testing.T) {
	c, on, key, _ := startBackedUpShop(t)
	for _, b := range c.boards {
		if b.Node != c.Main && on.Node == c.Main {
			c.Must(c.move(t.Context(), b)())
			on = b
		}
	}
	_, err := volumebackup.Now.Call(t.Context(), c.As(auth.RoleAdmin), volumebackup.Selection{Name: ref})
	c.Must(err)
	on.Lose()
	c.Skip(on.Record().LostAt().Sub(c.Now())) // however long that took
	waited := false
	c.server.places.AwaitStart(op.WithProgress(t.Context(), func(p op.Progress) {
		waited = waited || p.Text == "starting the services"
		c.Skip(time.Minute)
	}), []string{ref})
	if !waited {
		t.Error("a command does not wait for a node that may be restarting")
	}
	request := RestoreRequest{Volume: ref, Key: string(key.Encode())}
	lock, err := c.server.places.Lock(t.Context(), podmanName)
	c.Must(err)
	returns := sync.OnceFunc(func() {
		on.boot()
		runtest.Until(t, "the node returns", func() bool { return !on.Record().Lost() })
		lock.Release()
	})
	_, err = c.server.attemptRestore(op.WithProgress(t.Context(), func(p op.Progress) {
		if strings.HasPrefix(p.Text, "waiting for another") {
			returns()
		}
	}), auth.Admin("anna"), restorePlan{Request: request})
	if !errors.Is(err, op.ErrInterrupted) {
		t.Fatalf("the leader would not repeat a restore whose node has returned: %v, want ErrInterrupted", err)
	}
	on.Lose()
	c.Skip(time.Minute)

	var steps sync.Map
	ctx := op.WithProgress(t.Context(), func(p op.Progress) { steps.Store(p.Text, true) })
	_, err = Restore.Run(ctx, c.Service.Router, auth.Admin("anna"), request)
	c.Must(err)
	warned := false
	for step := range steps.Range {
		if warned = warned || strings.HasPrefix(step.(string), on.Name+" is lost"); strings.Contains(step.(string), "not ready") {
			t.Errorf("the command ended with %q", step)
		}
	}
	if !warned {
		t.Error("the command does not name the lost node")
	}
}

// TestBackupsFollowIdentity moves a plain volume, creates it again, and finally removes its node.
func TestBackupsFollowIdentity(t *testing.T) {
	c, on, key, usb := startBackedUpShop(t)
	admin, ctx := c.As(auth.RoleAdmin), t.Context()
	file := func() string { return filepath.Join(on.volumes, podmanName, "_data", "db") }
	write := func(text string) error { return os.WriteFile(file(), []byte(text), 0o600) }
	backUp := func() {
		t.Helper()
		list, err := volumebackup.Now.Run(ctx, c.Service.Router, auth.Admin("anna"), volumebackup.Selection{Name: ref})
		if err != nil || list[0].Changed {
			t.Fatalf("the backup is %+v, %v", list, err)
		}
	}
	restore := func(deleted bool) error {
		_, err := Restore.Call(ctx, admin, RestoreRequest{Volume: ref, Key: string(key.Encode()), Deleted: deleted})
		return err
	}
	restores := func(deleted bool, want string) {
		t.Helper()
		c.Must(errors.Join(write("unsaved"), restore(deleted)))
		if got, err := os.ReadFile(file()); string(got) != want {
			t.Fatalf("restored %q, %v; want %q", got, err, want)
		}
	}
	wantDeleted := func(want ...bool) {
		t.Helper()
		list, err := volumebackup.ListArchives.Call(ctx, admin, volumebackup.ArchivesRequest{Selection: volumebackup.Selection{Name: ref}})
		if !slices.EqualFunc(list, want, func(a volumebackup.Archive, deleted bool) bool { return a.Deleted == deleted }) {
			t.Fatalf("the archives are %+v, %v", list, err)
		}
	}
	c.Must(write("first"))
	backUp()

	from := on
	for _, b := range c.boards {
		if b != from && b.Node != c.Main {
			on = b
		}
	}
	c.Must(errors.Join(c.move(ctx, on)(), write("precious")))
	backUp()
	restores(false, "precious")
	backUp()
	wantDeleted(false, false, false)

	c.Must(errors.Join(os.RemoveAll(filepath.Dir(file())), os.Mkdir(filepath.Dir(file()), 0o755), write("new")))
	_, err := volumebackup.AddTarget.Call(ctx, admin, volumebackup.TargetRequest{Name: "usb", Config: target.Config{URL: usb}, Node: c.Main.Name, Replace: true})
	c.Must(err) // the leader now reads the target again, as it does after a deploy
	runtest.Eventually(t, "the new volume has no backup", func() string {
		list, err := volumebackup.ListStatus.Call(ctx, admin, op.None{})
		if slices.ContainsFunc(list, func(s volumebackup.Status) bool { return s.Name == ref && s.Archive.Deleted && s.Last.IsZero() }) {
			return ""
		}
		return fmt.Sprint(list, err)
	})
	prune := volumebackup.PruneRequest{Selection: volumebackup.Selection{Name: ref}, Deleted: true}
	_, err = volumebackup.Prune.Call(ctx, admin, prune)
	c.WantError(err, api.KindConflict, "no backup yet")
	backUp()
	wantDeleted(true, true, true, false)
	c.WantError(restore(false), api.KindConflict, "created again")
	c.wantRecreated(volumebackup.Wanted{Key: key, Newest: true})
	restores(true, "precious")
	restores(true, "precious") // a client may repeat the request
	reading, err := c.server.backups.Find(ctx, c.server.places.All()[0].Data, volumebackup.Wanted{Key: key, Deleted: true})
	c.Must(err)
	_, err = volumebackup.Prune.Call(ctx, admin, prune)
	c.WantError(err, api.KindConflict, "is being restored")
	reading.Close()
	_, err = volumebackup.Prune.Call(ctx, admin, prune)
	c.Must(err)
	wantDeleted(false)
	restores(false, "new")

	c.Must(os.RemoveAll(filepath.Join(from.volumes, podmanName)))
	from.Report(from.report)
	c.Must(c.server.places.Forget(ctx, podmanName, from.ID))
	on.Lose()
	_, err = api.RemoveNode.Call(ctx, admin, on.ID)
	c.Must(err)
	runtest.Eventually(t, "the hint", func() string {
		st, err := api.GetStatus.Call(ctx, admin, op.None{})
		_, hint, _ := strings.Cut(fmt.Sprint(st.Down), "restore the backup of 2")
		if !strings.Contains(hint, "`piccolo volume restore "+ref+"`, or "+workload.StartEmptyHint("shop")) {
			return fmt.Sprint(st.Down, err)
		}
		return ""
	})
}

// wantRecreated checks that a restore which cannot refuse the first backup of a recreated volume can point that out.
func (c *cluster) wantRecreated(w volumebackup.Wanted) {
	c.t.Helper()
	source, err := c.server.backups.Find(c.t.Context(), c.server.places.All()[0].Data, w)
	c.Must(err)
	defer source.Close()
	if !source.Recreated {
		c.t.Error("Recreated = false, want true")
	}
}
