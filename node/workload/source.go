package workload

import (
	"net/url"

	"piccolo.io/piccolo/topology"
)

// Source is the archive of a Git repository that the leader deploys an app from.
type Source struct {
	// URL is the HTTPS address of a tar archive, and Path is the directory in it that holds the Compose file.
	URL  string `json:"url"`
	Path string `json:"path,omitempty"`
	// Secret names the secret with the server's credentials: a token, or USER:PASSWORD.
	Secret string `json:"secret,omitempty"`
	// Every is the interval between fetches.
	Every topology.Duration `json:"every,omitempty"`
	// Trusted gives commits the rights of an administrator, instead of those of an operator limited to the app.
	Trusted bool `json:"trusted,omitempty"`
	// Exec adds the right to exec to those of an operator. Commits need it to change writable project paths.
	Exec bool `json:"exec,omitempty"`
	// Digest identifies the app and files that were last deployed from the archive. The masters set it.
	Digest string `json:"digest,omitempty"`
}

// Redacted returns the URL without the parts that may contain a token, or "" if s is nil.
func (s *Source) Redacted() string {
	if s == nil {
		return ""
	}
	u, err := url.Parse(s.URL)
	if err != nil {
		return "an invalid URL"
	}
	return u.Host + u.EscapedPath()
}

// UsedBySources appears in File.UsedBy for the secret of a Source. It is not a valid app name.
const UsedBySources = "(sources)"
