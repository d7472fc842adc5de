package boardcmd

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/renameio/v2"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/api/clusterbackup"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/cli/internal/display"
	"piccolo.io/piccolo/node/cli/internal/kit"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/feature/volume/recoverykit"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/node/workload/backuprecord"
)

// BackupCommands returns the commands below `piccolo backup`.
func (a *Commands) BackupCommands() []kit.Command {
	return []kit.Command{{
		Path:  "backup",
		Usage: "back up the cluster and its volumes, and restore the cluster",
		Help: "A backup restores the cluster after all masters are lost. " +
			"It is encrypted with the recovery key, which `piccolo install` saves in ~/.config/piccolo, " +
			"and `piccolo init` next to admin.token. Keep it in two safe places, off the nodes. " +
			"Two subs also hold the latest hourly backup.",
		Examples: []string{
			"piccolo backup save farm.piccolo",
			"piccolo backup ls",
			"piccolo backup verify farm.piccolo --key recovery.key",
			"piccolo backup restore farm.piccolo --key recovery.key",
		},
	}, {
		Path:  "backup save",
		Args:  "FILE|-",
		Usage: "create a backup of the whole cluster",
		Help: "The backup contains every change acknowledged so far. " +
			"An existing FILE is replaced only after the new backup is complete. Use - for standard output.",
		Examples: []string{"piccolo backup save farm.piccolo", "piccolo backup save - | ssh nas 'cat > farm.piccolo'",
			"piccolo --server https://10.0.0.1:7443 backup save farm.piccolo"},
		Run: a.saveBackup,
	}, {
		Path:  "backup ls",
		Usage: "list the newest backups of the cluster and its volumes",
		Help: "The last row is the newest snapshot of the queried master's store; -o wide lists all of them. " +
			"Backups are encrypted. On a sub, lists the backup that the sub holds and its path. " +
			"For the backups on targets, `piccolo backup status` has details and JSON output, " +
			"and `piccolo volume restore` restores a volume.",
		Examples: []string{"piccolo backup ls", "piccolo backup ls -o json"},
		Run:      a.listBackups,
	}, {
		Path:  "backup verify",
		Args:  "FILE|-",
		Usage: "verify the integrity of a backup",
		Help: "Does not require a cluster. Without --key, verifies only the outer checksum. " +
			"With --key, decrypts the backup and verifies its contents, including every store record.",
		Examples: []string{
			"piccolo backup verify farm.piccolo",
			"piccolo backup verify farm.piccolo --key recovery.key",
		},
		Flags: []ucli.Flag{keyFlag()},
		Local: a.verifyBackup,
	}, {
		Path:  "backup restore",
		Args:  "FILE|URL|-",
		Usage: "restore the cluster on this board after all masters are lost",
		Help: "Run this on a board that is not in a cluster. " +
			"It becomes the only master of the original cluster, " +
			"with the same certificates and the state at the time of the backup. " +
			"A former sub of the cluster needs a new name (--name). " +
			"Subs reconnect automatically: immediately if this board has the address of a former master, " +
			"otherwise through gossip. " +
			"Restore only if no master is running: all changes made since the backup are lost. " +
			"Given the URL or directory of a backup target, it restores the newest backup there. " +
			"With a recovery kit, `piccolo restore` does this and all further steps from your laptop.",
		Examples: []string{"piccolo backup restore farm.piccolo --key recovery.key",
			"piccolo backup restore - --key recovery.key --name board-1 --advertise 10.0.0.1 < farm.piccolo",
			"piccolo backup restore sftp://backup@nas/srv/piccolo --credentials id_ed25519 --key recovery.key"},
		Flags: slices.Concat(machineFlags(), []ucli.Flag{keyFlag()}, sourceFlags()),
		Local: a.restoreCluster,
	}, {
		Path:  "backup key",
		Args:  "FILE",
		Usage: "create a recovery key, or replace a lost one",
		Help: "The key is generated on this machine, and only its public part is sent to the masters. " +
			"Existing backups still require the key they were encrypted with.",
		Examples: []string{"piccolo backup key recovery.key", "piccolo backup key --replace recovery-2.key"},
		Flags:    []ucli.Flag{&ucli.BoolFlag{Name: "replace", Usage: "replace the cluster's existing key"}},
		Run:      a.makeRecoveryKey,
	}}
}

func (a *Commands) listBackups(c *ucli.Context, conn *client.HTTP, _ []string) error {
	answer, err := conn.Backups(c.Context)
	if err != nil {
		return err
	}
	list := answer.Value
	st, err := conn.Stale().Status(c.Context)
	storeDown := err != nil || st.Value.Self.Store != nil && st.Value.Self.Store.State != api.StoreServing
	a.adviseBackups(list, answer.AsOf != nil, storeDown)
	return a.Print(list, func(w io.Writer) {
		scheduled, _ := volumebackup.ListStatus.Call(c.Context, conn, op.None{}) // only a leader knows the targets
		a.BackupTable(list, scheduled).Write(w)
	})
}

func (a *Commands) verifyBackup(c *ucli.Context) error {
	var key *clusterbackup.Key
	if c.IsSet("key") {
		k, err := ReadRecoveryKey(c.String("key"))
		if err != nil {
			return err
		}
		key = &k
	}
	in, err := a.openBackup(c.Args().First())
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // read-only
	v, err := setup.VerifyBackup(c.Context, in, key)
	if err != nil {
		return err
	}
	answer := backupOutputOf(v.Info, c.Args().First())
	answer.Opened = v.Opened
	answer.Records = v.Records
	return a.Print(answer, func(w io.Writer) {
		if v.Opened {
			fmt.Fprintf(w, "Backup is valid: it was decrypted, and all %d records are intact.\n", v.Records)
		} else {
			fmt.Fprintln(w, "The checksum matches. Use --key FILE to decrypt the backup and verify its contents.")
		}
		answer.lines(w, a.Now())
	})
}

// backupOutput is the JSON output of backup save and backup verify.
type backupOutput struct {
	clusterbackup.Manifest
	File   string `json:"file"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
	// Opened reports whether the backup was decrypted. Records is set only if it was.
	Opened  bool `json:"opened"`
	Records int  `json:"records"`
}

func backupOutputOf(info clusterbackup.Info, file string) backupOutput {
	return backupOutput{
		Manifest: info.Manifest,
		File:     file,
		Bytes:    info.Bytes,
		SHA256:   hex.EncodeToString(info.SHA256[:]),
	}
}

func (b backupOutput) lines(w io.Writer, now time.Time) {
	fmt.Fprintf(w, "Cluster     %s (%s)\n", b.Cluster, b.ClusterID)
	fmt.Fprintf(w, "Created     %s (%s) by %s, piccolo %s\n",
		b.Time.Local().Format(time.DateTime), display.Ago(b.Time, now),
		display.Sanitize(b.Node), display.Sanitize(b.Version))
	fmt.Fprintf(w, "Revision    %d of epoch %d\n", b.Revision, b.Epoch)
	fmt.Fprintf(w, "Size        %s\n", display.Size(b.Bytes))
	fmt.Fprintf(w, "Public key  %s\n", b.Recipient)
}

func (a *Commands) saveBackup(c *ucli.Context, conn *client.HTTP, arg []string) error {
	ctx := c.Context
	file := arg[0]
	if file == "-" {
		if a.IsTerminal(a.Streams.Out) {
			return api.Invalidf("refusing to write a backup to a terminal").
				WithHint("specify a file, or redirect standard output")
		}
		info, err := a.fetchBackup(ctx, conn, a.Streams.Out)
		if err != nil {
			return err
		}
		a.warnIncomplete(info)
		a.Notef("Backup of cluster %s: revision %d, %s.", info.Cluster, info.Revision, display.Size(info.Bytes))
		return nil
	}
	if err := clusterbackup.CheckOverwrite(file); err != nil {
		return err
	}
	out, err := renameio.NewPendingFile(file, renameio.WithStaticPermissions(0o600))
	if err != nil {
		return api.Invalidf("cannot save the backup: %w", err)
	}
	defer func() { _ = out.Cleanup() }() // no-op after a successful replace
	info, err := a.fetchBackup(ctx, conn, out)
	if err != nil {
		return err
	}
	if err := out.CloseAtomicallyReplace(); err != nil {
		return fmt.Errorf("cannot save the backup: %w", err)
	}
	a.warnIncomplete(info)
	answer := backupOutputOf(info, file)
	return a.Print(answer, func(w io.Writer) {
		fmt.Fprintf(w, "Saved as %s.\n", file)
		answer.lines(w, a.Now())
	})
}

func (a *Commands) warnIncomplete(info clusterbackup.Info) {
	if !info.Complete {
		a.Notef("Warning: the master that created this backup had no quorum, so the latest changes may be missing.")
	}
}

// fetchBackup streams a backup to out and verifies its checksum.
func (a *Commands) fetchBackup(ctx context.Context, conn *client.HTTP, out io.Writer) (info clusterbackup.Info, err error) {
	a.Step("creating the backup on the master")
	r, w := io.Pipe()
	var checkErr error
	var checking sync.WaitGroup
	checking.Go(func() {
		info, checkErr = clusterbackup.Check(r)
		_, _ = io.Copy(io.Discard, r) // drain the rest of a damaged backup
	})
	p := &kit.Progress{Session: a.Session, Writer: out}
	err = conn.SaveBackup(ctx, io.MultiWriter(p, w))
	_ = w.CloseWithError(err)
	p.End()
	checking.Wait()
	if err == nil && errors.Is(checkErr, clusterbackup.ErrDamaged) {
		err = api.Unavailablef("the backup download is incomplete or corrupt: %w", checkErr).
			WithHint("discard the partial output and try again")
	}
	return info, cmp.Or(err, checkErr) // a failed download also fails the check
}

// adviseBackups prints warnings about the backups. alone means that the queried master has no quorum, so list may be
// incomplete.
func (a *Commands) adviseBackups(list backuprecord.Backups, sub, alone bool) {
	if list.KeyFile != "" {
		a.Notef("Warning: this node receives no backups while a recovery key is stored on it. "+
			"Move %s off the node and keep it in two safe places.", display.Sanitize(list.KeyFile))
	}
	switch {
	case sub:
		a.Notef("a sub lists only the backup that it holds")
	case list.Key == nil && alone:
		a.Notef("Cannot determine whether the cluster has a recovery key: the masters have no quorum.")
	case list.Key == nil:
		a.Notef("Warning: backups are disabled because this cluster has no recovery key. " +
			"To create one, run: piccolo backup key recovery.key")
	case list.Key.OnMaster != "":
		a.Notef("Warning: the recovery key is stored on this master. "+
			"Move %s off the node and keep it in two safe places.", display.Sanitize(list.Key.OnMaster))
	}
}

// BackupTable lists the backups of volumes, then those of the cluster, and then the snapshots of the master's store.
func (a *Commands) BackupTable(list backuprecord.Backups, scheduled []volumebackup.Status) *kit.Grid {
	g := &kit.Grid{Session: a.Session, Head: []string{"TYPE", "NODE", "REVISION", "CREATED", "SIZE", "PATH"}}
	addScheduled := func(kind string, ofCluster bool) {
		for _, s := range scheduled {
			if s.Last.IsZero() || (s.App == "") != ofCluster {
				continue
			}
			bytes := ""
			if s.Archive.Name != "" {
				bytes = display.Size(s.Archive.Bytes)
			}
			g.Add(kind, "target "+s.Target, "", display.Ago(s.Last, a.Now()), bytes, s.Name)
		}
	}
	addScheduled("volume", false)
	addScheduled("backup", true)
	for _, h := range list.Held {
		g.Add("backup", h.NodeName, fmt.Sprint(h.Revision), display.Ago(h.Time, a.Now()), display.Size(h.Bytes), h.Path)
	}
	snapshots := list.Snapshots // newest first
	if !a.Wide() {
		snapshots = snapshots[:min(len(snapshots), 1)]
	}
	for _, s := range snapshots {
		age := display.Ago(s.Time, a.Now())
		g.Add("snapshot", "this master", fmt.Sprint(s.Revision), age, display.Size(s.Bytes), s.Path)
	}
	return g
}

// keyOutput is the output of `piccolo backup key -o json`.
type keyOutput struct {
	backuprecord.RecoveryKey
	File string `json:"file"`
}

func (a *Commands) makeRecoveryKey(c *ucli.Context, conn *client.HTTP, arg []string) error {
	file := arg[0]
	st, err := conn.Status(c.Context)
	if err != nil {
		return err
	}
	list, err := conn.Backups(c.Context)
	if err != nil {
		return err
	}
	if have := list.Value.Key; have != nil && !c.Bool("replace") {
		return api.Conflictf("the cluster already has a recovery key, created %s (%s)",
			have.CreatedAt.Local().Format(time.DateOnly), display.Sanitize(have.Recipient)).
			WithHint("use --replace if that key is lost; existing backups still require the old key")
	}
	key, err := clusterbackup.NewKey(st.Value.Cluster.Name, list.Value.Fingerprint, a.Now())
	if err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return api.Invalidf("cannot write the recovery key: %w", err)
	}
	_, err = f.Write(key.Encode())
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	set, err := conn.SetRecoveryKey(c.Context, key.Recipient(), c.Bool("replace"))
	if err != nil {
		return keyNotSet(err, key, file)
	}
	a.rememberKey(key, list.Value.Key)
	return a.PrintLine(keyOutput{set, file},
		"Recovery key %s of cluster %s saved to %s.\nKeep it in two safe places, not on a node. "+
			"Backups cannot be decrypted without it.\n", set.Recipient, st.Value.Cluster.Name, file)
}

// rememberKey saves a new key for later commands, unless this machine is a node. It also writes a kit with the new key
// for each saved kit with the old one. The old files stay, because they open the older backups.
func (a *Commands) rememberKey(key clusterbackup.Key, old *backuprecord.RecoveryKey) {
	if old != nil {
		a.Notef("Recovery kits with the old key cannot restore later backups.")
	}
	if a.NodeKeyFile() != "" || a.ConfigDir() == "" {
		return
	}
	ring := recoverykit.Keyring(a.ConfigDir())
	if _, err := ring.SaveKey(key); err != nil {
		a.Notef("Warning: commands will need --key, because the key cannot be saved in %s: %v", ring, err)
		return
	}
	a.Notef("A copy of the key is in %s, so that commands need no --key.", ring)
	if old == nil {
		return
	}
	for _, k := range ring.Kits(old.Recipient) {
		k.Key = key
		if file, err := ring.SaveKit(k); err != nil {
			a.Notef("Warning: cannot write a new recovery kit for target %s: %v", k.Target, err)
		} else {
			a.Notef("The new recovery kit for target %s is %s. Copy it to your safe places.", k.Target, file)
		}
	}
}

// keyNotSet removes the file of a key that the masters rejected. If the outcome is unknown, it keeps the file, which
// may be the only key for future backups.
func keyNotSet(err error, key clusterbackup.Key, file string) error {
	switch e := kit.Classify(err); e.Kind {
	case api.KindUnavailable, api.KindInternal:
		return &api.Error{
			Kind:    e.Kind,
			Err:     err,
			Message: fmt.Sprintf("%s; the new key may already be active, so %s was kept", e.Message, file),
			Hint: fmt.Sprintf("run `piccolo backup ls -o json` to see the active recipient; "+
				"if it is %s, keep the file; otherwise delete it and try again", key.Recipient()),
		}
	}
	return errors.Join(err, os.Remove(file))
}

func keyFlag() ucli.Flag {
	return &ucli.StringFlag{Name: "key", Usage: "`FILE` containing the cluster's recovery key"}
}

// openBackup opens the named file, or stdin for "-".
func (a *Commands) openBackup(name string) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(a.Streams.In), nil
	}
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, api.NotFoundf("cannot open backup: %w", err)
	}
	return f, err
}

// ReadRecoveryKey reads and parses the recovery key in file.
func ReadRecoveryKey(file string) (clusterbackup.Key, error) {
	text, err := kit.ReadSecret("recovery key", file, clusterbackup.MaxKeyFile)
	if err != nil {
		return clusterbackup.Key{}, err
	}
	return clusterbackup.ParseKey(text)
}

// restoreOutput is the output of `piccolo backup restore -o json`.
type restoreOutput struct {
	setup.RestoreResult
	readyAfter
}

func (a *Commands) restoreCluster(c *ucli.Context) error {
	if !c.IsSet("key") {
		return api.Invalidf("a recovery key is required").WithHint(clusterbackup.KeyHint)
	}
	d, err := a.Describe(c)
	if err != nil {
		return err
	}
	key, err := ReadRecoveryKey(c.String("key"))
	if err != nil {
		return err
	}
	in, err := a.openSource(c, key)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // read-only
	p, err := a.choosePlace(c.Context, c.Bool("foreground"))
	if err != nil {
		return err
	}
	res, err := a.Machine.Restore(c.Context, setup.RestoreOptions{
		InitOptions: setup.InitOptions{
			Options:   a.NodeOptions(),
			Name:      d.Name,
			Advertise: d.Advertise,
			Labels:    d.Labels,
			Waiting:   a.printWaiting,
		},
		Backup:   in,
		Key:      key,
		Progress: a.Step,
	})
	if err != nil {
		return a.nameCluster(c.Context, err)
	}
	a.PrintWarnings(res.Warnings)
	err = a.bringUp(c.Context, p, res.NodeID, func(took time.Duration) error {
		return a.Print(restoreOutput{res, readyAfter{took.Seconds()}}, func(w io.Writer) {
			a.restoredPage(w, res, took)
		})
	})
	if err == nil || c.Context.Err() == nil {
		return err
	}
	next := "run `piccolo status` to see when the node is Ready"
	if p.service == nil {
		next = "run `piccolo run` to start the daemon"
	}
	return api.Unavailablef("the cluster is restored, but its master is not Ready yet: %w", err).
		WithHint("do not restore again; %s", next)
}

func (a *Commands) restoredPage(w io.Writer, res setup.RestoreResult, took time.Duration) {
	names := func(list []setup.Known) string {
		var out []string
		for _, n := range list {
			out = append(out, n.Name+" ("+n.IP+")")
		}
		return display.Sanitize(strings.Join(out, ", "))
	}
	backupTime := res.BackupTime.Local().Format(time.DateTime)
	fmt.Fprintf(w, "Cluster %s (%s) restored to its state of %s (%s). This machine is its master %s (%s).\n",
		res.Cluster, res.ClusterID, backupTime, display.Ago(res.BackupTime, a.Now()), res.Name, res.NodeID)
	readyLine(w, took)
	fmt.Fprintf(w, "API address   https://%s\n", res.API)
	fmt.Fprintf(w, "Restored      %d records; starting epoch %d\n", res.Records, res.Epoch)
	if len(res.Subs) > 0 {
		fmt.Fprintf(w, "Subs          %s: they reconnect automatically\n", names(res.Subs))
	}
	if len(res.Masters) > 0 {
		fmt.Fprintf(w, "Lost masters  %s: they rejoin if they return; run `piccolo node rm` to remove them\n",
			names(res.Masters))
	}
	if r := res.Replaced; r != nil {
		fmt.Fprintf(w, "Replaced      %s (%s): this node took its name; "+
			"if it is still running, run `systemctl stop piccolo && piccolo reset` on it\n",
			display.Sanitize(r.Name), r.ID)
	}
	fmt.Fprintln(w, "\nChanges made after the backup are lost: nodes that joined since then must join again, "+
		"and nodes that were removed must be removed again. Run `piccolo backup save` to create a new backup.")
	fmt.Fprintln(w, "If nodes with app data are lost too, "+
		"join their replacements and run `piccolo volume restore --all --key FILE`.")
}
