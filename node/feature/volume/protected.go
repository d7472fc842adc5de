package volume

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/disk"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/host/wake"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// TakeoverRequest names a blocked volume and the node whose copy replaces it.
type TakeoverRequest struct {
	Volume string `json:"-" path:"volume"`
	Node   string `json:"node" arg:""`
	// IgnoreNewer takes over although another copy is newer.
	IgnoreNewer bool `json:"ignore_newer,omitempty" flag:"ignore-newer" help:"continue although another copy is newer"`
	// DryRun only describes the copy.
	DryRun bool `json:"-" query:"dry_run"`
}

// TakeOver makes a copy the writer of a blocked volume, although it may lack acknowledged writes. A node that returns
// with such writes keeps them as a stale snapshot.
var TakeOver = op.Op[TakeoverRequest, disk.Takeover]{
	ID:       "takeOverVolume",
	Route:    "POST /api/v1/volumes/{volume}/takeover",
	Summary:  "continue with a copy that may be outdated",
	Needs:    auth.NewAction("volumes:takeover", auth.RoleAdmin),
	ServedBy: op.Leader,
	On:       func(r TakeoverRequest) auth.Resource { return OfVolume(r.Volume) },
	Audit: func(r TakeoverRequest) (string, string) {
		return "take over volume on " + topology.Shorten(r.Node), r.Volume
	},
}

// diskOf returns the disk and the key of the protected volume "APP/NAME". The app may have been removed.
func (s *server) diskOf(ref string) (r disk.Record, key string, ok bool) {
	for _, r := range s.disks.All() {
		for _, v := range r.Volumes {
			if r.App+"/"+v.Name == ref {
				return r, v.Key, true
			}
		}
	}
	return r, "", false
}

func (s *server) takeOver(ctx context.Context, _ auth.Principal, r TakeoverRequest) (disk.Takeover, error) {
	d, _, ok := s.diskOf(r.Volume)
	if !ok {
		_, err := s.places.Find(r.Volume)
		return disk.Takeover{}, cmp.Or[error](err, api.Conflictf("volume %s has no copies", r.Volume).
			WithHint("restore it from a backup with `piccolo volume restore`"))
	}
	to, err := s.Cluster.Node(r.Node)
	if err != nil {
		return disk.Takeover{}, err
	}
	app, name, _ := strings.Cut(r.Volume, "/")
	data := workload.Data{App: app, Name: name}
	if v, err := s.places.Find(r.Volume); err == nil {
		data = v.Data
	}
	copies := s.surveyDisk(ctx, data, d)
	if chosen, usable := copies.On(to.ID); usable && !r.IgnoreNewer {
		if err := checkNewest(copies, chosen); err != nil {
			return disk.Takeover{}, err
		}
	}
	return s.disks.TakeOver(ctx, d, to, r.DryRun)
}

// moveProtected moves the writer of a volume's disk. Anonymous volumes are not mirrored, so if the services have some,
// they stop earlier, while those are copied.
func (s *server) moveProtected(ctx context.Context, v place.Volume, r MoveRequest) (Moved, error) {
	d, ok := s.disks.Of(v.Key)
	if !ok || r.NoCopy {
		return Moved{}, errPlainOnly(v)
	}
	out := Moved{From: s.disks.Info(d).Writer}
	for _, v := range d.Volumes {
		out.Volumes = append(out.Volumes, d.App+"/"+v.Name)
	}
	to, err := s.disks.Move(ctx, d, r.Node, func(to topology.Node, switchOver func() error) error {
		from, _ := s.Cluster.Node(d.Writer) // zero if it was removed
		m := &move{volumes: s.colocated(v)}
		c, err := s.anonymousCargo(ctx, m.volumes, from, to, transfer.Space{})
		if err != nil {
			return err
		}
		anonymous := s.anonymousData(m.volumes, from.ID)
		holdsData := slices.ContainsFunc(s.anonymousOf(m.volumes), s.anonymous.HoldsData)
		if len(c.volumes) == 0 && !holdsData {
			return switchOver()
		}
		op.Report(ctx, op.Progress{Text: "stopping the services"})
		hold, err := s.places.Hold(ctx, "moving its data to "+to.Name, append(m.data(), anonymous...)...)
		if err != nil {
			return err
		}
		defer hold.Release()
		if c, err = s.anonymousCargo(hold.Context(), m.volumes, from, to, transfer.Space{}); err != nil {
			return err
		}
		c.addTo(&out)
		return c.carry(hold.Context(), to, func() error {
			if err := hold.Set(to.ID, anonymous...); err != nil {
				return err
			}
			err := switchOver()
			if now, _ := s.disks.Of(v.Key); err != nil && now.Writer == from.ID && now.Target == "" {
				ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), showTime)
				defer cancel()
				_ = s.places.Set(ctx, from.ID, anonymous...) // otherwise the services wait for another move
			}
			return err
		})
	})
	out.To = to.Name
	if now, _ := s.disks.Of(v.Key); err != nil && ctx.Err() != nil && to.ID != "" {
		if now.Successor == to.ID || now.Writer == to.ID { // it was too late to call the move off
			return out, nil
		}
	}
	return out, err
}

// protectedCopies returns one entry for each protected volume, on the node of its writer.
func (s *server) protectedCopies() (list []VolumeCopy) {
	for _, r := range s.disks.All() {
		info := s.disks.Info(r)
		n, _ := s.Cluster.Node(r.Writer) // zero if it was removed
		for _, v := range r.Volumes {
			c := VolumeCopy{Path: v.Path, Disk: &info, key: v.Key}
			c.KeptVolume = workload.KeptVolume{
				Name:     cmp.Or(v.Path, v.Key),
				App:      r.App,
				Volume:   v.Name,
				Node:     r.Writer,
				NodeName: info.Writer,
			}
			if n.Lost() {
				c.AsOf = new(n.LostAt())
			}
			mounted, _ := s.places.Find(c.Ref()) // zero if no service mounts it
			for _, i := range s.Status().Placed(r.App) {
				if i.Node == r.Writer && slices.Contains(mounted.Services, i.Service) {
					c.UsedBy = append(c.UsedBy, i.ID)
				}
			}
			list = append(list, c)
		}
	}
	return list
}

// measureProtected adds what the writer knows. The size is that of all files on the disk.
func (s *server) measureProtected(ctx context.Context, c *VolumeCopy) {
	if r, ok := s.disks.Of(c.key); ok {
		if c.Disk = new(s.disks.Measure(ctx, r)); c.Disk.Used > 0 {
			c.Bytes = &c.Disk.Used
		}
		v, _ := r.Volume(c.key)
		c.Replaced, _ = transfer.On(s.Host, r.Writer).OldCopies(ctx, placeOnDisk(r, v)) // none after an error
	}
}

// diskNote summarizes a disk for a table cell.
func diskNote(d disk.DiskInfo) string {
	if len(d.Copies) == 0 {
		return d.State + ", no copies"
	}
	return d.State + ", copies: " + diskCopies(d)
}

func diskCopies(d disk.DiskInfo) string {
	var names []string
	for _, c := range d.Copies {
		names = append(names, c.String())
	}
	return strings.Join(names, ", ")
}

func showDisk(d disk.DiskInfo, line func(label, text string)) {
	line("State", d.State)
	if d.Problem != "" {
		line("Problem", d.Problem)
	}
	if d.Hint != "" {
		line("Hint", d.Hint)
	}
	line("Writer", d.Writer)
	line("Copies", cmp.Or(diskCopies(d), "none"))
	line("Max loss", time.Duration(d.MaxLoss).String())
	line("Disk", fmt.Sprintf("%s for %s", op.Bytes(d.Size), strings.Join(d.Volumes, ", ")))
}

func takeoverCommand() op.Command {
	return op.Command{
		Path: "volume takeover", Args: "VOLUME NODE", Usage: "continue a blocked volume with the copy on a node",
		Help: "The copy may lack the latest writes, so the command first says how old it is. " +
			"If the old writer returns, it keeps its own data as a snapshot named stale-DATE. " +
			"Make sure that it is off: while it has no master, it may still accept writes.",
		Examples: []string{"piccolo volume takeover shop/pgdata board-2"},
		Action: op.Custom(func(ctx context.Context, c op.Doer, r struct {
			TakeoverRequest
			consent
		}) (op.Output, error) {
			t, err := confirmTakeover(ctx, c, r.TakeoverRequest)
			return op.Output{Value: t, Text: fmt.Sprintf("Volume %s continues on %s.", r.Volume, t.Node)}, err
		}),
	}
}

func confirmTakeover(ctx context.Context, c op.Doer, r TakeoverRequest) (disk.Takeover, error) {
	r.DryRun = true
	t, err := TakeOver.Call(ctx, c, r)
	if err != nil {
		return t, err
	}
	terminal := op.TerminalOf(ctx)
	terminal.Note(describeTakeover(r.Volume, t))
	if err := terminal.Confirm(fmt.Sprintf("Continue with the data on %s?", t.Node)); err != nil {
		return t, err
	}
	r.DryRun = false
	return TakeOver.Call(ctx, c, r)
}

func describeTakeover(volume string, t disk.Takeover) string {
	switch {
	case t.Node == t.Writer:
		return fmt.Sprintf("%s is the last known writer of %s. The writes of any later writer will be missing.",
			t.Node, volume)
	case t.Written.IsZero():
		return fmt.Sprintf("The age of the copy of %s on %s is unknown. Later writes on %s will be missing.",
			volume, t.Node, t.Writer)
	}
	return fmt.Sprintf("The last write in the copy of %s on %s is from %s (%s ago). "+
		"Later writes on %s will be missing.",
		volume, t.Node, t.Written.Local().Format(time.DateTime), time.Since(t.Written).Round(time.Second), t.Writer)
}

// RemovalWarning describes what protected and anonymous volumes lose with a node. It also returns the names of all
// protected ones.
func RemovalWarning(ctx context.Context, c op.Doer, node string) (warning string, protected map[string]bool) {
	list, _ := List.Call(ctx, c, VolumeQuery{}) // the caller has just listed them
	protected = map[string]bool{}
	var onlyHere, histories, anonymous []string
	for _, v := range list {
		if v.Target != "" && v.NodeName == node && !v.Floating {
			anonymous = append(anonymous, v.Ref())
		}
		if v.Disk == nil {
			continue
		}
		protected[v.Ref()] = true
		hasCopy := slices.ContainsFunc(v.Disk.Copies, func(c disk.DiskCopy) bool { return c.Node == node })
		writtenElsewhere := v.Disk.Writer != node && v.Disk.State != disk.StateBlocked && v.AsOf == nil
		currentElsewhere := writtenElsewhere ||
			slices.ContainsFunc(v.Disk.Copies, func(c disk.DiskCopy) bool { return c.Current && c.Node != node })
		onNode := hasCopy || v.Disk.Writer == node
		if onNode && !currentElsewhere {
			onlyHere = append(onlyHere, v.Ref())
		} else if hasCopy {
			histories = append(histories, v.Ref())
		}
	}

	if len(onlyHere) > 0 {
		warning = fmt.Sprintf(" No other node has the current data of %s. "+
			"To use it, this node must join again and take it over.", strings.Join(onlyHere, ", "))
	}
	if len(histories) > 0 {
		warning += fmt.Sprintf(" The history and snapshots of %s on this node will be lost.",
			strings.Join(histories, ", "))
	}
	if len(anonymous) > 0 {
		warning += fmt.Sprintf(" Only this node has the anonymous volumes %s: "+
			"to keep them, run `piccolo volume move` or `piccolo volume export` first.", strings.Join(anonymous, ", "))
	}
	return warning, protected
}

// offerTime is how long OfferTakeovers waits for the nodes to answer the recovered master, and
// offerPoll how often it asks.
const (
	offerTime = 15 * time.Second
	offerPoll = 250 * time.Millisecond
)

// OfferTakeovers describes the volumes that are blocked after a recovery. With ask, it offers to take each one over.
func OfferTakeovers(ctx context.Context, c op.Doer, ask bool) {
	terminal := op.TerminalOf(ctx)
	var blocked []VolumeCopy
	var offers map[string]disk.Takeover
	for deadline := time.Now().Add(offerTime); ; {
		blocked, offers = findOffers(ctx, c)
		if len(offers) == len(blocked) || time.Now().After(deadline) || !wake.Sleep(ctx, offerPoll) {
			break
		}
	}
	for _, v := range blocked {
		terminal.Note(fmt.Sprintf("Volume %s is blocked: %s.", v.Ref(), v.Disk.Problem))
		t, ok := offers[v.Ref()]
		if ok && ask {
			if _, err := confirmTakeover(ctx, c, TakeoverRequest{Volume: v.Ref(), Node: t.Node}); err == nil {
				terminal.Note(fmt.Sprintf("Volume %s continues on %s.", v.Ref(), t.Node))
				continue
			}
		} else if ok {
			terminal.Note(describeTakeover(v.Ref(), t))
		}
		terminal.Note(fmt.Sprintf("To accept a possible loss, run `piccolo volume takeover %s %s`.",
			v.Ref(), cmp.Or(t.Node, "NODE")))
	}
}

// findOffers returns one volume of each blocked disk, and a possible takeover for those that have one.
func findOffers(ctx context.Context, c op.Doer) (blocked []VolumeCopy, offers map[string]disk.Takeover) {
	list, _ := List.Call(ctx, c, VolumeQuery{}) // `volume ls` reports the error
	offers = map[string]disk.Takeover{}
	for _, v := range list {
		if v.Disk == nil || v.Disk.State != disk.StateBlocked || v.Volume != v.Disk.Volumes[0] {
			continue
		}
		blocked = append(blocked, v)
		for _, other := range slices.Concat([]disk.DiskCopy{{Node: v.Disk.Writer}}, v.Disk.Copies) {
			t, err := TakeOver.Call(ctx, c, TakeoverRequest{Volume: v.Ref(), Node: other.Node, DryRun: true})
			best, ok := offers[v.Ref()]
			// Prefer the last known writer, and otherwise the copy with the latest write.
			better := !ok || best.Node != best.Writer && t.Written.After(best.Written)
			if err == nil && better {
				offers[v.Ref()] = t
			}
		}
	}
	return blocked, offers
}
