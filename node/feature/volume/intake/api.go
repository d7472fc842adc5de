package intake

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"strings"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/api/op"
	"piccolo.io/piccolo/node/auth"
	"piccolo.io/piccolo/node/feature/volume/place"
	"piccolo.io/piccolo/node/feature/volume/transfer"
	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// maxParts limits the parts of a request, and separately its images.
const maxParts = 100

// takeIn is for administrators, because a part may be any path of a node.
var takeIn = auth.NewAction("volumes:intake", auth.RoleAdmin)

// IntakePart is a volume or a path of the future app, on one node.
type IntakePart struct {
	// Node is the ID of the node.
	Node string `json:"node"`
	// Key identifies a named volume or a path in the cluster. An anonymous volume has Service and Target instead.
	Key     string `json:"key,omitempty"`
	Service string `json:"service,omitempty"`
	Target  string `json:"target,omitempty"`
	// Exactly one of Volume, a Podman name, and Path is set. Labels are those of a new volume.
	Volume string            `json:"volume,omitempty"`
	Path   string            `json:"path,omitempty"`
	Labels map[string]string `json:"labels,omitempty"`
	// Staging names the staged files with letters and digits. Without it, the part only ties its services to the node.
	Staging string `json:"staging,omitempty"`
	// File means that the part is a single file.
	File bool `json:"file,omitempty"`
	// Delivery is set for a project path once its list of delivered files is staged.
	Delivery string `json:"delivery,omitempty"`
}

func (p IntakePart) anonymous() bool { return p.Key == "" }

func (p IntakePart) place(app string) transfer.Place {
	if p.Volume == "" {
		return transfer.Place{Path: p.Path}
	}
	return transfer.Place{Volume: p.Volume, App: app, Definition: workload.Volume{Labels: p.Labels}}
}

func (p IntakePart) data(app string) workload.Data {
	if p.anonymous() {
		return place.AnonymousOf(app, p.Service)
	}
	d := workload.Data{Key: p.Key, App: app, Volume: p.Key}
	if path, isBind := strings.CutPrefix(p.Key, app+":"); isBind {
		d.Volume = ""
		d.Path = path
	}
	return d
}

func (p IntakePart) options() transfer.Options {
	return transfer.Options{File: p.File, SkipDevices: true, Record: p.Delivery != "", Delivery: p.Delivery}
}

func (p IntakePart) check() error {
	const alphanumeric = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
	switch {
	case (p.Volume == "") == (p.Path == ""), p.Path != "" && !strings.HasPrefix(p.Path, "/"):
		return api.Invalidf("invalid part: it needs either a volume or an absolute path")
	case p.anonymous() && (p.Service == "" || p.Target == "" || p.Volume == ""):
		return api.Invalidf("invalid part: it needs a key, or a volume with its service and target")
	case len(p.Staging) > 32 || strings.Trim(p.Staging, alphanumeric) != "":
		return api.Invalidf("invalid staging name %q: use up to 32 letters and digits", topology.Shorten(p.Staging))
	case !workload.ValidDelivery(p.Delivery):
		return api.Invalidf("invalid delivery %q", topology.Shorten(p.Delivery))
	}
	return nil
}

// IntakeRequest lists the parts of an app that does not exist yet.
type IntakeRequest struct {
	App   string       `json:"-" path:"app"`
	Parts []IntakePart `json:"parts,omitempty"`
	// Images lists the names to look up. Only a survey has it.
	Images []string `json:"images,omitempty"`
}

func (r IntakeRequest) resource() auth.Resource { return auth.OfApp(r.App) }

func (r IntakeRequest) check() error {
	if len(r.Parts) > maxParts || len(r.Images) > maxParts {
		return api.Invalidf("too many volumes, paths or images: the limit is %d", maxParts)
	}
	for _, p := range r.Parts {
		if err := p.check(); err != nil {
			return err
		}
	}
	return checkAppName(r.App)
}

func checkAppName(name string) error {
	if err := topology.ValidateName(name); err != nil {
		return api.Invalidf("invalid app: %v", err)
	}
	return nil
}

// The values of IntakePlace.Holds.
const (
	// Nothing means that the place is missing or empty.
	Nothing = ""
	// Leftover means files that an earlier app of this name has left. A commit keeps them as an old copy.
	Leftover = "leftover"
	// Shared means that another app uses the place.
	Shared = "shared"
	// Foreign means a host path with files that Piccolo has not put there.
	Foreign = "foreign"
)

// IntakePlace is what a node has in the place of a part.
type IntakePlace struct {
	// Holds is empty, "leftover", "shared" or "foreign". The last two are never replaced.
	Holds string `json:"holds,omitempty"`
	// Free is the space on its disk in bytes, and FreeFiles the number of free inodes if that is known.
	Free      int64  `json:"free,omitempty"`
	FreeFiles *int64 `json:"free_files,omitempty"`
}

// IntakeImage is the image that a deploy would use for a name.
type IntakeImage struct {
	// Digest is empty if neither the cluster nor a registry has the image.
	Digest string `json:"digest,omitempty"`
	// Pushed means that the cluster stores it, and Pinned that an earlier deploy has fixed the digest of the name.
	Pushed bool `json:"pushed,omitempty"`
	Pinned bool `json:"pinned,omitempty"`
}

// IntakeSurvey has an entry for each part and each image of a request, in their order.
type IntakeSurvey struct {
	Places []IntakePlace `json:"places,omitempty"`
	Images []IntakeImage `json:"images,omitempty"`
}

// Survey reports what the nodes have in the places of a future app's data, and which images its names would select.
// It changes nothing.
var Survey = op.Op[IntakeRequest, IntakeSurvey]{
	ID:         "surveyIntake",
	Route:      "POST /api/v1/apps/{app}/intake/survey",
	Summary:    "check where the data of a new app would go",
	Needs:      takeIn,
	On:         IntakeRequest.resource,
	Flags:      op.Long,
	Audit:      op.Unaudited[IntakeRequest],
	Check:      IntakeRequest.check,
	Repeatable: op.Always[IntakeRequest],
}

// IntakePull names an image that a node is going to need.
type IntakePull struct {
	App string `json:"-" path:"app"`
	// Node is the ID of the node.
	Node string `json:"node"`
	// Image is the name in the Compose file, and Platform the service's platform if it has one.
	Image    string `json:"image"`
	Platform string `json:"platform,omitempty"`
	// Digest selects a version in the registry. A name that the cluster does not know yet is pinned to it.
	Digest string `json:"digest,omitempty"`
}

// Pull brings a node an image before its app is deployed.
var Pull = op.Op[IntakePull, op.None]{
	ID:         "pullForIntake",
	Route:      "POST /api/v1/apps/{app}/intake/pull",
	Summary:    "pull an image of a new app",
	Needs:      takeIn,
	On:         func(r IntakePull) auth.Resource { return auth.OfApp(r.App) },
	Flags:      op.Long,
	Audit:      func(r IntakePull) (string, string) { return "pull image " + topology.Shorten(r.Image), r.App },
	Repeatable: op.Always[IntakePull],
}

// IntakeUpload carries an archive for a part.
type IntakeUpload struct {
	App string `json:"-" path:"app"`
	// Continue applies the archive to what earlier uploads have staged.
	Continue bool `json:"-" query:"continue"`
	// From is the part in JSON, directly followed by a tar archive.
	From io.Reader `json:"-" upload:"binary"`
}

// Stage extracts an archive beside the place of a part, and syncs it. After an error, the part has no staged files.
var Stage = op.Op[IntakeUpload, op.None]{
	ID:      "stageIntake",
	Route:   "POST /api/v1/apps/{app}/intake/files",
	Summary: "upload files of a new app",
	Needs:   takeIn,
	On:      func(r IntakeUpload) auth.Resource { return auth.OfApp(r.App) },
	Flags:   op.Long,
	Audit:   func(r IntakeUpload) (string, string) { return "stage files", r.App },
}

// Upload calls Stage.
func Upload(ctx context.Context, c op.Doer, app string, p IntakePart, continues bool, archive io.Reader) error {
	head, _ := json.Marshal(p) // cannot fail
	body := io.MultiReader(bytes.NewReader(head), archive)
	_, err := Stage.Call(ctx, c, IntakeUpload{App: app, Continue: continues, From: body})
	return err
}

// Commit puts the staged files in their places, and keeps what was there as old copies. The services that mount the
// parts then start only on their nodes.
var Commit = op.Op[IntakeRequest, op.None]{
	ID:      "commitIntake",
	Route:   "POST /api/v1/apps/{app}/intake/commit",
	Summary: "make the uploaded files the data of a new app",
	Needs:   takeIn,
	On:      IntakeRequest.resource,
	Flags:   op.Long,
	Audit:   func(r IntakeRequest) (string, string) { return "take in data", r.App },
	Check:   IntakeRequest.check,
}

// Discard deletes the staged files of the parts, and the empty volumes that were created for them. Of the committed
// files, it deletes only anonymous volumes that no container has had.
var Discard = op.Op[IntakeRequest, op.None]{
	ID:         "discardIntake",
	Route:      "POST /api/v1/apps/{app}/intake/discard",
	Summary:    "delete the uploaded files of an app that was not deployed",
	Needs:      takeIn,
	On:         IntakeRequest.resource,
	Flags:      op.Long,
	Audit:      func(r IntakeRequest) (string, string) { return "discard staged files", r.App },
	Check:      IntakeRequest.check,
	Repeatable: op.Always[IntakeRequest],
}
