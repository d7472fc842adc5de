package cli

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"strings"
	"time"

	"github.com/google/renameio/v2"
	ucli "github.com/urfave/cli/v2"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/backup"
	"piccolo.io/piccolo/node/api/client"
	"piccolo.io/piccolo/node/feature/install/setup"
	"piccolo.io/piccolo/node/workload"
)

func (a *app) backupCommand() *ucli.Command {
	return &ucli.Command{
		Name: "backup", Usage: "make, list, check and restore backups of the whole cluster",
		Description: "A backup brings the cluster back when every master is lost. It is sealed: only the recovery key opens it, which `piccolo init` leaves as recovery.key beside admin.token. " +
			"Move that file off the board, to two safe places. Two subs always hold the newest hourly backup too.\n\n" +
			examples("piccolo backup save farm.piccolo", "piccolo backup ls", "piccolo backup verify farm.piccolo --key recovery.key", "piccolo backup restore farm.piccolo --key recovery.key"),
		Subcommands: []*ucli.Command{a.backupSaveCommand(), a.backupListCommand(), a.backupVerifyCommand(), a.backupRestoreCommand(), a.backupKeyCommand()},
	}
}

// backupAnswer is the shape of save and verify.
type backupAnswer struct {
	backup.Manifest
	File   string `json:"file"`
	Bytes  int64  `json:"bytes"`
	SHA256 string `json:"sha256"`
	// Opened: it was opened with its key, and Records are in it.
	Opened  bool `json:"opened"`
	Records int  `json:"records"`
}

func answerOf(info backup.Info, file string) backupAnswer {
	return backupAnswer{Manifest: info.Manifest, File: file, Bytes: info.Bytes, SHA256: hex.EncodeToString(info.SHA256[:])}
}

func (b backupAnswer) lines(w io.Writer, now time.Time) {
	fmt.Fprintf(w, "Cluster     %s (%s)\n", b.Cluster, b.ClusterID)
	fmt.Fprintf(w, "Taken       %s (%s) by %s, piccolo %s\n", b.Time.Local().Format(time.DateTime), ago(b.Time, now), plain(b.Node), plain(b.Version))
	fmt.Fprintf(w, "Revision    %d of epoch %d\n", b.Revision, b.Epoch)
	fmt.Fprintf(w, "Size        %s\n", size(b.Bytes))
	fmt.Fprintf(w, "Sealed to   %s\n", b.Recipient)
}

// size writes a number of bytes for a person.
func size(n int64) string {
	switch {
	case n < 10_000:
		return fmt.Sprintf("%d bytes", n)
	case n < 10_000_000:
		return fmt.Sprintf("%d KB", n/1000)
	}
	return fmt.Sprintf("%.1f MB", float64(n)/1e6)
}

func (a *app) backupSaveCommand() *ucli.Command {
	return &ucli.Command{
		Name: "save", Usage: "make a backup of the whole cluster", ArgsUsage: "FILE|-",
		Description: "Everything that was acknowledged until now is inside. A file of that name is replaced once the new one is complete; - is standard output.\n\n" +
			examples("piccolo backup save farm.piccolo", "piccolo backup save - | ssh nas 'cat > farm.piccolo'", "piccolo --server https://10.0.0.1:7443 backup save farm.piccolo"),
		Action: a.serverAction([]string{"FILE|-"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
			return a.saveBackup(c.Context, conn, args[0])
		}),
	}
}

func (a *app) saveBackup(ctx context.Context, conn *client.HTTP, file string) error {
	if file == "-" {
		if a.terminal(a.streams.Out) {
			return api.Invalidf("a backup is no text for a terminal").WithHint("name a file, or direct standard output to one")
		}
		info, err := a.fetchBackup(ctx, conn, a.streams.Out)
		if err != nil {
			return err
		}
		a.warnIncomplete(info)
		a.say("Backup of cluster %s: revision %d, %s.", info.Cluster, info.Revision, size(info.Bytes))
		return nil
	}
	out, err := renameio.NewPendingFile(file, renameio.WithStaticPermissions(0o600))
	if err != nil {
		return api.Invalidf("save the backup: %w", err)
	}
	defer func() { _ = out.Cleanup() }() // does nothing after the replacement
	info, err := a.fetchBackup(ctx, conn, out)
	if err != nil {
		return err
	}
	if err := out.CloseAtomicallyReplace(); err != nil {
		return fmt.Errorf("save the backup: %w", err)
	}
	a.warnIncomplete(info)
	answer := answerOf(info, file)
	return a.print(answer, func(w io.Writer) {
		fmt.Fprintf(w, "Saved as %s.\n", file)
		answer.lines(w, a.now())
	})
}

func (a *app) warnIncomplete(info backup.Info) {
	if !info.Complete {
		a.say("Warning: no majority of the masters answered the one that made this backup: what was changed last may be missing.")
	}
}

// fetchBackup streams a backup to out and checks that it came as a whole.
func (a *app) fetchBackup(ctx context.Context, conn *client.HTTP, out io.Writer) (backup.Info, error) {
	a.step("the master takes a snapshot")
	r, w := io.Pipe()
	type checked struct {
		info backup.Info
		err  error
	}
	done := make(chan checked, 1)
	go func() {
		info, err := backup.Check(r)
		_, _ = io.Copy(io.Discard, r) // what a damaged one has left
		done <- checked{info, err}
	}()
	p := &progress{a: a, w: out, now: a.now}
	err := conn.SaveBackup(ctx, io.MultiWriter(p, w))
	_ = w.CloseWithError(err)
	p.end()
	result := <-done
	if err == nil && errors.Is(result.err, backup.ErrDamaged) {
		err = api.Unavailablef("fetch the backup: it did not come as a whole: %w", result.err).WithHint("try again; what was written of it is worthless")
	}
	return result.info, errors.Join(err, ifNot(err, result.err))
}

// ifNot is second where there is no first error: that would be its consequence.
func ifNot(first, second error) error {
	if first != nil {
		return nil
	}
	return second
}

// progress shows on a terminal how much was written.
type progress struct {
	a     *app
	w     io.Writer
	now   func() time.Time
	n     int64
	shown time.Time
}

func (p *progress) Write(b []byte) (int, error) {
	n, err := p.w.Write(b)
	p.n += int64(n)
	if now := p.now(); p.a.terminal(p.a.streams.Err) && now.Sub(p.shown) > 200*time.Millisecond {
		fmt.Fprintf(p.a.streams.Err, "\r· %s ", size(p.n))
		p.shown = now
	}
	return n, err
}

func (p *progress) end() {
	if !p.shown.IsZero() {
		p.a.say("")
	}
}

func (a *app) backupListCommand() *ucli.Command {
	return &ucli.Command{
		Name: "ls", Aliases: []string{"list"}, Usage: "list local snapshots and the backups that subs hold",
		Description: "Snapshots lie on the disk of the master that answers. Backups are sealed; on a sub this lists the one that it holds, and where.\n\n" + examples("piccolo backup ls", "piccolo backup ls -o json"),
		Action: a.serverAction(nil, func(c *ucli.Context, conn *client.HTTP, _ []string) error {
			answer, err := conn.Backups(c.Context)
			if err != nil {
				return err
			}
			list := answer.Value
			st, err := conn.Stale().Status(c.Context)
			a.adviseBackups(list, answer.AsOf != nil, err != nil || st.Value.Self.Store != nil && st.Value.Self.Store.State != api.StoreServing)
			return a.print(list, func(w io.Writer) { a.backupTable(list).write(w) })
		}),
	}
}

// adviseBackups says what is wrong with the backups. alone: the master that answers has no majority, and may not know all.
func (a *app) adviseBackups(list workload.Backups, sub, alone bool) {
	if list.KeyFile != "" {
		a.say("Warning: a recovery key lies on this board, to which no backup is fetched while it does: move %s off it, to two safe places.", plain(list.KeyFile))
	}
	switch {
	case sub:
		a.say("a sub lists only the backup that it holds itself")
	case list.Key == nil && alone:
		a.say("It is not known at present whether the cluster has a recovery key: no majority of the masters answers.")
	case list.Key == nil:
		a.say("Warning: this cluster has no recovery key, so that no backup can be made: piccolo backup key recovery.key")
	case list.Key.OnMaster != "":
		a.say("Warning: the recovery key lies on this master: move %s off the board, to two safe places.", plain(list.Key.OnMaster))
	}
}

func (a *app) backupTable(list workload.Backups) *grid {
	g := &grid{app: a, head: []string{"WHAT", "WHERE", "REVISION", "TAKEN", "SIZE", "PATH"}}
	for _, h := range list.Held {
		g.add("backup", h.NodeName, fmt.Sprint(h.Revision), ago(h.Time, a.now()), size(h.Bytes), h.Path)
	}
	for _, s := range list.Snapshots {
		g.add("snapshot", "this master", fmt.Sprint(s.Revision), ago(s.Time, a.now()), size(s.Bytes), s.Path)
	}
	return g
}

func (a *app) backupKeyCommand() *ucli.Command {
	return &ucli.Command{
		Name: "key", Usage: "make the recovery key, for a cluster that has none or lost it", ArgsUsage: "FILE",
		Description: "The key is made here and only its public half is sent to the masters. What was sealed to an older key is still opened by that one only.\n\n" +
			examples("piccolo backup key recovery.key", "piccolo backup key --replace recovery-2.key"),
		Flags: []ucli.Flag{&ucli.BoolFlag{Name: "replace", Usage: "although the cluster has one"}},
		Action: a.serverAction([]string{"FILE"}, func(c *ucli.Context, conn *client.HTTP, args []string) error {
			return a.makeRecoveryKey(c, conn, args[0])
		}),
	}
}

// keyAnswer is the shape of `piccolo backup key -o json`.
type keyAnswer struct {
	workload.RecoveryKey
	File string `json:"file"`
}

func (a *app) makeRecoveryKey(c *ucli.Context, conn *client.HTTP, file string) error {
	st, err := conn.Status(c.Context)
	if err != nil {
		return err
	}
	list, err := conn.Backups(c.Context)
	if err != nil {
		return err
	}
	if have := list.Value.Key; have != nil && !c.Bool("replace") {
		return api.Conflictf("the cluster has a recovery key since %s (%s)", have.CreatedAt.Local().Format(time.DateOnly), plain(have.Recipient)).
			WithHint("--replace makes a new one, where that is lost; backups that were made until now need the old one")
	}
	key, err := backup.NewKey(st.Value.Cluster.Name, list.Value.Fingerprint, a.now())
	if err != nil {
		return err
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return api.Invalidf("write the recovery key: %w", err)
	}
	_, err = f.Write(key.Encode())
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(file))
	}
	set, err := conn.SetRecoveryKey(c.Context, key.Recipient(), c.Bool("replace"))
	if err != nil {
		return keyNotSet(err, key, file)
	}
	return a.printLine(keyAnswer{set, file},
		"Recovery key %s of cluster %s is in %s.\nKeep it in two safe places, none of them a board: without it no backup can be opened.\n", set.Recipient, st.Value.Cluster.Name, file)
}

// keyNotSet removes the file of a key that the masters have refused. Where it is
// not known whether they have taken it, the file may be all that opens the next
// backups, and stays.
func keyNotSet(err error, key backup.Key, file string) error {
	switch e := classify(err); e.Kind {
	case api.KindUnavailable, api.KindInternal:
		return &api.Error{Kind: e.Kind, Err: err, Message: fmt.Sprintf("%s; it is not known whether the new key counts, so %s stays", e.Message, file),
			Hint: fmt.Sprintf("`piccolo backup ls -o json` tells the recipient that counts: if it is %s keep the file, else remove it and try again", key.Recipient())}
	}
	return errors.Join(err, os.Remove(file))
}

func keyFlag() ucli.Flag {
	return &ucli.StringFlag{Name: "key", Usage: "`FILE` of the cluster's recovery key"}
}

func (a *app) backupVerifyCommand() *ucli.Command {
	return &ucli.Command{
		Name: "verify", Usage: "check a backup, and open it where its key is there", ArgsUsage: "FILE|-",
		Description: "Needs no cluster. Without --key only the checksum around the backup is checked; with it everything inside, each record of the store too.\n\n" +
			examples("piccolo backup verify farm.piccolo", "piccolo backup verify farm.piccolo --key recovery.key"),
		Flags: []ucli.Flag{keyFlag()},
		Action: func(c *ucli.Context) error {
			args, err := words(c, "FILE|-")
			if err != nil {
				return err
			}
			var key *backup.Key
			if c.IsSet("key") {
				k, err := readRecoveryKey(c.String("key"))
				if err != nil {
					return err
				}
				key = &k
			}
			in, err := a.openBackup(args[0])
			if err != nil {
				return err
			}
			defer func() { _ = in.Close() }() // only read
			v, err := setup.VerifyBackup(c.Context, in, key)
			if err != nil {
				return err
			}
			answer := answerOf(v.Info, args[0])
			answer.Opened, answer.Records = v.Opened, v.Records
			return a.print(answer, func(w io.Writer) {
				if v.Opened {
					fmt.Fprintf(w, "Good: it was opened, and all %d records in it are whole.\n", v.Records)
				} else {
					fmt.Fprintln(w, "Complete as far as can be seen without its key: its checksum matches. --key FILE opens it.")
				}
				answer.lines(w, a.now())
			})
		},
	}
}

// openBackup opens the file that a person named.
func (a *app) openBackup(name string) (io.ReadCloser, error) {
	if name == "-" {
		return io.NopCloser(a.streams.In), nil
	}
	f, err := os.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, api.NotFoundf("open backup: %w", err)
	}
	return f, err
}

func readRecoveryKey(file string) (backup.Key, error) {
	text, err := readSecret("recovery key", file, backup.MaxKeyFile)
	if err != nil {
		return backup.Key{}, err
	}
	return backup.ParseKey(text)
}

// restoreAnswer is the shape of `piccolo backup restore -o json`.
type restoreAnswer struct {
	setup.RestoreResult
	readyAfter
}

func (a *app) backupRestoreCommand() *ucli.Command {
	return &ucli.Command{
		Name: "restore", Usage: "bring the cluster back on this board, when every master is lost", ArgsUsage: "FILE|-",
		Description: "For a board that belongs to no cluster. It becomes the only master of the same cluster, with the same certificates, as it was when the backup was made. " +
			"A board that was a sub of it needs another name: --name. Subs come back by themselves: at once where this board has a master's old address, otherwise by gossip. " +
			"Do this only if no master lives: what they have acknowledged since the backup is undone.\n\n" +
			examples("piccolo backup restore farm.piccolo --key recovery.key", "piccolo backup restore - --key recovery.key --name board-1 --advertise 10.0.0.1 < farm.piccolo"),
		Flags: append(machineFlags(), keyFlag()),
		Action: func(c *ucli.Context) error {
			args, err := words(c, "FILE|-")
			if err != nil {
				return err
			}
			return a.restoreCluster(c, args[0])
		},
	}
}

func (a *app) restoreCluster(c *ucli.Context, file string) error {
	if !c.IsSet("key") {
		return api.Invalidf("the recovery key is missing").WithHint("--key FILE: `piccolo init` left it as recovery.key beside admin.token")
	}
	d, err := a.describe(c)
	if err != nil {
		return err
	}
	key, err := readRecoveryKey(c.String("key"))
	if err != nil {
		return err
	}
	in, err := a.openBackup(file)
	if err != nil {
		return err
	}
	defer func() { _ = in.Close() }() // only read
	p, err := a.choosePlace(c.Context, c.Bool("foreground"))
	if err != nil {
		return err
	}
	res, err := a.machine.restore(c.Context, setup.RestoreOptions{
		InitOptions: setup.InitOptions{Options: a.nodeOptions(), Name: d.name, Advertise: d.advertise, Labels: d.labels, Waiting: a.waiting},
		Backup:      in, Key: key, Progress: a.step,
	})
	if err != nil {
		return a.nameCluster(c.Context, err)
	}
	for _, w := range res.Warnings {
		a.say("Warning: %s", plainLines(w))
	}
	return a.bringUp(c.Context, p, res.NodeID, func(took time.Duration) error {
		return a.print(restoreAnswer{res, readyAfter{took.Seconds()}}, func(w io.Writer) { a.restoredPage(w, res, took) })
	})
}

func (a *app) restoredPage(w io.Writer, res setup.RestoreResult, took time.Duration) {
	names := func(list []setup.Known) string {
		var out []string
		for _, n := range list {
			out = append(out, n.Name+" ("+n.IP+")")
		}
		return plain(strings.Join(out, ", "))
	}
	fmt.Fprintf(w, "Cluster %s (%s) is back, as it was on %s (%s); this machine is its master %s (%s).\n",
		res.Cluster, res.ClusterID, res.BackupTime.Local().Format(time.DateTime), ago(res.BackupTime, a.now()), res.Name, res.NodeID)
	readyLine(w, took)
	fmt.Fprintf(w, "API address   https://%s\n", res.API)
	fmt.Fprintf(w, "Restored      %d records; epoch %d begins\n", res.Records, res.Epoch)
	if len(res.Subs) > 0 {
		fmt.Fprintf(w, "Subs          %s: they come back by themselves\n", names(res.Subs))
	}
	if len(res.Masters) > 0 {
		fmt.Fprintf(w, "Lost masters  %s: one that comes back rejoins; `piccolo node rm` forgets it\n", names(res.Masters))
	}
	if r := res.Replaced; r != nil {
		fmt.Fprintf(w, "Replaced      %s (%s): this board has its name; if that board lives, `systemctl stop piccolo && piccolo reset` on it\n", plain(r.Name), r.ID)
	}
	fmt.Fprintln(w, "\nWhat was changed after the backup is lost: nodes that joined since must join again, nodes that were removed since must be removed again. `piccolo backup save` makes a new backup.")
}
