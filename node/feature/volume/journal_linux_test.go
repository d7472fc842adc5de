package volume

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"piccolo.io/piccolo/node/agent/runner"
	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/api/rest"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/operation"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/host/runtest"
	"piccolo.io/piccolo/node/master/records"
	"piccolo.io/piccolo/node/workload"
)

// crash replaces the next attempt of an operation. It may call the real one. The leader then makes another attempt.
type crash func(ctx context.Context, attempt func(context.Context)) error

// defineCrashingKinds lets c.crashes interrupt restores and moves.
func (c *cluster) defineCrashingKinds() {
	for _, k := range []operation.Kind{
		{Name: kindRestore, Needs: Restore.Needs, Joinable: true, Work: operation.WorkOf(c.server.attemptRestore)},
		{Name: kindRestorePath, Needs: RestorePath.Needs, Work: operation.WorkOf(c.server.attemptPathRestore)},
		{Name: kindMove, Needs: Move.Needs, Joinable: true, Work: operation.WorkOf(c.server.attemptMove)},
	} {
		work := k.Work
		k.Work = func(ctx context.Context, p auth.Principal, plan json.RawMessage) (any, error) {
			select {
			case replacement := <-c.crashes:
				if err := replacement(ctx, func(ctx context.Context) { _, _ = work(ctx, p, plan) }); err != nil {
					c.t.Errorf("the first attempt: %v", err)
				}
				return nil, api.Interruptedf("the leader has lost power")
			default:
				return work(ctx, p, plan)
			}
		}
		c.server.operations.Define(k)
	}
}

func (b *board) file(name string) string { return filepath.Join(b.volumes, podmanName, "_data", name) }

func (b *board) wantFiles(want ...string) {
	b.c.t.Helper()
	entries, err := os.ReadDir(b.file(""))
	var got []string
	for _, e := range entries {
		got = append(got, e.Name())
	}
	if !slices.Equal(got, want) {
		b.c.t.Errorf("the volume has %q (%v), want %q", got, err, want)
	}
}

// startWithBackup returns a volume whose backup has the file "saved", and that also has "unsaved".
func startWithBackup(t *testing.T) (*cluster, *board, clusterbackup.Key) {
	c, on, key, _ := startBackedUpShop(t)
	c.Must(os.WriteFile(on.file("saved"), nil, 0o600))
	_, err := volumebackup.Now.Call(t.Context(), c.As(auth.RoleAdmin), volumebackup.Selection{Name: ref})
	c.Must(errors.Join(err, os.WriteFile(on.file("unsaved"), nil, 0o600)))
	return c, on, key
}

func archiveOf(name string, content []byte) *bytes.Buffer {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	_ = w.WriteHeader(&tar.Header{Name: name, Mode: 0o600, Size: int64(len(content)), Uid: os.Getuid(), Gid: os.Getgid()})
	_, _ = w.Write(content)
	_ = w.Close()
	return &archive
}

func TestRestoreKeepsLaterWritesIfItsLeaderDiesWhileTheServiceStarts(t *testing.T) {
	c, on, key := startWithBackup(t)
	c.crashes <- func(ctx context.Context, attempt func(context.Context)) error {
		c.crashDuringStart(ctx, attempt)
		return os.WriteFile(on.file("written"), nil, 0o600)
	}
	request := RestoreRequest{Volume: ref, Key: string(key.Encode()), ID: "once"}
	for range 2 { // the client has lost the first answer
		done, err := Restore.Call(t.Context(), c.As(auth.RoleAdmin), request)
		if err != nil || len(done) != 1 || done[0].Replaced == "" {
			t.Fatalf("got %+v and %v, want one volume and its former contents", done, err)
		}
		c.wantStarted()
		on.wantFiles("saved", "written")
	}
	if stored, _ := json.Marshal(c.server.operations.Records()); bytes.Contains(stored, []byte("AGE-SECRET-KEY")) {
		t.Errorf("the recovery key is stored: %s", stored)
	}
}

func TestRestoreFinishesADecidedSwapOnce(t *testing.T) {
	for name, test := range map[string]struct {
		// then is what happens after the decision. The staged archive has the file "staged".
		then func(context.Context, *board, *transfer.Staged) error
		want []string
	}{
		"not swapped yet": {
			func(context.Context, *board, *transfer.Staged) error { return nil },
			[]string{"staged"},
		},
		"swapped and written to": {
			func(ctx context.Context, on *board, staged *transfer.Staged) error {
				_, err := staged.Commit(ctx)
				return errors.Join(err, os.WriteFile(on.file("written"), nil, 0o600))
			},
			[]string{"staged", "written"},
		},
		"staged files lost": {
			func(ctx context.Context, _ *board, staged *transfer.Staged) error {
				staged.Discard(ctx)
				return nil
			},
			[]string{"saved"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, on, key := startWithBackup(t)
			c.crashes <- func(ctx context.Context, _ func(context.Context)) error {
				v := c.server.places.All()[0]
				hold, err := c.server.places.Hold(ctx, "restoring its data", v.Data)
				if err != nil {
					return err
				}
				hold.LeaveForNextAttempt()
				defer hold.Release()
				node := transfer.On(c.server.Host, on.ID)
				staged, err := node.Stage(ctx, v.Place, archiveOf("staged", nil), transfer.Options{})
				if err != nil {
					return err
				}
				swap, err := staged.Swap(ctx)
				part := replacementPart{Key: v.Key, Result: Restored{Volume: ref}, Swap: &swap}
				decided := new(journal).decide(ctx, &replacement{Node: on.ID, Parts: []replacementPart{part}})
				return errors.Join(err, decided, test.then(ctx, on, staged))
			}
			ctx := op.WithProgress(t.Context(), func(p op.Progress) {
				if strings.HasPrefix(p.Text, "waiting for another operation") {
					t.Error("the attempt waits for the hold of its own operation")
				}
			})
			request := RestoreRequest{Volume: ref, Key: string(key.Encode())}
			done, err := Restore.Run(ctx, c.Service.Router, auth.Admin("anna"), request)
			c.Must(err)
			c.wantStarted()
			on.wantFiles(test.want...)
			if _, err := os.Stat(filepath.Join(done[0].Replaced, "unsaved")); err != nil {
				t.Errorf("the result %+v does not name the former contents: %v", done, err)
			}
		})
	}
}

// These boards cannot rebuild an image, so the restore succeeds only if its second attempt does not try.
func TestRestoreOfAProtectedVolumeRecognizesItsImage(t *testing.T) {
	c, writer, _ := startProtected(t)
	d := c.server.disks.All()[0]
	result := Restored{Volume: ref, Node: writer.Name, Snapshot: "restore-1"}
	pending := func(image string, epoch uint64) *replacement {
		parts := []replacementPart{{Result: result}}
		return &replacement{Node: writer.ID, Disk: d.ID, Image: image, Epoch: epoch, Parts: parts}
	}
	c.crashes <- func(ctx context.Context, _ func(context.Context)) error {
		decided := new(journal).decide(ctx, pending("IMAGE", d.Epoch))
		return errors.Join(decided, c.server.disks.Edit(ctx, records.Writer{}, d.ID, func(r *disk.Record) error {
			r.Restore = "IMAGE"
			return nil
		}))
	}
	done, err := Restore.Call(t.Context(), c.As(auth.RoleAdmin), RestoreRequest{Volume: ref, Snapshot: "before"})
	if err != nil || !slices.Equal(done, []Restored{result}) {
		t.Errorf("got %+v and %v, want the result of the first attempt", done, err)
	}

	unactivated := &journal{Pending: pending("OTHER", d.Epoch)}
	if err := c.server.settleImage(t.Context(), unactivated); err != nil || unactivated.has(ref) {
		t.Errorf("an image that was not activated: got %+v and %v", unactivated, err)
	}
	failedOver := &journal{Pending: pending("OTHER", d.Epoch-1)}
	c.WantError(c.server.settleImage(t.Context(), failedOver), api.KindConflict, "may or may not")
}

// These boards cannot pass anonymous volumes, so the restore succeeds only if its second attempt does not try.
func TestRestoreOfAnAnonymousVolumeRecognizesItsCopy(t *testing.T) {
	c := startShop(t, workload.Protection{})
	on := c.running()
	instance := c.Service.Knowledge.Instances("shop")[0]
	slot := workload.SlotName("shop", instance.Service, instance.Slot)
	old := runner.AnonymousVolume{Name: strings.Repeat("a", 64), Slot: slot, Target: "/cache", Left: c.Now()}
	copied := runner.AnonymousVolume{Name: strings.Repeat("b", 64), Slot: slot, Target: "/cache"}
	report := func(list ...runner.AnonymousVolume) {
		on.Report(func(p workload.Plan, r *workload.Report) {
			on.report(p, r)
			text, _ := json.Marshal(list)
			r.Features = map[string]json.RawMessage{"anonymous": text}
		})
	}
	report(old)
	runtest.Until(t, "the old copy is listed", func() bool { return len(c.server.anonymous.All()) == 1 })
	result := Restored{Volume: c.server.anonymous.All()[0].Ref(), Node: on.Name}
	c.crashes <- func(ctx context.Context, _ func(context.Context)) error {
		defer report(old, copied)
		parts := []replacementPart{{Result: result}}
		return new(journal).decide(ctx, &replacement{Node: on.ID, Anonymous: []string{copied.Name}, Parts: parts})
	}
	done, err := Restore.Call(t.Context(), c.As(auth.RoleAdmin), RestoreRequest{Volume: result.Volume})
	if err != nil || !slices.Equal(done, []Restored{result}) {
		t.Errorf("got %+v and %v, want the result of the first attempt", done, err)
	}
}

// restoreCommand runs `piccolo volume restore`, and returns its output and its notes.
func (c *cluster) restoreCommand(f restoreFlags, key clusterbackup.Key) (out op.Output, notes string) {
	c.t.Helper()
	f.Key = filepath.Join(c.t.TempDir(), "recovery.key")
	c.Must(os.WriteFile(f.Key, key.Encode(), 0o600))
	terminal := op.Terminal{Confirm: func(string) error { return nil }, Note: func(text string) { notes += text }}
	out, err := runRestore(op.WithTerminal(c.t.Context(), terminal), c.As(auth.RoleAdmin), f)
	c.Must(err)
	return out, notes
}

func TestFailedVolumeDoesNotHideTheOthers(t *testing.T) {
	c, on, key := startWithBackup(t)
	app := protectedApp("shop", 1, workload.Protection{Backup: workload.BackupPolicy{To: "usb"}})
	unsaved := app.Services[0]
	unsaved.Name = "unsaved"
	unsaved.Replicas = 0
	unsaved.Spec.Mounts = []workload.Mount{{Type: workload.MountVolume, Source: "aaa", Target: "/data"}}
	app.Services = append(app.Services, unsaved)
	app.Volumes["aaa"] = workload.Volume{}
	app.Protections["aaa"] = app.Protections["db00"]
	_, err := api.DeployApp.Call(t.Context(), c.As(auth.RoleAdmin), api.DeployRequest{Name: "shop", App: app})
	c.Must(err)

	out, notes := c.restoreCommand(restoreFlags{Volume: "shop"}, key)
	done := out.Value.([]Restored)
	if len(done) != 2 || done[0].Volume != ref || done[0].Error != "" || done[1].Error == "" {
		t.Errorf("got %+v, want one restored and one failed volume", done)
	}
	if out.Exit == 0 || !strings.Contains(notes, "cannot restore shop/aaa") {
		t.Errorf("got the exit code %d and the notes %q, want a failure", out.Exit, notes)
	}
	on.wantFiles("saved")
}

func TestNewVolumeHasOneName(t *testing.T) {
	c, on, key := startWithBackup(t)
	on.Report(func(p workload.Plan, r *workload.Report) {
		on.report(p, r)
		if _, err := os.Stat(filepath.Join(on.volumes, "piccolo-shop-old")); err == nil {
			r.Volumes = append(r.Volumes, "piccolo-shop-old")
		}
	})
	out, _ := c.restoreCommand(restoreFlags{Volume: ref, As: "shop/old"}, key)
	name := out.Value.([]Restored)[0].Volume
	if _, err := Show.Call(t.Context(), c.As(auth.RoleAdmin), name); err != nil || name != "shop/old" {
		t.Errorf("the result names %s, which `volume show` answers with %v; want shop/old", name, err)
	}
}

func TestRestoreOutlastsTheLossOfTheVolumesNode(t *testing.T) {
	c, on, key := startWithBackup(t)
	for _, b := range c.boards {
		if on.Node == c.Main && b.Node != c.Main {
			c.Must(c.move(t.Context(), b)())
			on = b
		}
	}
	on.Report(func(_ workload.Plan, r *workload.Report) { *r = c.server.ReportOf(on.ID) }) // it is dead already
	// If the volume was moved above, its old copy has the file that the backup lacks.
	request := RestoreRequest{Volume: ref, Key: string(key.Encode()), IgnoreNewer: true}
	ended := make(chan error, 1)
	go func() {
		_, err := Restore.Call(t.Context(), c.As(auth.RoleAdmin), request)
		ended <- err
	}()
	runtest.Until(t, "the restore waits for the service to stop", func() bool {
		return slices.ContainsFunc(c.server.PlanOf(on.ID).Instances, func(i workload.Instance) bool { return i.Stopped })
	})
	on.Lose()
	c.Skip(time.Minute)
	c.Must(<-ended)
	c.running().wantFiles("saved")
}

// interruptedUpload is a client whose first upload breaks halfway.
type interruptedUpload struct {
	*client.HTTP
	once sync.Once
}

func (c *interruptedUpload) Stream(ctx context.Context, method, path string, in, out any) (err error) {
	broken := false
	c.once.Do(func() {
		broken = true
		half := io.MultiReader(io.LimitReader(in.(io.Reader), 2<<20), iotest.ErrReader(io.ErrUnexpectedEOF))
		err = c.HTTP.Stream(ctx, method, path, half, out)
	})
	if broken {
		return api.Interruptedf("lost the connection: %v", err)
	}
	return c.HTTP.Stream(ctx, method, path, in, out)
}

func TestImportFromAPipeThroughAFollowerOutlastsAnInterruption(t *testing.T) {
	c, on, _, _ := startBackedUpShop(t)
	leader, _, _ := c.Serve()
	config := c.ClientTLS(c.Main)
	config.NextProtos = []string{"http/1.1"} // as the daemon does
	toLeader := &http.Transport{TLSClientConfig: config}
	t.Cleanup(toLeader.CloseIdleConnections)
	_, socket, _ := c.Serve(func(o *rest.Options) {
		o.Handler = c.Handler(func(o *rest.HandlerOptions) {
			o.Leader = func() (rest.Leader, error) {
				return rest.Leader{Address: leader.Addr().String(), Via: toLeader, ViaLong: toLeader}, nil
			}
		})
	})
	follower, err := client.NewHTTP(client.HTTPOptions{Socket: socket})
	c.Must(err)
	t.Cleanup(follower.Close)
	_, err = follower.Do(t.Context(), "POST", "/api/v1/apps/shop/stop", nil, nil)
	c.Must(err)

	data := random(4 << 20)
	ctx := op.WithTerminal(t.Context(), op.Terminal{In: archiveOf("db", data)})
	_, err = runImport(ctx, &interruptedUpload{HTTP: follower}, struct {
		ImportRequest
		archiveFile
	}{ImportRequest{Volume: ref}, archiveFile{"-"}})
	c.Must(err)
	if got, err := os.ReadFile(on.file("db")); !bytes.Equal(got, data) {
		t.Errorf("the volume has %d bytes that are not the archive's: %v", len(got), err)
	}
	if all := c.server.operations.Records(); len(all) != 1 || all[0].State != operation.Done {
		t.Errorf("got the operations %+v, want one that is done", all)
	}
}
