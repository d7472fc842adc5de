package capture

import (
	"io"
	"time"
)

// NoContent is the value of Change.Replaces if no earlier change of that name had content.
const NoContent = -1

// Change creates, replaces or deletes one file. Unless they are deleted too, the directories above it come first. A
// directory keeps its contents when it is replaced by a directory, and is deleted after them.
type Change struct {
	// Name is "." or begins with "./".
	Name string
	// Deleted means that the file no longer exists. Only Name, Replaces and the type in Mode are set then.
	Deleted bool
	// Replaces is the Size of the previous change of this name, if that had Content.
	Replaces int64

	// Mode has the type and the permissions, as stat returns them.
	Mode       uint32
	UID, GID   int
	Modified   time.Time
	Attributes map[string]string
	// Device is the number of a device node, and Target the text of a symbolic link.
	Device uint64
	Target string
	// SameAs is the name of an earlier file to which this one is a hard link.
	SameAs string

	// Content is set for a regular file without SameAs. It has exactly the bytes of Extents, and the sink must read
	// them all. The rest of Size is holes.
	Content io.Reader
	Extents []Extent
	Size    int64

	// Stamp is set for a regular file if the Volume is Incremental, and any later change of the file is certain to change
	// its stamp. Omitted means that the stamp is in Volume.Known. The change then has Size, but no Content.
	Stamp   Stamp
	Omitted bool
	// Torn is set for Content with a Stamp. The sink calls it after it has read the content. If it returns true, the file
	// has changed meanwhile, and the sink must not remember the stamp, which can return with the rollback of a disk.
	Torn func() bool
}

// Stamp identifies a version of a regular file across captures and reboots, even after its directory was renamed. The
// zero value identifies nothing.
type Stamp [12]byte

// ReadStamps reads stamps that follow each other without a separator, and take size bytes.
func ReadStamps(in io.Reader, size int64) ([]Stamp, error) {
	stamps := make([]Stamp, size/int64(len(Stamp{})))
	for i := range stamps {
		if _, err := io.ReadFull(in, stamps[i][:]); err != nil {
			return nil, err
		}
	}
	return stamps, nil
}

// Extent is a part of a file that is not a hole.
type Extent struct{ Offset, Length int64 }

// Sink receives the changes of one volume.
type Sink func(Change) error
