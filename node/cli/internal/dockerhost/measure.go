package dockerhost

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/node/workload"
)

// Contents describes the files of a piece.
type Contents struct {
	// Bytes is the space that they take, and Files counts them.
	Bytes, Files int64
	// PostgreSQL means that they include a data directory of PostgreSQL. Its format depends on the architecture.
	PostgreSQL bool
}

// Measure reads all directories of a piece.
func (piece Piece) Measure(ctx context.Context) (c Contents, err error) {
	err = filepath.WalkDir(piece.Source, func(path string, d fs.DirEntry, err error) error {
		var info fs.FileInfo
		if err == nil {
			info, err = d.Info()
		}
		if errors.Is(err, fs.ErrNotExist) { // the service has just removed it
			return nil
		} else if err != nil {
			return err
		}
		c.Files++
		c.Bytes += info.Sys().(*syscall.Stat_t).Blocks * 512
		if d.Name() == "PG_VERSION" && !c.PostgreSQL {
			_, err := os.Stat(filepath.Join(filepath.Dir(path), "global", "pg_control"))
			c.PostgreSQL = err == nil
		}
		return ctx.Err()
	})
	if err != nil {
		return c, api.Conflictf("cannot read %s %s: %w", piece.Kind, piece.Name, err)
	}
	return c, nil
}

// CheckPortable refuses to copy a piece with the files of PostgreSQL to another architecture. It does not start on
// files of another word size, and misreads some indexes if the sign of char differs, as between amd64 and arm64.
func (piece Piece) CheckPortable(arch, node, nodeArch string) error {
	if nodeArch == "" || nodeArch == arch {
		return nil
	}
	service := piece.Services[0]
	return api.Conflictf("%s has PostgreSQL's files for %s, which node %s cannot read safely on %s",
		piece.Name, arch, node, nodeArch).
		WithHint("pin %[1]s to a node with %[2]s, or move the database as a dump:\n"+
			"  1. stop its clients, and run `docker compose exec -T %[1]s pg_dumpall --clean -U postgres > dump.sql`\n"+
			"  2. add `%[3]s` to %[1]s, and move the project without these files\n"+
			"  3. run `piccolo stop` for its clients, and `piccolo exec -i %[1]s psql -U postgres < dump.sql`\n"+
			"  4. remove that line, and run `piccolo up`",
			service, arch, workload.DisposableLine(piece.Target))
}

// OnShare reports whether a piece is on an NFS or SMB server.
func (piece Piece) OnShare() bool {
	const nfs, cifs, smb2 = 0x6969, 0xff534d42, 0xfe534d42
	var st syscall.Statfs_t
	if syscall.Statfs(piece.Source, &st) != nil {
		return false
	}
	kind := uint32(st.Type)
	return kind == nfs || kind == cifs || kind == smb2
}
