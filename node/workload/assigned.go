package workload

import "time"

// WithoutAssigned returns a copy of the app without the fields that the masters set. Clients must not set these: a
// network's number, for example, determines which services a container can reach.
func (a App) WithoutAssigned() App {
	a = a.Clone()
	a.Revision = 0
	a.CreatedAt = time.Time{}
	a.By = ""
	a.Reason = ""
	a.ReasonCode = ""
	a.Parent = ""
	a.FileVersions = nil
	a.Original = ""
	a.Failed = false
	a.Project = nil
	a.ProjectID = ""
	for name, n := range a.Networks {
		n.Number = 0
		n.OfApp = false
		a.Networks[name] = n
	}
	for i := range a.Services {
		s := &a.Services[i]
		s.ImageChoice = ""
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
			w.Certificate = ""
			w.Trusted = false
			w.Challenge = nil
			w.Access.Version = ""
		}
	}
	return a
}
