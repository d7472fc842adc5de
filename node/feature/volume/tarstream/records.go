package tarstream

import (
	"archive/tar"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"piccolo.io/piccolo/node/feature/volume/capture"
)

const (
	// TypeLabel is the type of a volume label, which GNU tar skips silently. Piccolo 1.0 refuses an archive with a
	// label, and quotes the label in its error.
	TypeLabel = 'V'
	// IndexLabel begins the index of an incremental backup, which Piccolo 1.0 takes for a whole archive. The slash makes
	// its drill fail too.
	IndexLabel = "/this backup requires Piccolo 1.1 or later on the leader"
	// TornLabel follows a file with a stamp that changed while it was read. That stamp never had this content.
	TornLabel = "the previous file changed while it was read"
	// AttributePrefix starts the PAX record of an extended attribute.
	AttributePrefix = "SCHILY.xattr."

	// revisionFormat is the PAX comment of an entry that replaces or deletes an earlier one. Tar programs ignore it.
	revisionFormat = "piccolo-revision deleted=%t replaces=%d"
	// stampRecord has a file's capture.Stamp, and omittedRecord its size if the entry has no content.
	stampRecord, omittedRecord = "PICCOLO.stamp", "PICCOLO.omitted"
)

// AttributeRecord returns the key of the PAX record for an extended attribute.
func AttributeRecord(name string) string {
	return AttributePrefix + strings.NewReplacer("%", "%25", "=", "%3D").Replace(name)
}

// AttributeName is the inverse of AttributeRecord. ok is false for any other record.
func AttributeName(record string) (name string, ok bool) {
	if name, ok = strings.CutPrefix(record, AttributePrefix); !ok {
		return "", false
	}
	return strings.NewReplacer("%3D", "=", "%25", "%").Replace(name), true
}

// Revision says how an entry relates to an earlier one of the same name. The fields are those of capture.Change.
type Revision struct {
	Deleted  bool
	Replaces int64
}

// AddTo records the revision in a header, unless the entry neither deletes nor replaces content.
func (r Revision) AddTo(h *tar.Header) {
	if r.Deleted || r.Replaces != capture.NoContent {
		h.PAXRecords["comment"] = fmt.Sprintf(revisionFormat, r.Deleted, r.Replaces)
	}
}

// RevisionOf returns what AddTo has recorded.
func RevisionOf(h *tar.Header) Revision {
	var r Revision
	if comment := h.PAXRecords["comment"]; comment != "" {
		if _, err := fmt.Sscanf(comment, revisionFormat, &r.Deleted, &r.Replaces); err == nil {
			return r
		}
	}
	return Revision{Replaces: capture.NoContent}
}

// Content describes the content of a regular file in the archive of an incremental capture. The fields are those of
// capture.Change.
type Content struct {
	Stamp   capture.Stamp
	Omitted bool
	Size    int64
}

// AddTo records the description in a header.
func (c Content) AddTo(h *tar.Header) {
	if c.Stamp != (capture.Stamp{}) {
		h.PAXRecords[stampRecord] = hex.EncodeToString(c.Stamp[:])
	}
	if c.Omitted {
		h.PAXRecords[omittedRecord] = strconv.FormatInt(c.Size, 10)
	}
}

// ContentOf returns what AddTo has recorded. The entries of other archives have no stamp, and omit nothing.
func ContentOf(h *tar.Header) (Content, error) {
	c := Content{Size: h.Size}
	stamp, err := hex.DecodeString(h.PAXRecords[stampRecord])
	if err != nil {
		return c, err
	}
	copy(c.Stamp[:], stamp)
	var size string
	if size, c.Omitted = h.PAXRecords[omittedRecord]; c.Omitted {
		c.Size, err = strconv.ParseInt(size, 10, 64)
	}
	return c, err
}
