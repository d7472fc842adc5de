package life

import (
	_ "embed"
	"fmt"
	"slices"
	"strings"
	"text/template"
)

//go:embed journal.sh
var journalScript string

//go:embed journal.yaml.tmpl
var journalText string

var journalTemplate = template.Must(template.New("").Parse(journalText))

// dataKind is a way to give a service data.
type dataKind string

const (
	namedData     dataKind = "named volume"
	anonymousData dataKind = "anonymous volume"
	projectData   dataKind = "project directory"
	boundData     dataKind = "bind mount"
	protectedData dataKind = "protected volume"
)

// journalImages has the VOLUME of each tag of the journals' image. The service always writes to /app/data.
var journalImages = map[string][]string{
	"data":      {"/app/data"},
	"none":      nil,
	"parent":    {"/app"},
	"elsewhere": {"/var/lib/journal"},
}

// piece is one of the two pieces of data of a journal.
type piece struct {
	Kind dataKind
	// Dir is its directory below /app in the container. It never changes.
	Dir string
	// Key is the volume's key, or the last element of the mounted path. Name is the volume's `name:`, if it has one.
	Key, Name string
}

// IsVolume reports whether the file defines the piece under `volumes:`.
func (p piece) IsVolume() bool { return p.Kind == namedData || p.Kind == protectedData }

// FromImage reports whether the piece is left to the image's VOLUME if it is anonymous.
func (p piece) FromImage() bool { return p.Dir == "data" }

func (p piece) String() string {
	if p.Kind == anonymousData {
		return fmt.Sprintf("%s at /app/%s", p.Kind, p.Dir)
	}
	return fmt.Sprintf("%s %s at /app/%s", p.Kind, strings.TrimSpace(p.Key+" "+p.Name), p.Dir)
}

// journalFile is the part of a journal's Compose file that the user edits.
type journalFile struct {
	// Service writes to the pieces. Idle, unless it is empty, is a second service that has no data.
	Service, Idle string
	// Image is a key of journalImages.
	Image, Pin        string
	Edition, Replicas int
	// Backup is never set for anonymous data, which would then become a named volume.
	Backup bool
	Pieces [2]piece
}

// Label identifies the containers of this edition to the witnesses.
func (f journalFile) Label() string { return fmt.Sprintf("%s-v%d", f.Service, f.Edition) }

// HasVolumes reports whether the file needs the key `volumes:`.
func (f journalFile) HasVolumes() bool { return slices.ContainsFunc(f.Pieces[:], piece.IsVolume) }

// HasCopies reports whether the data is protected.
func (f journalFile) HasCopies() bool { return f.Pieces[0].Kind == protectedData }

// text returns the Compose file. It has no `name:`, so the project is named after its folder.
func (f journalFile) text(journal string) string {
	var text strings.Builder
	require(harness, journalTemplate.Execute(&text, struct {
		journalFile
		Journal, Registry, Witnesses string
	}{f, journal, forgeAddress, witnessAddress}))
	return text.String()
}
