package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/host/unit"
)

// Command is the name of the hidden command that runs Main.
const Command = "volume-transfer"

// The kinds of job.
const (
	doStat      = "stat"
	doExists    = "exists"
	doExport    = "export"
	doStage     = "stage"
	doCommit    = "commit"
	doDiscard   = "discard"
	doSetAside  = "set-aside"
	doRemove    = "remove"
	doRemoveOld = "remove-old"
	doMark      = "mark"
	doCapture   = "capture"
	doThaw      = "thaw"
	doSend      = "send"

	doStagePatch = "stage-patch"
	doApplyPatch = "apply-patch"
)

// job is a request to a node, and the argument of the privileged command, for which Place.Path is always set.
type job struct {
	Do    string `json:"do"`
	Place Place  `json:"place"`
	// ID names the staging directory.
	ID      string  `json:"id,omitempty"`
	Options Options `json:"options,omitzero"`
	// ForDisplay is set by StatForDisplay.
	ForDisplay bool `json:"for_display,omitempty"`
	// OnHostPath is isHostPath of the place that the master has named. The node sets it.
	OnHostPath bool `json:"on_host_path,omitempty"`
	// Delivery is set for the jobs on project files.
	Delivery Delivery `json:"delivery,omitzero"`
	// Patch is set for the jobs on a patch.
	Patch Patch `json:"patch,omitzero"`
	// Capture replaces Place in the jobs of a capture and of a LiveCopy.
	Capture captureJob `json:"capture,omitzero"`

	// status leads from the privileged command to its caller.
	status io.Writer
}

// checkAwaited returns an error if the job's caller has given up. The privileged command outlives its caller and may be
// slow to start, so it could otherwise undo the work of a later job.
func (j job) checkAwaited() error {
	if j.status == nil {
		return nil
	}
	_, err := io.WriteString(j.status, " ") // JSON may start with white space
	return err
}

// result is the outcome of a job.
type result struct {
	Usage Usage `json:"usage,omitzero"`
	// Kept is the path of the contents that a commit replaced, or the reason why a delivery was skipped.
	Kept    string       `json:"kept,omitempty"`
	Problem *api.Problem `json:"problem,omitempty"`
}

// Main runs the job in arg, which is JSON. It reads or writes the archive on in or out, and writes the
// result to status.
func Main(ctx context.Context, arg string, in io.Reader, out, status io.Writer) error {
	j := job{status: status}
	if err := json.Unmarshal([]byte(arg), &j); err != nil {
		return api.Invalidf("invalid job: %w", err)
	}
	var r result
	var err error
	if r.Kept, err = j.run(ctx, in, out); err != nil {
		r.Problem = new(api.ProblemOf(api.Classify(err), 0, ""))
	}
	return json.NewEncoder(status).Encode(r)
}

// maxStatus limits what is read from the privileged command's stderr, in bytes.
const maxStatus = 64 << 10

// runPrivileged runs a job in the privileged command. in and out may be nil. It returns without waiting for a read from
// in that blocks, and ignores errors of in: the command notices that its input is incomplete.
func runPrivileged(ctx context.Context, program string, j job, in io.Reader, out io.Writer) (r result, err error) {
	// These are the two ends of the command's standard input, output and error.
	var ours, theirs [3]*os.File
	closeAll := func(files *[3]*os.File) {
		for _, f := range files {
			_ = f.Close() // pipes, which may be nil or closed already
		}
	}
	defer closeAll(&ours)
	for i := range ours {
		if ours[i], theirs[i], err = os.Pipe(); err != nil {
			closeAll(&theirs)
			return r, err
		}
	}
	ours[0], theirs[0] = theirs[0], ours[0] // the command reads its input, and writes the other two

	arg, _ := json.Marshal(j) // cannot fail
	command := []string{program, Command, string(arg)}
	err = unit.Attach(ctx, "piccolo-transfer", "Piccolo's transfer of a volume", command,
		theirs[0], theirs[1], theirs[2])
	closeAll(&theirs)
	if err != nil {
		return r, fmt.Errorf("start piccolo %s: %w", Command, err)
	}

	defer context.AfterFunc(ctx, func() { closeAll(&ours) })()
	if in != nil {
		go func() {
			_, _ = io.Copy(ours[0], in)
			_ = ours[0].Close()
		}()
	}
	if out != nil {
		withoutWriteTo := struct{ io.Reader }{ours[1]} // that method has a buffer of its own
		if _, err := io.CopyBuffer(out, withoutWriteTo, make([]byte, bulkPiece)); err != nil {
			return r, causeOr(ctx, err)
		}
	}
	status, _ := io.ReadAll(io.LimitReader(ours[2], maxStatus)) // a failed read leaves invalid JSON
	status = bytes.TrimSpace(status)
	if json.Unmarshal(status, &r) != nil {
		return r, causeOr(ctx, api.Unavailablef("piccolo %s ended unexpectedly: %.300q", Command, status).
			WithHint("check that the node has enough free memory"))
	}
	if r.Problem != nil {
		return r, r.Problem.Err()
	}
	return r, nil
}

// causeOr returns the reason why ctx is done, or else err.
func causeOr(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}
