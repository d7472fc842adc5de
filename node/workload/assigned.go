package workload

import "time"

// WithoutAssigned returns a copy of the app without the fields that the masters set. Clients must not set these: a
// network's number, for example, determines which services a container can reach.
func (a App) WithoutAssigned() App {
	a = a.Clone()
	a.Revision, a.CreatedAt, a.By, a.Reason, a.ReasonCode, a.Parent = 0, time.Time{}, "", "", "", ""
	a.FileVersions, a.Original, a.Failed = nil, "", false
	a.Project, a.ProjectID = nil, ""
	for name, n := range a.Networks {
		n.Number, n.OfApp = 0, false
		a.Networks[name] = n
	}
	for i := range a.Services {
		s := &a.Services[i]
		s.Spec.Turn = 0
		for n := range s.Spec.Networks {
			s.Spec.Networks[n].Cluster = false
		}
		for _, uses := range [][]SecretUse{s.Spec.Secrets, s.Spec.Configs} {
			for n := range uses {
				uses[n].Version = ""
			}
		}
		if w := s.Web; w != nil {
			w.Certificate, w.Trusted, w.Challenge, w.Access.Version = "", false, nil, ""
		}
	}
	return a
}
