package workload

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"piccolo.io/piccolo/topology"
)

// CheckContent returns an error if u sets a variable that cannot hold content. The error does not reveal the content.
func (u SecretUse) CheckContent(content []byte) error {
	if u.Env != "" && (len(content) > maxText || bytes.ContainsRune(content, 0) || !utf8.Valid(content)) {
		return topology.Invalidf("secret %s cannot be the variable %s: "+
			"it must be UTF-8 text of at most %d KiB without NUL bytes; mount it as a file instead",
			u.Name, u.Env, maxText>>10)
	}
	return nil
}

// CheckSecretEnv calls CheckContent for each of the app's uses of a secret.
func (a App) CheckSecretEnv(secret string, content []byte) error {
	for _, s := range a.Services {
		for _, u := range s.Spec.Secrets {
			if u.Name != secret {
				continue
			}
			if err := u.CheckContent(content); err != nil {
				return err
			}
		}
	}
	return nil
}

func (s ContainerSpec) secretEnv(f findings) {
	taken := map[string]bool{}
	for _, u := range s.Secrets {
		_, plain := s.Env[u.Env]
		switch {
		case u.Env == "":
		case strings.Contains(u.Env, "="):
			f.add("invalid name %.70q: must not contain '='", u.Env)
		case plain || taken[u.Env]:
			f.add("%.70s is set twice: remove it from environment", u.Env)
		case u.Target != "":
			f.add("%.70s: a variable cannot have a target", u.Env)
		}
		text(f, "name", u.Env)
		taken[u.Env] = true
	}
}
