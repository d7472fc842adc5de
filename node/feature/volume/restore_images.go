package volume

import (
	"context"

	"piccolo.io/piccolo/node/feature/operation"
)

// restoreImages is the part of `volume restore --all` that returns the pushed images and the read-only project
// directories that the masters lack. Each is listed like a volume, as "image NAME".
func (s *server) restoreImages(ctx context.Context, r RestoreRequest) (results []Restored, failures []error) {
	wanted, err := r.wanted()
	if err != nil {
		return []Restored{{Volume: "images", Skipped: "some are missing, and restoring them requires --key"}}, nil
	}
	leader, _ := s.Cluster.Node(s.Self()) // only for its name
	for _, image := range s.backups.RestoreImages(ctx, wanted) {
		result := Restored{Volume: "image " + image.Ref, Time: image.Time}
		switch {
		case image.Err != nil:
			result.Error = operation.FinalProblem(image.Err).Detail
			failures = append(failures, image.Err)
		case image.Time.IsZero():
			result.Skipped = "no backup has it, so push it or deploy its project again"
		default:
			result.Node = leader.Name
		}
		results = append(results, result)
	}
	return results, failures
}
