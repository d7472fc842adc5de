package main

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"aead.dev/minisign"
	"golang.org/x/term"

	"piccolo.io/piccolo/node/host/release"
	"piccolo.io/piccolo/topology/textfile"
)

// The files beside a signing key, by what is added to its name.
const spareSuffix, publicSuffix = ".spare", ".public"

// keys are those of one release.
type keys struct {
	// private signs it; nil if it is only reproduced.
	private *minisign.PrivateKey
	// public are linked into its programs.
	public []string
}

func (k keys) list() []byte { return []byte(strings.Join(k.public, "\n") + "\n") }

func chooseKeys(getenv func(string) string, log io.Writer) (keys, error) {
	path := getenv("SIGNING_KEY")
	if list := getenv("PUBLIC_KEYS"); list != "" {
		if path != "" {
			return keys{}, errors.New("SIGNING_KEY signs a release and PUBLIC_KEYS reproduces one: give only one of them")
		}
		public, err := readPublicKeys(expandHome(list, getenv))
		return keys{public: public}, err
	}
	if path == "" {
		if getenv("XDG_CONFIG_HOME") == "" && getenv("HOME") == "" {
			return keys{}, errors.New("there is no home directory for the signing key: say where it is with SIGNING_KEY=FILE")
		}
		path = filepath.Join(cmp.Or(getenv("XDG_CONFIG_HOME"), filepath.Join(getenv("HOME"), ".config")), "piccolo", "release.key")
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return keys{}, err
		}
	}
	path = expandHome(path, getenv)
	if err := outsideSource(path); err != nil {
		return keys{}, err
	}
	return signingKeys(path, log)
}

// outsideSource refuses a place from which a key could be committed, or published with dist.
func outsideSource(path string) error {
	source, err := os.Stat(".")
	if err != nil {
		return err
	}
	dir, err := filepath.Abs(filepath.Dir(path))
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	if err != nil {
		return fmt.Errorf("the directory of the signing key is not there: %w", err)
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if info, err := os.Stat(dir); err == nil && os.SameFile(info, source) {
			return fmt.Errorf("the signing key %s would be in the repository: choose a SIGNING_KEY outside it", path)
		}
	}
	return nil
}

// signingKeys reads the key at path and the list of public keys beside it. A key without a
// list is used for the first time, and gets a spare.
func signingKeys(path string, log io.Writer) (keys, error) {
	public, err := readPublicKeys(path + publicSuffix)
	if errors.Is(err, fs.ErrNotExist) {
		return firstUse(path, log)
	} else if err != nil {
		return keys{}, err
	}
	key, err := readPrivateKey(path, log)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return keys{}, fmt.Errorf("the signing key %s is gone, and boards would not trust a new one: put it back, or sign with the spare (SIGNING_KEY=FILE); to start afresh, remove %s", path, path+publicSuffix)
	case err != nil:
		return keys{}, err
	case !slices.Contains(public, publicLine(key)):
		return keys{}, fmt.Errorf("the signing key %s is not among those in %s: put the right key back, or remove that list to get a new spare", path, path+publicSuffix)
	}
	if _, err := os.Stat(path + spareSuffix); err == nil {
		fmt.Fprintf(log, "release: the spare key is still beside the first: move %s off this machine\n", path+spareSuffix)
	}
	return keys{key, public}, nil
}

func firstUse(path string, log io.Writer) (k keys, err error) {
	if k.private, err = readOrMakeKey(path, "signing key", log); err != nil {
		return keys{}, err
	}
	spare, err := readOrMakeKey(path+spareSuffix, "spare key", log)
	if err != nil {
		return keys{}, err
	}
	k.public = []string{publicLine(k.private), publicLine(spare)}
	fmt.Fprintln(log, "release: boards trust upgrades that either key has signed. Move the spare off this machine now: it is for the day on which the first is lost")
	return k, create(path+publicSuffix, k.list(), 0o644)
}

func readOrMakeKey(path, what string, log io.Writer) (*minisign.PrivateKey, error) {
	if key, err := readPrivateKey(path, log); !errors.Is(err, fs.ErrNotExist) {
		return key, err
	}
	_, key, err := minisign.GenerateKey(nil)
	if err != nil {
		return nil, err
	}
	text, err := key.MarshalText()
	if err == nil {
		err = create(path, append(bytes.TrimSpace(text), '\n'), 0o600)
	}
	if err != nil {
		return nil, fmt.Errorf("make the %s: %w", what, err)
	}
	fmt.Fprintf(log, "release: made the %s %s\n", what, path)
	return &key, nil
}

// create never replaces a file.
func create(path string, content []byte, mode fs.FileMode) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(content)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

func publicLine(key *minisign.PrivateKey) string { return key.Public().(minisign.PublicKey).String() }

// readText reads a file that may have been through an editor or a password manager.
func readText(path string) ([]byte, error) {
	text, err := os.ReadFile(path)
	return bytes.TrimSpace(textfile.Decode(text)), err
}

// readPrivateKey asks for the password of a key that has one.
func readPrivateKey(path string, log io.Writer) (*minisign.PrivateKey, error) {
	text, err := readText(path)
	if err != nil {
		return nil, err
	}
	var key minisign.PrivateKey
	if !minisign.IsEncrypted(text) {
		if key.UnmarshalText(text) != nil {
			return nil, fmt.Errorf("%s is not a private key of minisign", path)
		}
		return &key, nil
	}
	if !term.IsTerminal(int(os.Stdin.Fd())) {
		return nil, fmt.Errorf("%s has a password, and there is no terminal to ask for it", path)
	}
	fmt.Fprintf(log, "Password of %s: ", path)
	password, err := term.ReadPassword(int(os.Stdin.Fd()))
	fmt.Fprintln(log)
	if err != nil {
		return nil, err
	}
	if key, err = minisign.DecryptKey(string(password), text); err != nil {
		return nil, fmt.Errorf("the password of %s is wrong, or the file is damaged", path)
	}
	return &key, nil
}

// readPublicKeys reads one key a line; .pub files of minisign, one after the other, will do.
func readPublicKeys(path string) (public []string, err error) {
	text, err := readText(path)
	if err != nil {
		return nil, fmt.Errorf("read the public keys: %w", err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		if strings.TrimSpace(line) == "" || strings.HasPrefix(line, "untrusted comment:") {
			continue
		}
		key, err := release.ParseKey(line)
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", path, i+1, err)
		}
		public = append(public, key)
	}
	if len(public) == 0 {
		return nil, fmt.Errorf("%s has no public key", path)
	}
	return public, nil
}
