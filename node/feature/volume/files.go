package volume

import (
	"archive/tar"
	"context"
	"fmt"
	"io"
	"maps"
	"path"
	"strings"
	"time"
	"unicode/utf8"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/tarstream"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/feature/volume/volumebackup"
	"piccolo.io/piccolo/topology"
	"piccolo.io/piccolo/topology/lean"
)

// PastPath selects a file or directory in an earlier state of a volume.
type PastPath struct {
	Volume string `json:"-" path:"volume"`
	// Path starts at the top of the volume, which is the default. It is written as in a listing: \xNN stands for a
	// byte that is not UTF-8.
	Path string `json:"path,omitempty"`
	PastState
}

func (r PastPath) resource() auth.Resource { return OfVolume(r.Volume) }

func (r PastPath) check() error {
	if _, err := transfer.CleanPath(transfer.UnescapePath(r.Path)); err != nil {
		return err
	}
	if r.Volume == "" {
		return api.Invalidf("no volume is specified")
	}
	return Restore.Check(r.of(r.Volume))
}

// name returns the clean form of Path, which check has accepted.
func (r PastPath) name() string {
	name, _ := transfer.CleanPath(transfer.UnescapePath(r.Path))
	return name
}

func (r PastPath) shownName() string { return transfer.EscapePath(r.name()) }

// pathArgument returns PastPath.Path for what a user has typed: the text of a listing, or the bytes of the name itself.
func pathArgument(text string) string {
	if utf8.ValidString(text) {
		return text
	}
	return transfer.EscapePath(text)
}

func (r PastPath) audit(verb string) (operation, resource string) {
	return verb + " " + r.describe(), r.Volume + ":" + topology.Shorten(r.shownName())
}

// FilesRequest selects the files to list.
type FilesRequest struct {
	PastPath
	// Recursive also lists the contents of subdirectories.
	Recursive bool `json:"recursive,omitempty"`
}

// PastFiles lists files of an earlier state.
type PastFiles struct {
	// Time is that of the state.
	Time  time.Time  `json:"time"`
	Files []PastFile `json:"files"`
	// Omitted counts the files beyond the first 20,000.
	Omitted int `json:"omitted,omitempty"`
}

const maxListed = 20_000

// PastFile is a file, a directory or a link.
type PastFile struct {
	Path string `json:"path"`
	// Type is "file", "directory", "symlink" or "other".
	Type string `json:"type"`
	// Bytes is the size of a file. It is 0 for a further name of one whose first name is not listed.
	Bytes int64 `json:"bytes"`
	// Mode has the permission bits.
	Mode     uint32    `json:"mode"`
	UID      int       `json:"uid"`
	GID      int       `json:"gid"`
	Modified time.Time `json:"modified"`
	// Target is that of a symbolic link, or the first name of a file that has several.
	Target string `json:"target,omitempty"`
}

// ListFiles lists a directory, or describes a file, in a backup or in the history of a volume.
var ListFiles = op.Op[FilesRequest, PastFiles]{
	ID: "listPastFiles", Route: "POST /api/v1/volumes/{volume}/files/list",
	Summary: "list the files of a backup or a snapshot",
	Needs:   auth.ContainersExec, On: FilesRequest.resource, Check: FilesRequest.check,
	ServedBy: op.Leader, Flags: op.Long, Repeatable: op.Always[FilesRequest],
	Audit: func(r FilesRequest) (string, string) { return r.audit("list files") },
}

// DownloadRequest selects a regular file.
type DownloadRequest struct {
	PastPath
	To io.Writer `json:"-" download:"binary"`
}

// DownloadFile downloads the content of one file in a backup or in the history of a volume. If it fails after the first
// byte, the connection is aborted.
var DownloadFile = op.Op[DownloadRequest, op.None]{
	ID: "downloadPastFile", Route: "POST /api/v1/volumes/{volume}/files/download",
	Summary: "download a file of a backup or a snapshot",
	Needs:   auth.ContainersExec, On: DownloadRequest.resource, Check: DownloadRequest.check,
	ServedBy: op.Leader, Flags: op.Long, Repeatable: op.Always[DownloadRequest],
	Audit: func(r DownloadRequest) (string, string) { return r.audit("download file") },
}

// usePast calls use with the state that a request selects.
func (s *server) usePast(ctx context.Context, p auth.Principal, r PastPath, use func(*past) error) error {
	v, err := s.find(p, r.Volume)
	if err != nil {
		return err
	}
	state, err := s.openPast(ctx, v, r.PastState)
	if err == nil {
		defer state.close()
		err = use(state)
	}
	return volumebackup.Explain(err, "cannot read %s", r.Volume)
}

func (s *server) listFiles(ctx context.Context, p auth.Principal, r FilesRequest) (out PastFiles, err error) {
	l := listing{top: r.name(), recursive: r.Recursive, files: map[string]PastFile{}}
	err = s.usePast(ctx, p, r.PastPath, func(state *past) error {
		out.Time = state.time
		return state.headers(ctx, l.top, l.add)
	})
	byPath := func(a, b PastFile) int { return strings.Compare(a.Path, b.Path) }
	out.Files = append([]PastFile{}, lean.SortedFunc(maps.Values(l.files), byPath)...)
	out.Omitted = l.omitted
	return out, err
}

// listing collects the files below top from the entries of an archive, of which a later one replaces an earlier one.
type listing struct {
	top       string
	recursive bool
	files     map[string]PastFile
	omitted   int
}

func (l *listing) add(h *tar.Header) {
	isTop := h.Name == l.top
	if isTop && h.Typeflag == tar.TypeDir {
		return
	}
	if !isTop && !l.recursive && path.Dir(h.Name) != l.top {
		return
	}
	if tarstream.RevisionOf(h).Deleted {
		delete(l.files, h.Name)
		return
	}
	if _, listed := l.files[h.Name]; !listed && len(l.files) >= maxListed {
		l.omitted++
		return
	}

	f := PastFile{
		Path: transfer.EscapePath(h.Name), Type: "other", Mode: uint32(h.Mode & 0o7777), UID: h.Uid, GID: h.Gid,
		Modified: h.ModTime.UTC(), Target: transfer.EscapePath(h.Linkname),
	}
	switch h.Typeflag {
	case tar.TypeReg, tar.TypeGNUSparse:
		f.Type = "file"
		f.Bytes = h.Size
	case tar.TypeLink:
		f.Type = "file"
		f.Bytes = l.files[h.Linkname].Bytes
	case tar.TypeDir:
		f.Type = "directory"
	case tar.TypeSymlink:
		f.Type = "symlink"
	}
	l.files[strings.Clone(h.Name)] = f
}

func (s *server) downloadFile(ctx context.Context, p auth.Principal, r DownloadRequest) error {
	sent := false
	send := func(h *tar.Header, content io.Reader) error {
		const hint = "restore it with `piccolo volume restore --path`"
		switch {
		case sent:
			return api.Conflictf("%.200q changed during that backup", h.Name).WithHint(hint)
		case h.Typeflag == tar.TypeLink:
			return api.Conflictf("%.200q is another name of %.200q", h.Name, h.Linkname).WithHint("download that file")
		case h.Name != r.name(), h.Typeflag != tar.TypeReg && h.Typeflag != tar.TypeGNUSparse:
			return api.Invalidf("%.200q is not a regular file", r.name()).WithHint(hint)
		}
		sent = true
		_, err := io.Copy(r.To, content)
		return err
	}
	return s.usePast(ctx, p, r.PastPath, func(state *past) error { return state.entries(ctx, r.name(), send) })
}

func filesCommand() op.Command {
	return op.Command{
		Path: "volume files", Args: "VOLUME [PATH]", Usage: "list the files of a backup or a snapshot",
		Help: "PATH starts at the top of the volume. The state is selected as for `piccolo volume restore`, " +
			"whose --path restores one of the files. A protected volume needs room for a temporary image on a node.",
		Examples: []string{
			"piccolo volume files photos/library 2026",
			"piccolo volume files shop/uploads --snapshot before-sale --recursive",
		},
		Action: op.Custom(runFiles),
	}
}

type filesFlags struct {
	Volume    string `arg:""`
	Path      string `arg:""`
	Recursive bool   `help:"also list the contents of subdirectories"`
	From      string `help:"backup {TARGET} to read (default: the volume's)"`
	Key       string `help:"{FILE} containing the cluster's recovery key" unset:"the key saved on this machine"`
	At        string `help:"list the newest state from before {TIME}"`
	Snapshot  string `help:"list snapshot {NAME} of a protected volume"`
	Deleted   bool   `help:"list a volume as it was before it was deleted and created again"`

	TrustOldKeys bool `flag:"trust-old-keys" help:"accept a backup from before the cluster got new keys"`
}

func runFiles(ctx context.Context, c op.Doer, f filesFlags) (out op.Output, err error) {
	state := PastState{From: f.From, Snapshot: f.Snapshot, Deleted: f.Deleted, TrustOldKeys: f.TrustOldKeys}
	if state.At, err = volumebackup.ParseTime(f.At, time.Now()); err != nil {
		return out, err
	}
	if state.Key, err = keyForState(ctx, c, state.of(f.Volume), f.Key); err != nil {
		return out, err
	}
	selected := PastPath{Volume: f.Volume, Path: pathArgument(f.Path), PastState: state}
	r := FilesRequest{PastPath: selected, Recursive: f.Recursive}
	list, err := ListFiles.Call(ctx, c, r)
	if err != nil {
		return out, err
	}

	op.Report(ctx, op.Progress{}) // ends the line of the last step
	terminal := op.TerminalOf(ctx)
	terminal.Note(fmt.Sprintf("This is the state of %s.", list.Time.Local().Format(time.DateTime)))
	if list.Omitted > 0 {
		terminal.Note(fmt.Sprintf("Warning: %d more files are not listed. Name a subdirectory to see them.", list.Omitted))
	}
	out = op.Output{
		Value:   list,
		Text:    "The directory is empty.",
		Columns: []string{"PATH", "SIZE", "MODIFIED", "OWNER", "MODE"},
	}
	for _, f := range list.Files {
		out.Rows = append(out.Rows, f.row())
	}
	return out, nil
}

func (f PastFile) row() []any {
	name := f.Path
	var size any = ""
	switch f.Type {
	case "file":
		size = op.Bytes(f.Bytes)
		if f.Target != "" && f.Bytes == 0 {
			size = "see " + f.Target
		}
	case "directory":
		name += "/"
	case "symlink":
		name += " -> " + f.Target
	}
	modified := f.Modified.Local().Format(time.DateTime)
	return []any{name, size, modified, fmt.Sprintf("%d:%d", f.UID, f.GID), fmt.Sprintf("%04o", f.Mode)}
}
