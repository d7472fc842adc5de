package packs

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

const (
	// A claim lies beside its index, as INDEX.RANDOM.packs.
	claimSuffix = ".packs"
	// maxClaim limits a claim, in bytes. It has about 120 for each pack.
	maxClaim = 64 << 20
)

// claimed is a line of a claim, which lists the packs that one backup needs.
type claimed struct {
	packInfo
	// wasteful means that no later backup uses the pack. What they need of it is uploaded again.
	wasteful bool
}

// encodeClaim returns the text of a claim. It is not encrypted, so that it outlives every key. It ends with a checksum,
// because a line that is lost would let a pack be deleted.
func encodeClaim(packs []claimed) []byte {
	var text []byte
	for _, p := range packs {
		text = fmt.Appendf(text, "%s %d %x %t\n", p.name.file(), p.size, p.sum, p.wasteful)
	}
	return append(text, claimChecksum(text)...)
}

func claimChecksum(lines []byte) string { return fmt.Sprintf("# %x\n", sha256.Sum256(lines)) }

func parseClaim(text []byte) (packs []claimed, _ error) {
	end := bytes.LastIndexByte(text, '#')
	if end < 0 || string(text[end:]) != claimChecksum(text[:end]) {
		return nil, errors.New("its checksum is wrong")
	}
	for line := range strings.Lines(string(text[:end])) {
		fields := strings.Fields(line)
		if len(fields) < 4 {
			return nil, errors.New("a line is too short")
		}
		name, validName := parsePackName(fields[0], packSuffix)
		size, sizeErr := strconv.ParseInt(fields[1], 10, 64)
		sum, sumErr := hex.DecodeString(fields[2])
		if !validName || sizeErr != nil || sumErr != nil || len(sum) != sha256.Size {
			return nil, errors.New("a line is invalid")
		}
		name = packName(strings.Clone(string(name))) // so that the text can be freed
		packs = append(packs, claimed{packInfo{name, size, [sha256.Size]byte(sum)}, fields[3] == "true"})
	}
	return packs, nil
}

// readClaim downloads a claim, whose name is relative to the cluster's directory. The error is that of blameObject.
func (r *Repository) readClaim(ctx context.Context, name string) (packs []claimed, _ error) {
	err := r.readSmall(ctx, path.Join(r.Root, name), maxClaim, func(text []byte) (err error) {
		packs, err = parseClaim(text)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("cannot read %s: %w", name, err)
	}
	return packs, nil
}

// seriesListing has the names of the objects in the directory of the indexes, relative to the cluster's directory.
type seriesListing struct {
	// claims is sorted from the newest backup to the oldest.
	claims []string
	others map[string]bool
	// sizes has those of the claims.
	sizes map[string]int64
}

func (r *Repository) listSeries(ctx context.Context) (seriesListing, error) {
	l := seriesListing{others: map[string]bool{}, sizes: map[string]int64{}}
	objects, err := r.Target.List(ctx, path.Join(r.Root, r.Series))
	if err != nil {
		return l, fmt.Errorf("cannot list %s: %w", r.Series, err)
	}
	for _, o := range slices.Backward(objects) {
		name := strings.TrimPrefix(o.Name, r.Root+"/")
		if strings.HasSuffix(name, claimSuffix) {
			l.claims = append(l.claims, name)
			l.sizes[name] = o.Size
		} else {
			l.others[name] = true
		}
	}
	return l, r.CheckPresent(ctx)
}

// indexOf returns the name of the index to which a claim belongs.
func indexOf(claim string) string {
	name := strings.TrimSuffix(claim, claimSuffix)
	return strings.TrimSuffix(name, path.Ext(name))
}

// claimedBy returns the packs that the backup with an index needs. The error wraps ErrDamaged if its claim is missing
// or unreadable.
func (r *Repository) claimedBy(ctx context.Context, index string) (all []claimed, _ error) {
	l, err := r.listSeries(ctx)
	if err != nil {
		return nil, err
	}
	names := slices.DeleteFunc(l.claims, func(claim string) bool { return indexOf(claim) != index })
	if len(names) == 0 {
		return nil, &damage{fmt.Errorf("the list of the packs of %s is missing", index)}
	}
	for _, name := range names {
		packs, err := r.readClaim(ctx, name)
		if err != nil {
			return nil, err
		}
		all = append(all, packs...)
	}
	return all, nil
}
